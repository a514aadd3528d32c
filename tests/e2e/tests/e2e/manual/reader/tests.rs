//! Tests of the parts that run a guide: finding its steps, the shell, and comparing output.

use super::output::{corrected, matches};
use super::page::steps;
use super::shell::Shell;

#[test]
fn build_blocks_are_skipped_and_only_adjacent_text_is_output() {
    let page = "```sh\ncargo xtask dev\n```\n\
                ```sh retry\nfalse   # exits with 1\n```\n\n```text\nshown\n```\n\
                ```sh\ntrue\n```\nA diagram:\n```text\na -> b\n```\n";
    let [first, second] = &steps(page)[..] else { panic!("expected two steps") };

    assert_eq!((first.line, first.may_retry, first.expected_failures()), (4, true, vec![1]));
    assert_eq!(&page[first.shown.as_ref().unwrap().range.clone()], "shown\n");
    assert!(!second.may_retry && second.shown.is_none() && second.expected_failures().is_empty());
}

#[test]
fn a_console_block_has_a_step_for_each_command() {
    let page = "```sh skip\nreboot\n```\n\
                1. ```console\n   $ echo \\\n   a\n   a\n   $ true\n   ```\n";
    let [first, second] = &steps(page)[..] else { panic!("expected two steps") };

    assert_eq!(first.commands, "echo \\\n   a\n");
    assert_eq!(&page[first.shown.as_ref().unwrap().range.clone()], "   a\n");
    assert!(second.commands == "true\n" && second.shown.is_none());
}

#[test]
fn variables_last_and_each_failure_is_reported_once() {
    let home = tempfile::tempdir().unwrap();
    let mut shell = Shell::start(home.path());
    shell.must_run("NAME=app");

    let ran = shell.run("for code in 3 0 4; do sh -c \"exit $code\"; done\necho $NAME >&2\nfalse");
    assert_eq!((ran.output.as_str(), ran.failures), ("app\n", vec![3, 4, 1]));
}

#[test]
fn a_system_path_needs_a_substitute() {
    let home = tempfile::tempdir().unwrap();
    let mut shell = Shell::start(home.path());
    shell.substitute("/etc/pi-region.toml", "node.toml");

    assert!(!shell.names_system_files("cat /etc/pi-region.toml"));
    assert!(shell.names_system_files("cp /etc/pi-region.toml /etc/pi-gateway.toml"));
}

#[test]
fn only_omissions_ages_ids_and_ports_may_differ() {
    assert!(matches("NAME   AGE\napp    1s\n", "NAME   AGE\napp    12s\n"));
    assert!(matches("node 1 at 127.0.0.1:19000\n", "node 3 at 127.0.0.1:19876\n"));
    assert!(matches("first\n…\nkey: ab…\n", "first\nsecond\nthird\nkey: abcd\n"));
    assert!(matches("note\nus-central1: a\neu-west1: b\n", "note\neu-west1: b\nus-central1: a\n"));

    assert!(!matches("NAME   AGE\napp    1s\n", "NAME   AGE\nweb    1s\n"));
    assert!(!matches("8 of 8 secrets\n", "9 of 8 secrets\n"));
    assert!(!matches("first\n", "first\nwarning\n"));
    assert!(!matches("…\nlast\n", "last\nwarning\n"));
    assert!(!matches("key: ab…z\n", "key: abcd\n"));
}

#[test]
fn a_correction_keeps_the_omissions() {
    let printed = "head\nnoise\nnode 2 is down\n";
    assert_eq!(corrected("head\n…\nnode 1 is silent\n", printed), "head\n…\nnode 2 is down\n");
    assert_eq!(corrected("head\n", printed), printed);
}
