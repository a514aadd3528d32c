//! A command changes what its command line says, and its exit code shows whether it did.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use pi_test_support::{CommandOutput, Exit};

use crate::home::{Home, numbered_manifests, two_regions};

const LOGIN: &str = "--docker-server=r.io --docker-username=bob --docker-password=pw";

#[test]
fn a_closed_output_stops_no_change_and_exit_code_1_means_none() {
    let home = two_regions();
    let closed = |line: &str| {
        // Another test's child may briefly inherit the reader of a pipe, and so keep it open.
        let (writer, _reader) = UnixStream::pair().unwrap();
        writer.shutdown(Shutdown::Write).unwrap();
        let ran = home.command().args(line.split(' ')).stdout(OwnedFd::from(writer)).output().unwrap();
        let CommandOutput { code, err, .. } = ran.into();
        let is_explained =
            err.contains("cannot write the output") && err.contains("has not stopped any change");
        assert_eq!(is_explained, code == Exit::Partial, "{line}: {err}");
        code
    };
    for name in ["a", "b", "c"] {
        assert_eq!(closed(&format!("secret create {name} {LOGIN} --all-regions -o json")), Exit::Partial);
    }

    assert_eq!(closed("secret delete --all --all-regions --dry-run"), Exit::Error);
    assert_eq!(home.run("secret list --all-regions -o name").out.lines().count(), 6);
    assert_eq!(closed("secret delete --all --all-regions"), Exit::Partial);
    home.run("secret list --all-regions -o name").prints("");
    assert_eq!(closed("config set-context new"), Exit::Partial);
}

#[test]
fn a_paused_reader_of_the_output_delays_no_change_and_misses_no_line() {
    let home = two_regions();
    let manifests = home.file("all.yaml", &numbered_manifests(1..=3), 0o600);

    let (mut writer, mut reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b' '; 1024]).is_ok() {}
    writer.set_nonblocking(false).unwrap();

    let pi =
        home.command().args(["create", "-f"]).arg(manifests).stdout(OwnedFd::from(writer)).spawn().unwrap();
    home.run("wait secret/s3 --for=create --timeout=60s").succeeded();

    let mut lines = String::new();
    reader.read_to_string(&mut lines).unwrap();
    assert_eq!(lines.trim_start(), "secret/s1 created\nsecret/s2 created\nsecret/s3 created\n");
    CommandOutput::from(pi.wait_with_output().unwrap()).succeeded();
}

#[test]
fn a_dry_run_stores_nothing_wherever_its_option_stands() {
    let home = two_regions();
    let manifest = home.run(&format!("create --dry-run -o yaml secret docker-registry a {LOGIN}"));
    home.file("a.yaml", &manifest.out, 0o600);

    home.run("secret import -f a.yaml --dry-run=client").prints("default: secret/a created (dry run)\n");
    home.run(&format!("create --dry-run=server secret docker-registry a {LOGIN} --dry-run=none"))
        .prints("secret/a created (server dry run)\n");
    home.run("secret list -o name").prints("");
}

#[test]
fn a_failed_key_rotation_names_the_regions_that_it_skips() {
    two_regions()
        .run("cluster rotate-key --all-regions")
        .fails(Exit::Error, "`pi cluster rotate-key -r us-central1`");
}

#[test]
fn variables_keep_their_order_and_names_their_spelling() {
    let home = Home::new();
    let pod = home.run("pod create a --image=b --env Z=1 --env A=$(Z) --dry-run -o yaml").out;
    assert!(pod.split_once("name: Z").unwrap().1.contains("name: A"), "{pod}");

    home.pi(&["config", "set-context", "pi eu", "--user=a"]).prints("Context \"pi eu\" created.\n");
}
