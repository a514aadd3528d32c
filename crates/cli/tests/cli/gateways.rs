//! Commands whose gateways disagree about the regions.

use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pi_test_support::{CommandOutput, Exit};

use crate::fake::Fake;
use crate::home::{Home, client_of, home_of};
use crate::logins::{logins, store};

const BOTH: [&str; 2] = ["eu-west1", "us-central1"];
const ROTATE: &str = "secret rotate regcred --docker-server=r.test --docker-password-stdin";
const SHORT_TIMEOUT: Duration = Duration::from_millis(800);

/// A gateway whose available regions have the secret `regcred`.
fn gateway(regions: &[&str], down: &[&str]) -> Fake {
    let fake = Fake::start(regions, down);
    fake.fails_fast.store(true, Ordering::Relaxed);
    for region in regions.iter().filter(|it| !down.contains(it)) {
        store(&home_of(&fake), &format!("regcred -r {region}"), &["r.test=bob:old-pw"]);
    }
    fake
}

fn run(home: &Home, line: &str, first: &Fake, second: &str) -> CommandOutput {
    home.run_stdin(&format!("{line} --server {},{second}", first.address), "new-pw\n")
}

#[test]
fn a_rotation_shortens_the_timeout_only_if_no_gateway_has_the_region() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (second, is_short) in [
        (gateway(&BOTH, &[]).address, false),
        (gateway(&BOTH, &["eu-west1"]).address, true),
        (silent.local_addr().unwrap().to_string(), true),
    ] {
        let first = gateway(&BOTH, &["eu-west1"]);
        let ran = run(&home_of(&first), ROTATE, &first, &second);
        let timeout = first.down_timeouts.lock().unwrap()[0];
        assert_eq!((timeout <= SHORT_TIMEOUT, ran.code != Exit::Success), (is_short, is_short), "{ran:?}");
    }
}

#[test]
fn other_commands_explain_the_short_timeout_and_only_reads_advise_stale() {
    let home = home_of(&gateway(&BOTH, &["eu-west1"]));
    for line in ["secret list", "secret delete --all", "label secret regcred a=b"] {
        let ran = home.run(&format!("{line} --all-regions"));
        ran.reports("one gateway's view. To wait longer, add --request-timeout");

        let patient = home.run(&format!("{line} -r eu-west1"));
        assert!(!patient.err.contains("--request-timeout"), "{patient:?}");
        assert_eq!(patient.err.contains("--stale"), line == "secret list", "{patient:?}");
    }
}

#[test]
fn a_rotation_prints_the_command_for_a_region_that_only_another_gateway_has() {
    let (outdated, current) = (gateway(&["us-central1"], &[]), gateway(&BOTH, &[]));
    let home = home_of(&outdated);

    let command = format!("{ROTATE} --server {} -r eu-west1", current.address);
    run(&home, ROTATE, &outdated, &current.address).reports(&format!("`pi {command}`")).succeeded();
    assert_eq!(logins(&home_of(&current), "regcred -r eu-west1"), ["r.test=bob:old-pw"]);
    home.run_stdin(&command, "new-pw\n").succeeded();
    assert_eq!(logins(&home_of(&current), "regcred -r eu-west1"), ["r.test=bob:new-pw"]);

    let chosen = run(&home, &format!("{ROTATE} -r us-central1"), &outdated, &current.address);
    let retired = run(&home, ROTATE, &outdated, &gateway(&BOTH, &["eu-west1"]).address);
    assert!(!format!("{chosen:?}{retired:?}").contains("eu-west1"), "{chosen:?}\n{retired:?}");
}

#[test]
fn fail_if_left_changes_nothing_if_a_region_is_down_or_only_another_gateway_has_it() {
    let strict = format!("{ROTATE} --fail-if-left");
    for (first, second, cause) in [
        (gateway(&BOTH, &["eu-west1"]), gateway(&BOTH, &["eu-west1"]), "a region could not be searched"),
        (gateway(&["us-central1"], &[]), gateway(&BOTH, &[]), "the gateways disagree about the regions"),
    ] {
        let home = home_of(&first);
        store(&home, "pull", &["r.test=bob:old-pw"]);
        let stored = || ["regcred", "pull"].map(|name| logins(&home, name));

        run(&home, &strict, &first, &second.address).fails(Exit::Error, cause);
        assert_eq!(stored(), [["r.test=bob:old-pw"]; 2]);
        run(&home, &format!("{strict} -r us-central1"), &first, &second.address).succeeded();
        assert_eq!(stored(), [["r.test=bob:new-pw"]; 2]);
    }
}

#[test]
fn a_revocation_that_misses_a_further_region_names_it_and_does_not_succeed() {
    let (outdated, current) = (Fake::start(&["us-central1"], &[]), Fake::start(&BOTH, &[]));
    let home = client_of(&outdated).var("PI_TOKEN", "insecure-operator:ops");
    home.run("credential create ci --tenant acme --role admin").succeeded();
    run(&home, "credential disable ci -r us-central1", &outdated, &current.address).succeeded();

    for (words, code) in [
        ("set-roles ci --role read", Exit::Partial),
        ("disable ci", Exit::Partial),
        ("delete ci", Exit::Partial),
        ("disable ci", Exit::Error),
    ] {
        let ran = run(&home, &format!("credential {words}"), &outdated, &current.address);
        let command = format!("`pi credential {words} --server {} -r eu-west1`", current.address);
        ran.reports(&command).exits(code);
    }

    let copy = run(&home, "credential copy ci --from us-central1 -r eu-west1", &outdated, &current.address);
    copy.fails(Exit::Error, &format!("with --server {}", current.address));
}

#[test]
fn deleting_a_manifest_does_not_succeed_through_a_gateway_that_lacks_a_region() {
    let (outdated, current) = (Fake::start(&["us-central1"], &[]), Fake::start(&BOTH, &[]));
    let home = client_of(&outdated).var("PI_TOKEN", "insecure-operator:ops");
    home.run("config set-context ops -r us-central1").succeeded();
    home.run("config use-context ops").succeeded();
    let manifest = "apiVersion: secrets.pi/v1\nkind: Credential\nmetadata: {name: ci, tenant: acme}\n\
                    spec: {roles: [pull], issuer: ci, claims: {sub: job}}\n";
    home.file("ci.yaml", manifest, 0o644);

    let delete = |options: &str| {
        run(&home, &format!("delete -f ci.yaml --ignore-not-found{options}"), &outdated, &current.address)
    };
    for options in ["", " --all-regions"] {
        delete(options).exits(Exit::Partial).reports(&format!("--server {}", current.address));
    }
    delete(" -r us-central1").succeeded();
}
