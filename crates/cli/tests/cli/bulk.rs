//! Commands for many objects: their requests go together, and a region that is down costs one
//! timeout. `tests/e2e` covers the order of new secrets, the quota and the rate limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pi_test_support::{CommandOutput, Exit};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::Barrier;

use crate::fake::Fake;
use crate::home::{Home, home_of, secret_manifest};

const IN_FLIGHT: usize = 32;

/// Writes `all.yaml`, with each secret in a namespace of its own.
fn write_manifests(home: &Home, names: &[String], password: &str) {
    let payload = format!(r#"{{"auths":{{"r.test":{{"username":"bob","password":"{password}"}}}}}}"#);
    let document = |(at, name): (usize, &String)| {
        secret_manifest(name, &payload).replace("{name:", &format!("{{namespace: n{at:02}, name:"))
    };
    home.file("all.yaml", &Vec::from_iter(names.iter().enumerate().map(document)).join("---\n"), 0o600);
}

/// The name `first`, and then `count` names that begin with `prefix`.
fn names(prefix: &str, count: usize) -> Vec<String> {
    ["first".to_owned()].into_iter().chain((0..count).map(|number| format!("{prefix}{number}"))).collect()
}

/// The region answers for the held secrets only once it has a request for each of them.
#[test]
fn bulk_commands_keep_32_requests_in_flight_and_print_in_order() {
    let fake = Fake::start(&["us-central1"], &[]);
    fake.quota.store(100, Ordering::Relaxed);
    *fake.barrier.lock().unwrap() = Some(Arc::new(Barrier::new(IN_FLIGHT)));
    let home = home_of(&fake);
    let names = names("held", IN_FLIGHT);
    let run = |line: &str| home.run_stdin(&format!("{line} --request-timeout=60s"), "third");
    let listed = String::from_iter(names.iter().map(|name| format!("secret/{name}\n")));

    write_manifests(&home, &names, "first");
    run("create -f all.yaml -o name").prints(&listed);
    assert_eq!(
        run("create -f all.yaml").exits(Exit::Error).err.matches("already exists").count(),
        names.len()
    );
    write_manifests(&home, &names, "second");
    run("apply -f all.yaml -o name").prints(&listed);

    for line in [
        "secret import -f all.yaml",
        "wait -f all.yaml --for=create",
        "secret list -A --reveal -o yaml",
        "describe secrets -A",
        "secret compare --all",
        "secret outdated first -n n00",
    ] {
        run(line).succeeded();
    }

    run("delete -f all.yaml -o name").prints(&listed);
    run("apply -f all.yaml -o name").prints(&listed);
    run("delete secrets --all -A -o name").prints(&listed);
}

#[test]
fn stored_documents_with_an_ignored_field_are_looked_up_together() {
    let fake = Fake::start(&["us-central1"], &[]);
    fake.quota.store(100, Ordering::Relaxed);
    let home = home_of(&fake);
    let payload = r#"{"secrets.pi/expires":"1","auths":{"r.test":{"auth":"Ym9iOnB3"}}}"#;
    let documents =
        Vec::from_iter(names("held", IN_FLIGHT).iter().map(|name| secret_manifest(name, payload)));
    home.file("all.yaml", &documents.join("---\n"), 0o600);
    home.run("secret import -f all.yaml").succeeded();

    *fake.barrier.lock().unwrap() = Some(Arc::new(Barrier::new(IN_FLIGHT)));
    let applied = home.run("apply -f all.yaml --request-timeout=60s").succeeded();
    assert_eq!(applied.matches("unchanged").count(), IN_FLIGHT + 1);
}

#[test]
fn a_rotation_keeps_32_requests_in_flight() {
    let fake = Fake::start(&["us-central1"], &[]);
    fake.quota.store(100, Ordering::Relaxed);
    let home = home_of(&fake);
    write_manifests(&home, &[names("held", IN_FLIGHT), vec!["named".to_owned()]].concat(), "old");
    home.run("create -f all.yaml").succeeded();

    *fake.barrier.lock().unwrap() = Some(Arc::new(Barrier::new(IN_FLIGHT)));
    let rotate =
        "secret rotate named -n n33 --docker-server=r.test --docker-password-stdin --request-timeout=60s";
    assert_eq!(home.run_stdin(rotate, "new").succeeded().lines().count(), IN_FLIGHT + 2);
}

#[test]
fn a_new_secret_is_looked_up_once_and_a_selection_is_not_read_again() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    write_manifests(&home, &names("s", 4), "pw");

    for command in ["apply", "secret import"] {
        home.run(&format!("{command} -f all.yaml")).succeeded();
        assert_eq!(fake.updates.swap(0, Ordering::Relaxed), 5, "{command}");

        home.run("wait secrets --all -A --for=jsonpath={.metadata.name}").succeeded();
        assert_eq!(fake.gets.load(Ordering::Relaxed), 0);
        home.run("delete -f all.yaml").succeeded();
    }
}

#[test]
fn apply_compares_a_payload_once_and_writes_only_a_difference() {
    const DRY_RUN: bool = true;
    const WRITE: bool = false;

    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    let home = home_of(&fake);
    let apply = |metadata: &str, password: &str| {
        let payload = format!(r#"{{"auths":{{"r.test":{{"username":"bob","password":"{password}"}}}}}}"#);
        let manifest = secret_manifest("a", &payload).replace("{name: a", &format!("{{name: a, {metadata}"));
        let out = home.run_stdin("apply -f - --all-regions", &manifest).out;
        let result = out.split_whitespace().last().unwrap_or("refused").to_owned();
        (result, std::mem::take(&mut *fake.payload_updates.lock().unwrap()))
    };
    let unwritten = |result: &str| (result.to_owned(), vec![DRY_RUN; 2]);
    let configured = ("configured".to_owned(), vec![DRY_RUN, DRY_RUN, WRITE, WRITE]);

    assert_eq!(apply("annotations: {k: v, secrets.pi/personal-logins: other.test}", "first").0, "created");
    // The stored secret keeps Pi's own annotation.
    assert_eq!(apply("annotations: {k: v}", "first"), unwritten("unchanged"));
    assert_eq!(apply("annotations: {k: w}", "first"), configured);
    assert_eq!(apply("labels: {k: v}", "first"), configured);
    assert_eq!(apply("labels: {k: v}", "second"), configured);
    assert_eq!(apply("labels: {k: v}", "second"), unwritten("unchanged"));
    assert_eq!(apply("labels: {k: v}", "${PASSWORD}"), unwritten("refused"));
}

#[test]
fn a_region_that_is_down_gets_one_error_and_one_line_for_the_rest() {
    let fake = Fake::start(&["eu-west1", "us-central1"], &["eu-west1"]);
    fake.fails_fast.store(true, Ordering::Relaxed);
    let home = home_of(&fake);
    write_manifests(&home, &names("s", 5), "pw");

    for verb in ["create", "apply", "delete"] {
        let ran = home.run(&format!("{verb} -f all.yaml --all-regions"));
        ran.exits(Exit::Partial)
            .reports("region eu-west1 is unavailable. 5 further objects were not changed");
        assert_eq!((ran.out.lines().count(), ran.err.lines().count()), (6, 2), "{ran:?}");
    }
}

#[test]
fn after_sigterm_each_change_is_printed_as_made_or_unknown_and_the_rest_is_counted() {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let payload = r#"{"auths":{"r.test":{"auth":"Ym9iOnB3"}}}"#;
    let documents = ["made", "hangs", "third", "fourth"].map(|name| secret_manifest(name, payload));
    home.file("all.yaml", &documents.join("---\n"), 0o600);

    let child = home.start(&["create", "-f", "all.yaml", "--request-timeout=10m"], home.directory.path());
    fake.await_hanging();
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();

    let ran = CommandOutput::from(child.wait_with_output().unwrap());
    ran.exits(Exit::Unknown)
        .reports("document 2: ")
        .reports("interrupted. 2 further objects were not changed");
    assert_eq!(ran.out, "secret/made created\n");
}
