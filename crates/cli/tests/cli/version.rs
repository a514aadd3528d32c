//! `pi version` with servers that are newer, older or unreachable.

use serde_json::{Value, json};

use crate::fake::Fake;
use crate::home::{Home, home_of};

const OWN: &str = env!("CARGO_PKG_VERSION");
const PATIENT: &str = "--request-timeout=30s";

#[test]
fn versions_fit_unless_a_server_is_older_than_its_caller() {
    let fake = Fake::start(&["eu"], &[]);
    let home = home_of(&fake);
    for (gateway, region, fit, verdict) in [
        (OWN, OWN, json!(true), "The versions fit."),
        ("90.9.0", "90.10.0", json!(true), "The versions fit."),
        ("90.1.7", "90.1.0-rc.1", json!(true), "The versions fit."),
        ("90.2.0", "90.1.0", json!(false), "fit: region eu is older than the gateway."),
        ("0.0.9", OWN, json!(false), "fit: the gateway is older than pi."),
        ("", "", json!(false), "fit: region eu is older than pi; the gateway is older than pi."),
        (OWN, "nightly", Value::Null, "The known versions fit."),
    ] {
        *fake.versions.lock().unwrap() = (gateway, region);
        let ran = home.pi(&["version", PATIENT]);
        assert!(ran.code == 0 && ran.out.contains(verdict), "{ran:?}");
        let value: Value = serde_json::from_str(&home.pi(&["version", PATIENT, "-o", "json"]).out).unwrap();
        assert_eq!(value["fit"], fit, "{value}");
        assert_eq!((&value["gateway"], &value["regions"]), (&json!(gateway), &json!({"eu": region})));
    }
}

#[test]
fn a_region_that_refuses_or_a_missing_credential_hides_no_other_version() {
    let fake = Fake::start(&["eu", "us"], &[]);
    *fake.versions.lock().unwrap() = (OWN, OWN);
    let text = |regions: &str| format!("pi {OWN}\ngateway {OWN}\n{regions}The known versions fit.\n");
    let ran = home_of(&fake).pi(&["version", PATIENT, "-r", "eu,mars"]);
    ran.prints(&text(&format!("region eu {OWN}\nregion mars <unknown>\n")));
    assert!(ran.err.contains("Warning: mars: "), "{ran:?}");
    let ran = home_of(&fake).var("PI_TOKEN", "").pi(&["version", PATIENT]);
    ran.prints(&text("region eu <unknown>\nregion us <unknown>\n"));
    assert!(ran.err.contains("credential"), "{ran:?}");
}

#[test]
fn the_version_of_pi_is_shown_without_a_gateway() {
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mute.local_addr().unwrap().to_string();
    let home = Home::new().var("PI_SERVER", address).var("PI_INSECURE_PLAINTEXT", "true");
    let own = format!("pi {OWN}\n");
    assert_eq!(home.pi(&["version", "--client"]).prints(&own).err, "");
    let ran = home.pi(&["version", "--request-timeout=100ms"]);
    assert!(ran.prints(&own).err.contains("the versions of the servers are unknown"), "{ran:?}");
}
