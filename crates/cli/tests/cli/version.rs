//! `pi version` with servers that are newer, older or unreachable.

use pi_test_support::Exit;
use serde_json::{Value, json};

use crate::fake::Fake;
use crate::home::{Home, home_of};

const CLIENT_VERSION: &str = env!("CARGO_PKG_VERSION");
const LONG_TIMEOUT: &str = "--request-timeout=30s";

#[test]
fn versions_fit_unless_a_region_is_older_than_the_gateway() {
    let fake = Fake::start(&["eu"], &[]);
    let home = home_of(&fake);
    for (gateway, region, fit, verdict) in [
        (CLIENT_VERSION, CLIENT_VERSION, json!(true), "All versions are compatible."),
        ("90.9.0", "90.10.0", json!(true), "All versions are compatible."),
        ("90.1.7", "90.1.0-rc.1", json!(true), "All versions are compatible."),
        (
            "90.2.0",
            "90.1.0",
            json!(false),
            "not compatible: region eu runs an older version than the gateway.",
        ),
        ("0.0.9", CLIENT_VERSION, json!(true), "All versions are compatible."),
        ("0.0.9", "0.0.9", json!(true), "All versions are compatible."),
        (CLIENT_VERSION, "nightly", Value::Null, "All reported versions are compatible."),
    ] {
        *fake.versions.lock().unwrap() = (gateway, region);
        let ran = home.pi(&["version", LONG_TIMEOUT]);
        assert!(ran.code == Exit::Success && ran.out.contains(verdict), "{ran:?}");
        let value = home.pi(&["version", LONG_TIMEOUT, "-o", "json"]).json();
        assert_eq!(value["fit"], fit, "{value}");
        assert_eq!((&value["gateway"], &value["regions"]), (&json!(gateway), &json!({"eu": region})));
    }
}

#[test]
fn a_note_tells_the_previous_release_from_older_ones() {
    let fake = Fake::start(&["eu"], &[]);
    let home = home_of(&fake);

    *fake.versions.lock().unwrap() = ("0.16.0", "0.16.0");
    home.pi(&["version", LONG_TIMEOUT]).reports("lack the newer features (the gateway, region eu)");
    *fake.versions.lock().unwrap() = ("0.15.0", "0.16.0");
    home.pi(&["version", LONG_TIMEOUT]).reports("supports no servers older than 0.16.0 (the gateway)");
}

#[test]
fn a_node_that_answers_directly_is_not_shown_as_an_old_gateway() {
    let fake = Fake::start(&["eu"], &[]);
    *fake.versions.lock().unwrap() = ("", CLIENT_VERSION);

    let ran = home_of(&fake).pi(&["version", LONG_TIMEOUT]);
    let servers =
        format!("gateway <unknown>\nregion eu {CLIENT_VERSION}\nAll reported versions are compatible.\n");
    assert_eq!(ran.prints(&format!("pi {CLIENT_VERSION}\n{servers}")).err, "");
}

#[test]
fn cluster_status_tells_releases_apart_and_names_the_next_step_of_an_upgrade() {
    let fake = Fake::start(&["mixed", "not-final"], &[]);
    let home = home_of(&fake);

    let ran = home.pi(&["cluster", "status", "-r", "mixed"]);
    let column: Vec<_> =
        ran.out.lines().skip(2).take(3).filter_map(|row| row.split_whitespace().nth(11)).collect();
    assert_eq!((ran.code, column), (Exit::Success, vec!["0.1.0", "0.2.0", "0.3.0"]), "{ran:?}");
    ran.reports("different versions (0.1.0, 0.2.0, 0.3.0)");
    assert!(!ran.err.contains("finalize"), "{ran:?}");

    let ran = home.pi(&["cluster", "status", "-r", "mixed", "-o", "json"]);
    let value = ran.json();
    let node = &value["regions"][0]["nodes"][1];
    assert_eq!(node["version"], "0.2.0");
    assert_eq!((&node["logFormat"], &node["regionLogFormat"]), (&json!(7), &json!(5)));

    let ran = home.pi(&["cluster", "status", "-r", "not-final"]);
    ran.exits(Exit::Success).reports("upgrade finalize -r not-final");
}

#[test]
fn deploy_names_the_servers_that_are_older_than_the_previous_release() {
    let fake = Fake::start(&["mixed"], &[]);
    *fake.versions.lock().unwrap() = ("0.15.0", "");
    let home = home_of(&fake).var("PI_REGION", "");
    home.file("config", "", 0o600);
    let nodes = "1 = '127.0.0.1', 2 = '127.0.0.2', 3 = '127.0.0.3'";
    let file = format!("name = 'dev'\ngateways = ['127.0.0.1']\nregions.mixed.nodes = {{ {nodes} }}\n");
    home.file("cluster.toml", &file, 0o600);

    for options in ["", " --dry-run"] {
        let ran = home.run(&format!("cluster deploy -f cluster.toml --config config{options}"));
        ran.fails(Exit::Error, "node 2 runs 0.2.0, node 3 runs 0.3.0, the gateway runs 0.15.0");
        ran.reports("First upgrade them to 0.16.0");
    }
}

#[test]
fn a_failed_version_query_does_not_hide_other_versions() {
    let fake = Fake::start(&["eu", "us"], &[]);
    *fake.versions.lock().unwrap() = (CLIENT_VERSION, CLIENT_VERSION);
    let text = |regions: &str| {
        format!(
            "pi {CLIENT_VERSION}\ngateway {CLIENT_VERSION}\n{regions}All reported versions are compatible.\n"
        )
    };
    let ran = home_of(&fake).pi(&["version", LONG_TIMEOUT, "-r", "eu,mars"]);
    ran.prints(&text(&format!("region eu {CLIENT_VERSION}\nregion mars <unknown>\n")));
    ran.reports("Warning: mars: ");
    let ran = home_of(&fake).var("PI_TOKEN", "").pi(&["version", LONG_TIMEOUT]);
    ran.prints(&text("region eu <unknown>\nregion us <unknown>\n"));
    ran.reports("credential");
}

#[test]
fn the_version_of_pi_is_shown_without_a_gateway() {
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = unresponsive.local_addr().unwrap().to_string();
    let home = Home::new().var("PI_SERVER", address).var("PI_INSECURE_PLAINTEXT", "true");
    let own = format!("pi {CLIENT_VERSION}\n");
    assert_eq!(home.pi(&["version", "--client"]).prints(&own).err, "");
    let ran = home.pi(&["version", "--request-timeout=100ms"]);
    assert!(ran.prints(&own).err.contains("cannot get the versions of the servers"), "{ran:?}");
}
