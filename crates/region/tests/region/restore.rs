//! `pi-region restore` and `pi-region backup verify`: the check of the key, and the list of what
//! comes back.

use std::fs::File;
use std::io::Write as _;
use std::process::Stdio;

use pi_client::CallOptions;
use pi_client::admin::BackupRequest;
use pi_seal::kms::fake::FakePlugin;
use tonic::Code;

use crate::support::Machine;

const RESTORE: &str = "restore --config node.toml backup";

/// Takes a backup of one secret on `source`. Returns a new machine that has it as `backup`.
async fn with_backup_of(source: &Machine) -> Machine {
    let node = source.form(None).await;
    node.create("db").await;
    let mut pieces = node.operator.backup(BackupRequest::default(), CallOptions::default()).await.unwrap();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.next().await.unwrap() {
        bytes.extend_from_slice(&piece.data);
    }
    node.stop();

    let machine = Machine::new();
    std::fs::write(machine.path("backup"), bytes).unwrap();
    machine
}

#[tokio::test]
async fn a_restore_refuses_a_wrong_key_file_and_only_warns_of_a_missing_one() {
    let source = Machine::new();
    let machine = with_backup_of(&source).await;
    std::fs::copy(source.path("seal-keys"), machine.path("right")).unwrap();
    let data = machine.path("data");
    let wrong = "the key cannot open 1 of the backup's 1 payload(s)";

    machine.assert_run("backup verify backup", 0, "backup: good: ");
    machine.assert_run("backup verify --key-file right backup", 0, "the key opens the backup");
    machine.assert_run("backup verify --key-file absent backup", 1, "cannot check");
    machine.assert_run("backup verify --config node.toml backup", 1, wrong);
    machine.assert_run(&format!("{RESTORE} --dry-run"), 1, wrong);
    machine.assert_run(RESTORE, 1, "--accept-wrong-key");
    assert!(!data.exists());
    machine.assert_run(&format!("{RESTORE} --accept-wrong-key"), 0, wrong);

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::remove_file(machine.path("seal-keys")).unwrap();
    machine.assert_run(RESTORE, 0, "Warning: cannot check whether the key opens the backup");

    std::fs::rename(machine.path("right"), machine.path("seal-keys")).unwrap();
    machine.assert_run(RESTORE, 1, "it holds a node's data");
    machine.assert_run(
        &format!("{RESTORE} --dry-run"),
        0,
        "  tenant acme: 1 secret(s), 0 earlier payload(s)\n",
    );
}

#[tokio::test]
async fn a_restore_that_fails_early_reports_that_and_then_reads_all_its_input() {
    let machine = Machine::new();
    machine.form(None).await.stop();
    let more_than_a_pipe_holds = vec![0; 4 << 20];

    for (line, cause) in [
        ("restore --config node.toml -", "it holds a node's data"),
        ("restore --config absent.toml -", "absent.toml"),
        ("restore --config node.toml --dry-run -", "cannot copy standard input"),
    ] {
        let log = machine.path("errors");
        let mut command = machine.command(line);
        command
            .env("TMPDIR", machine.path("absent"))
            .stdin(Stdio::piped())
            .stderr(File::create(&log).unwrap());
        let mut restore = command.spawn().unwrap();
        let written = restore.stdin.as_mut().unwrap().write_all(&more_than_a_pipe_holds);

        // The command has begun to read, and its input is still open.
        let error = std::fs::read_to_string(&log).unwrap();
        assert!(restore.wait().unwrap().code() == Some(1) && error.contains(cause), "{line}: {error}");
        assert!(written.is_ok(), "{line}: {written:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_a_kms_without_the_key_and_only_warns_if_the_kms_is_down() {
    let source = Machine::new();
    let plugin = FakePlugin::start(&source.path("kms.sock"));
    let kms = format!("provider = 'kms-v2'\ntimeout_ms = 30000\nendpoint = '{}'", plugin.endpoint());
    source.configure(&kms);
    let machine = with_backup_of(&source).await;
    machine.assert_run(RESTORE, 1, "wrong KMS provider");

    machine.configure(&kms);
    machine.assert_run("backup verify --config node.toml backup", 0, "the key opens the backup");

    plugin.behave(|it| it.keys = vec!["another".into()]);
    machine.assert_run(RESTORE, 1, "the KMS works, but not with key");

    plugin.behave(|it| it.refuse = Some((Code::Unknown, "the backend is down".into())));
    machine.assert_run("backup verify --config node.toml backup", 1, "cannot check");
    machine.assert_run(RESTORE, 0, "Warning: cannot check whether the key opens the backup");
}
