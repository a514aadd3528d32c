//! `pi-region audit verify` and `print` with the trail of a real node.

use std::fs::{self, File};

use pi_audit::files::{segment_path, segments};
use pi_test_support::Exit;

use crate::support::Machine;

#[tokio::test]
async fn a_modified_audit_record_is_detected() {
    let machine = Machine::new();
    let node = machine.form(None).await;
    node.create("db").await;
    node.stop().await;

    let verify = "audit verify --dir data/audit";
    for part in ["whole", "not anchored"] {
        machine.assert_run(verify, Exit::Success, part);
    }

    let path = segments(&machine.path("data/audit")).unwrap().remove(0).path;
    let records = fs::read_to_string(&path).unwrap();
    fs::write(path, records.replace("tenant:acme/insecure", "tenant:evil/insecure")).unwrap();
    for part in ["line 3", "was modified"] {
        machine.assert_run(verify, Exit::Error, part);
    }
}

#[tokio::test]
async fn print_shows_the_complete_records_of_all_segments_in_order() {
    let machine = Machine::new();
    let print = "audit print --config node.toml";
    machine.assert_fails(print, "cannot read the audit trail in");
    let node = machine.form(None).await;
    node.create("db").await;
    node.stop().await;

    let dir = machine.path("data/audit");
    let first = segments(&dir).unwrap().remove(0).path;
    let records = fs::read_to_string(&first).unwrap();
    assert!(records.contains("create_secret"), "{records}");
    fs::write(segment_path(&dir, 100), "{\"seq\":100}\n{\"seq\":101,\"ti").unwrap();
    fs::write(segment_path(&dir, 99), "{\"seq\":99}\n").unwrap();
    let printed = machine.command(print).output().unwrap();
    assert!(printed.status.success(), "{printed:?}");
    assert_eq!(String::from_utf8(printed.stdout).unwrap(), records + "{\"seq\":99}\n{\"seq\":100}\n");

    // A reader may stop early, but a copy that is cut short is a failure.
    let (_, closed) = std::io::pipe().unwrap();
    assert!(machine.command(print).stdout(closed).status().unwrap().success());
    let full = File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(machine.command(print).stdout(full).output().unwrap().status.code(), Some(1));

    for segment in segments(&dir).unwrap() {
        fs::remove_file(segment.path).unwrap();
    }
    machine.assert_fails(print, "contains no audit trail");
}
