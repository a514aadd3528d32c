//! Tests of parsing and validating the `[seal]` section.

use pi_seal::Config;
use pi_seal::config::{OpenError, Provider};
use pi_seal::health::Windows;
use pi_seal::kms::key_file::create_key_file;

fn parse(text: &str) -> Result<Config, String> {
    toml::from_str(text).map_err(|error| error.to_string())
}

#[test]
fn only_the_provider_and_its_location_are_required() {
    let config = parse("provider = \"key-file\"\npath = \"/etc/pi/seal.key\"").unwrap();
    assert_eq!(config, Config::key_file("/etc/pi/seal.key"));
    let Windows { poll, poll_failing, write, read } = config.windows();
    assert_eq!([poll, poll_failing, write, read].map(|window| window.as_secs()), [60, 10, 180, 86_400]);
    assert_eq!(config.check(), Ok(()));
    let config = parse("provider = \"kms-v2\"\nendpoint = \"unix:///run/kms.sock\"").unwrap();
    assert_eq!(config, Config::kms_v2("unix:///run/kms.sock"));
    assert_eq!(config.provider, Provider::KmsV2);
    assert_eq!(config.check(), Ok(()));
    assert_eq!(parse(&toml::to_string(&config).unwrap()).unwrap(), config, "a dump can be parsed");
}

#[test]
fn an_unknown_field_or_provider_is_refused() {
    assert!(
        parse("provider = \"key-file\"\npath = \"k\"\nkey = \"x\"").unwrap_err().contains("unknown field")
    );
    assert!(parse("provider = \"vault\"").unwrap_err().contains("kms-v2"));
    assert!(parse("path = \"k\"").unwrap_err().contains("provider"));
}

#[test]
fn fields_that_contradict_each_other_are_named() {
    let file = || Config::key_file("k");
    let plugin = || Config::kms_v2("unix:///k");
    let cases = [
        ("path", Config { path: None, ..file() }),
        ("path", Config { path: Some("k".into()), ..plugin() }),
        ("endpoint", Config { endpoint: None, ..plugin() }),
        ("endpoint", Config { endpoint: Some("unix:///k".into()), ..file() }),
        ("endpoint", Config::kms_v2("http://localhost")),
        ("endpoint", Config::kms_v2("/run/kms.sock")),
        ("endpoint", Config::kms_v2("unix:///@kms")),
        ("timeout_ms", Config { timeout_ms: 0, ..plugin() }),
        ("poll_ms", Config { poll_ms: 0, ..file() }),
        ("poll_failing_ms", Config { poll_failing_ms: 0, ..file() }),
        ("write_window_ms", Config { write_window_ms: 0, ..file() }),
        ("write_window_ms", Config { write_window_ms: 63_000, ..file() }),
        ("write_window_ms", Config { poll_ms: u64::MAX, ..file() }),
        ("read_window_ms", Config { read_window_ms: 179_999, ..file() }),
        ("read_window_ms", Config { read_window_ms: 0, ..file() }),
    ];
    for (key, config) in cases {
        let error = config.check().unwrap_err();
        assert_eq!(error.key, key, "{error}");
        assert!(error.to_string().starts_with(&format!("key `seal.{key}`: ")), "{error}");
        assert!(matches!(config.open(), Err(OpenError::Config(_))));
    }
    assert_eq!(Config { write_window_ms: 63_001, ..file() }.check(), Ok(()));
    assert_eq!(Config { read_window_ms: 180_000, ..file() }.check(), Ok(()));
}

#[test]
fn all_invalid_settings_are_reported() {
    let config =
        Config { path: None, endpoint: Some("unix:///k".into()), poll_ms: 0, ..Config::key_file("k") };
    let keys: Vec<_> = config.problems().into_iter().map(|problem| problem.key).collect();
    assert_eq!(keys, ["path", "endpoint", "poll_ms"]);
}

#[tokio::test]
async fn the_configured_provider_is_opened() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("seal.key");
    assert!(matches!(Config::key_file(&path).open(), Err(OpenError::Kms(_))), "no file yet");
    let key_id = create_key_file(&path).unwrap();
    let kms = Config::key_file(&path).open().unwrap();
    assert_eq!((kms.name(), kms.status().await.unwrap().key_id), ("key-file", key_id));
    let kms = Config::kms_v2("unix:///nowhere/kms.sock").open().unwrap();
    assert_eq!(kms.name(), "kms-v2");
    assert!(kms.status().await.is_err());
}

#[test]
fn each_time_is_valid_exactly_up_to_its_bound() {
    type Set = fn(&mut Config, u64);
    let bounds: [(&str, Set, u64, u64); 4] = [
        ("timeout_ms", |config, ms| config.timeout_ms = ms, 30_000, 30_001),
        ("poll_failing_ms", |config, ms| config.poll_failing_ms = ms, 1, 0),
        ("write_window_ms", |config, ms| config.write_window_ms = ms, 63_001, 63_000),
        ("read_window_ms", |config, ms| config.read_window_ms = ms, 180_000, 179_999),
    ];
    for (key, set, valid, invalid) in bounds {
        let refused = [valid, invalid].map(|ms| {
            let mut config = Config::key_file("/etc/pi/seal.key");
            set(&mut config, ms);
            config.check().err().map(|invalid| invalid.key)
        });
        assert_eq!(refused, [None, Some(key)]);
    }
}
