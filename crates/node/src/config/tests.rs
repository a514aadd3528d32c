//! Tests the required settings, validation and error messages of the configuration.

use super::*;

const MINIMAL: &str = r#"
    cluster = "pi"
    region = "us-central1"
    node_id = 1
    data_dir = "/var/lib/pi-region"
    client_listen = "127.0.0.1:7101"
    raft_listen = "127.0.0.1:7102"
    [tls]
    ca = "/etc/pi/ca.crt"
    certificate = "/etc/pi/node.crt"
    key = "/etc/pi/node.key"
    [seal]
    provider = "key-file"
    path = "/etc/pi/seal.keys"
"#;

fn load(overrides: &[(&str, &str)]) -> Result<Checked, String> {
    let overrides: Vec<_> = overrides.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let file = Some((Path::new("node.toml"), MINIMAL));
    pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &overrides)
        .map_err(|e| e.to_string())?
        .check()
        .map_err(|e| e.to_string())
}

/// The error message from loading `file`.
fn load_error(file: &str) -> String {
    let file = Some((Path::new("node.toml"), file));
    let loaded = pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &[]);
    loaded.unwrap_err().to_string()
}

#[test]
fn an_empty_file_reports_all_missing_settings_with_examples() {
    let message = load_error("");
    for line in [
        "8 settings are missing",
        "key `cluster`: missing; for example: cluster = \"pi\"",
        "key `region`: missing; for example: region = \"us-central1\"",
        "key `node_id`: missing; for example: node_id = 1",
        "key `data_dir`: missing; for example: data_dir = \"/var/lib/pi-region\"",
        "key `client_listen`: missing; for example: client_listen = \"10.0.0.1:7101\"",
        "key `raft_listen`: missing; for example: raft_listen = \"10.0.0.1:7102\"",
        "key `tls`: found nothing, expected a section [tls] with ca, certificate and key",
        "key `seal`: missing; secrets are always encrypted",
    ] {
        assert!(message.contains(line), "{line}: {message}");
    }
}

#[test]
fn all_errors_are_reported_together_without_follow_up_errors() {
    let wrong = MINIMAL
        .replace("node_id = 1", "node_id = 0")
        .replace("data_dir = \"/", "data_dir = \"")
        .replace("raft_listen = \"127.0.0.1:7102\"", "")
        .replace("\"127.0.0.1:7101\"", "\"10.0.0.1:7102\"")
        .replace("[tls]", "[raft]\nheartbeat_ms = \"slow\"\nelection_min_ms = 200\n[tls]")
        .replace("\"key-file\"", "\"vault\"");
    let message = load_error(&wrong);
    let keys: Vec<_> = message.lines().skip(1).map(|line| line.split('`').nth(1).unwrap()).collect();
    assert_eq!(
        keys,
        ["raft.heartbeat_ms", "seal.provider", "raft_listen", "node_id", "data_dir"],
        "{message}"
    );
}

#[test]
fn the_example_is_valid() {
    let file = Some((Path::new("example"), Config::EXAMPLE));
    pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &[]).unwrap();
}

#[test]
fn the_minimal_file_is_enough_and_advertises_the_listeners() {
    let checked = load(&[]).unwrap();
    assert_eq!(checked.member.client_address, "127.0.0.1:7101");
    assert_eq!(checked.member.raft_address, "127.0.0.1:7102");
    assert_eq!(checked.plain.insecure_tokens, InsecurePolicy::Refuse);
}

#[test]
fn an_invalid_setting_is_reported_with_its_key() {
    for (key, value, expected) in [
        ("node_id", "0", "has never used"),
        ("data_dir", "data", "absolute"),
        ("cluster", "Upper", "lower case"),
        ("insecure_plaintext", "true", "not both"),
        ("tls.ca", "ca.crt", "absolute path"),
        ("raft_listen", "localhost", "IP:port"),
        ("raft_address", "0.0.0.0:7102", "no wildcard"),
        ("raft_address", "127.0.0.1:7101", "different addresses"),
        ("raft_address", "host:0", "port 1 to 65535"),
        ("client_address", "http://host:80", "host:port"),
        ("worker_threads", "0", "1 to 1024"),
        ("raft.election_min_ms", "150", "3 times"),
        ("raft.election_max_ms", "300", "greater than"),
        ("limits.deadline_default_ms", "99999999", "expected 100 to"),
        ("limits.requests_max", "0", "expected 1 to"),
        ("audit.segment_bytes", "1", "expected 262144 to"),
        ("audit.keep_bytes", "1000", "expected at least 268435456"),
        ("audit.anchor_every_s", "0", "expected 1 to"),
        ("audit.dir", "audit", "absolute"),
        ("audit.names", "plain", "hashed"),
        ("seal.path", "seal.keys", "absolute"),
        ("seal.provider", "vault", "key-file"),
        ("seal.poll_ms", "0", "at least 1"),
        ("limits.requests_per_credential_burst", "0", "expected 1 to"),
    ] {
        let message = load(&[(key, value)]).unwrap_err();
        assert!(message.contains(key), "{key}={value}: {message}");
        assert!(message.contains(expected), "{key}={value}: {message}");
    }
}

#[test]
fn the_operator_key_is_parsed_or_its_invalid_field_is_named() {
    let (id, key) = ("PIAKAAAAAAAAAAAAAAAAAAAA", "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
    let load = |id, key| load(&[("operator.access_key_id", id), ("operator.public_key", key)]);
    let (read, public) = load(id, key).unwrap().operator.unwrap();
    assert_eq!((read.to_string(), public.to_string()), (id.to_owned(), key.to_owned()));
    assert!(load("PIAK", key).unwrap_err().contains("operator.access_key_id"));
    assert!(load(id, "short").unwrap_err().contains("operator.public_key"));
}

#[test]
fn listening_beyond_loopback_requires_tls() {
    let checked = load(&[("client_listen", "192.0.2.1:7101"), ("raft_listen", "192.0.2.1:7102")]).unwrap();
    assert_eq!(checked.member.client_address, "192.0.2.1:7101");
    assert!(matches!(checked.mode, Mode::Tls(_)));
    for (key, address) in [("client_listen", "192.0.2.1:1"), ("raft_listen", "0.0.0.0:2")] {
        let mut config = Config { tls: None, insecure_plaintext: true, ..load(&[]).unwrap().plain };
        let listen = match key {
            "client_listen" => &mut config.client_listen,
            _ => &mut config.raft_listen,
        };
        *listen = address.to_owned();
        let message = config.check().unwrap_err().to_string();
        assert!(message.contains(key) && message.contains("loopback"), "{message}");
    }
    let message = Config { tls: None, ..load(&[]).unwrap().plain }.check().unwrap_err().to_string();
    assert!(message.contains("`tls`") && message.contains("pi-region cert"), "{message}");
}

#[test]
fn a_kms_provider_requires_an_endpoint() {
    let message = load(&[("seal.provider", "kms-v2")]).unwrap_err();
    assert!(message.contains("`seal.endpoint`") && message.contains("unix:///"), "{message}");
}

#[test]
fn a_missing_seal_section_is_reported_with_a_remedy() {
    let message = load_error(MINIMAL.split("[seal]").next().unwrap());
    assert!(message.contains("`seal`") && message.contains("pi-region seal key-file"), "{message}");
}

#[test]
fn unknown_keys_are_refused() {
    let message = load(&[("limits.request_max", "5")]).unwrap_err();
    assert!(message.contains("request_max"), "{message}");
}

#[test]
fn the_dump_loads_again() {
    let dump = pi_runtime::config::dump(&load(&[("worker_threads", "2")]).unwrap().plain);
    let file = Some((Path::new("dump.toml"), dump.as_str()));
    let again: Config = pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &[]).unwrap();
    assert_eq!(again.worker_threads, Some(2));
}

#[test]
fn an_issuer_needs_https_a_unique_name_and_one_source_of_keys() {
    let with = |fields: &str| load(&[("issuers", &format!(r#"[{{name="ci", kind="github", {fields}}}]"#))]);
    with(r#"url="https://a.example""#).unwrap();
    with(r#"url="https://a.example", audiences={"api://pi.example"="PIAKAAAAAAAAAAAAAAAAAAAA"}"#).unwrap();
    with(r#"url="kubernetes/serviceaccount", keys_file="/keys.json""#).unwrap();

    for (fields, key) in [
        (r#"url="http://a.example""#, "issuers.url"),
        (r#"url="https://bob:canary@a.example""#, "issuers.url"),
        (r#"url="a", keys_url="http://a.example""#, "issuers.keys_url"),
        (r#"url="a", keys_url="https://a.example", keys_file="/keys.json""#, "issuers.keys_file"),
        (r#"url="https://a.example", owner_claims=["repository"]"#, "issuers.owner_claims"),
        (r#"url="https://a.example", token_file="canary""#, "issuers.token_file"),
        (r#"url="https://a.example", lifetime_max_s=90001"#, "issuers.lifetime_max_s"),
        (r#"url="https://a.example", audiences={client="canary"}"#, "issuers.audiences"),
        (r#"url="https://a.example", audiences={""="PIAKAAAAAAAAAAAAAAAAAAAA"}"#, "issuers.audiences"),
        (
            r#"url="https://a.example", audiences={client="PIAKAAAAAAAAAAAAAAAAAAAA"}}, {name="b", kind="other", url="https://a.example", audiences={client="PIAKBBBBBBBBBBBBBBBBBBBB"}"#,
            "only one credential",
        ),
        (r#"url="https://a.example"}, {name="ci", kind="other", url="https://b.example""#, "issuers.name"),
    ] {
        let message = with(fields).unwrap_err();
        assert!(message.contains(key) && !message.contains("canary"), "{fields}: {message}");
    }
}

#[test]
fn settings_that_have_no_effect_or_endanger_a_restore_get_a_warning() {
    let warnings = |text: &str| {
        let file = Some((Path::new("node.toml"), text));
        let config = pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &[]);
        config.unwrap().warnings().join("\n")
    };
    let with = |more: &str| warnings(&format!("{MINIMAL}\n{more}"));

    assert_eq!(with("[backup]\ndir = '/var/lib/pi-region-backups'\nkeep = 3"), "");
    assert!(with("[backup]\nkeep = 3").contains("until you set backup.dir"));
    assert!(with("[backup]\ndir = '/var/lib/pi-region/backups'").contains("inside data_dir"));
    assert!(with("[audit]\nenabled = false\ndir = '/audit'").contains("no effect"));
    assert!(warnings(&MINIMAL.replace("/etc/pi/seal", "/var/lib/pi-region/seal")).starts_with("seal.path"));
}
