//! `pi version` with servers that are newer, older or unreachable.

use serde_json::{Value, json};

use crate::fake::Fake;
use crate::home::{Home, home_of};

const CLIENT_VERSION: &str = env!("CARGO_PKG_VERSION");
const LONG_TIMEOUT: &str = "--request-timeout=30s";

#[test]
fn versions_fit_unless_a_server_is_older_than_its_caller() {
    let fake = Fake::start(&["eu"], &[]);
    let home = home_of(&fake);
    for (gateway, region, fit, verdict) in [
        (CLIENT_VERSION, CLIENT_VERSION, json!(true), "The versions fit."),
        ("90.9.0", "90.10.0", json!(true), "The versions fit."),
        ("90.1.7", "90.1.0-rc.1", json!(true), "The versions fit."),
        ("90.2.0", "90.1.0", json!(false), "fit: region eu is older than the gateway."),
        ("0.0.9", CLIENT_VERSION, json!(false), "fit: the gateway is older than pi."),
        ("", "", json!(false), "fit: region eu is older than pi; the gateway is older than pi."),
        (CLIENT_VERSION, "nightly", Value::Null, "The known versions fit."),
    ] {
        *fake.versions.lock().unwrap() = (gateway, region);
        let ran = home.pi(&["version", LONG_TIMEOUT]);
        assert!(ran.code == 0 && ran.out.contains(verdict), "{ran:?}");
        let value: Value =
            serde_json::from_str(&home.pi(&["version", LONG_TIMEOUT, "-o", "json"]).out).unwrap();
        assert_eq!(value["fit"], fit, "{value}");
        assert_eq!((&value["gateway"], &value["regions"]), (&json!(gateway), &json!({"eu": region})));
    }
}

#[test]
fn a_failed_version_query_does_not_hide_other_versions() {
    let fake = Fake::start(&["eu", "us"], &[]);
    *fake.versions.lock().unwrap() = (CLIENT_VERSION, CLIENT_VERSION);
    let text = |regions: &str| {
        format!("pi {CLIENT_VERSION}\ngateway {CLIENT_VERSION}\n{regions}The known versions fit.\n")
    };
    let ran = home_of(&fake).pi(&["version", LONG_TIMEOUT, "-r", "eu,mars"]);
    ran.prints(&text(&format!("region eu {CLIENT_VERSION}\nregion mars <unknown>\n")));
    assert!(ran.err.contains("Warning: mars: "), "{ran:?}");
    let ran = home_of(&fake).var("PI_TOKEN", "").pi(&["version", LONG_TIMEOUT]);
    ran.prints(&text("region eu <unknown>\nregion us <unknown>\n"));
    assert!(ran.err.contains("credential"), "{ran:?}");
}

#[test]
fn the_version_of_pi_is_shown_without_a_gateway() {
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = unresponsive.local_addr().unwrap().to_string();
    let home = Home::new().var("PI_SERVER", address).var("PI_INSECURE_PLAINTEXT", "true");
    let own = format!("pi {CLIENT_VERSION}\n");
    assert_eq!(home.pi(&["version", "--client"]).prints(&own).err, "");
    let ran = home.pi(&["version", "--request-timeout=100ms"]);
    assert!(ran.prints(&own).err.contains("the versions of the servers are unknown"), "{ran:?}");
}
