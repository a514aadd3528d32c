//! A file that a command reports as written survives a power cut. By fsync(2), that takes a sync of
//! the file's directory, which strace shows.

use std::fs;
use std::process::Command;

use pi_dev::bin_dir;
use pi_e2e::command::succeed;
use pi_e2e::{TestCluster, US, one_node};
use pi_test_support::privileges::may_not_inspect;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_sync_the_directory_of_a_new_key_backup_or_configuration() {
    if pi_test_report::lacks(&["strace"]) {
        return;
    }
    if let Some(reason) = may_not_inspect() {
        return pi_test_report::skip(reason);
    }
    let cluster = TestCluster::start("durable", one_node).await.unwrap();
    let out = tempfile::tempdir().unwrap();
    fs::copy(cluster.dir().join("config"), out.path().join("config")).unwrap();

    for line in [
        "pi-region seal key-file seal.keys".to_owned(),
        "pi-region audit names-key names.key".to_owned(),
        format!("pi cluster backup -r {US} --output region.pibackup"),
        format!("pi credential create second --operator -r {US} --output second.yaml"),
        "pi --config ./config config set-cluster other --server=127.0.0.1:1".to_owned(),
    ] {
        let (program, args) = line.split_once(' ').unwrap();
        let mut traced = Command::new("strace");
        traced.args(["-fy", "-e", "trace=fsync", "-o", "trace"]).arg(bin_dir().unwrap().join(program));
        traced.args(args.split(' ')).current_dir(&out).env("PI_CONFIG", cluster.dir().join("config"));
        succeed(&mut traced);

        let trace = fs::read_to_string(out.path().join("trace")).unwrap();
        let directory = format!("<{}>", out.path().canonicalize().unwrap().display());
        assert!(trace.contains(&directory), "{line} synced only:\n{trace}");
    }
}
