//! `pi-region restore` and `pi-region backup verify`: the check of the key, and the list of what
//! comes back.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use pi_proto::admin::v1::BackupRequest;
use pi_seal::kms::fake::FakePlugin;
use pi_seal::kms::key_file::create_key_file;
use tonic::Code;

use crate::binary::write_config;
use crate::harness::*;

/// Takes a backup of one secret into `dir/backup`, and writes `dir/node.toml`.
async fn backed_up(dir: &Path, seal: pi_seal::Config) -> PathBuf {
    let node = Harness::start_sealing_by(seal).await;
    retry("take a secret", || node.create("db")).await;
    let request = operator(BackupRequest { region: REGION.into() });
    let mut pieces = node.admin().backup(request).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.message().await.unwrap() {
        bytes.extend_from_slice(&piece.data);
    }
    node.stop().await.unwrap();

    std::fs::write(dir.join("backup"), bytes).unwrap();
    write_config(dir);
    dir.join("data")
}

/// Runs `pi-region LINE backup`, and expects the exit code and a part of its output.
#[track_caller]
fn expect(dir: &Path, line: &str, code: i32, part: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pi-region"));
    let Output { status, stdout, stderr } =
        command.args(line.split(' ')).arg("backup").current_dir(dir).output().unwrap();
    let text = String::from_utf8([stdout, stderr].concat()).unwrap();
    assert!(status.code() == Some(code) && text.contains(part), "{line}: {status}: {text}");
}

#[tokio::test]
async fn a_restore_refuses_a_wrong_key_file_and_only_warns_of_a_missing_one() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    create_key_file(&dir.join("right")).unwrap();
    let data = backed_up(dir, pi_seal::Config::key_file(dir.join("right"))).await;
    let restore = "restore --config node.toml";
    let wrong = "the key cannot open 1 of the backup's 1 payload(s)";

    expect(dir, "backup verify", 0, "backup: good: ");
    expect(dir, "backup verify --key-file right", 0, "the key opens the backup");
    expect(dir, "backup verify --key-file absent", 1, "cannot check");
    expect(dir, "backup verify --config node.toml", 1, wrong);
    expect(dir, &format!("{restore} --dry-run"), 1, wrong);
    expect(dir, restore, 1, "--accept-wrong-key");
    assert!(!data.exists());
    expect(dir, &format!("{restore} --accept-wrong-key"), 0, wrong);

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::remove_file(dir.join("seal-keys")).unwrap();
    expect(dir, restore, 0, "Warning: cannot check whether the key opens the backup");

    std::fs::rename(dir.join("right"), dir.join("seal-keys")).unwrap();
    expect(dir, restore, 1, "it holds a node's data");
    expect(dir, &format!("{restore} --dry-run"), 0, "  tenant acme: 1 secret(s), 0 earlier payload(s)\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_a_kms_without_the_key_and_only_warns_if_the_kms_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let plugin = FakePlugin::start(&dir.join("kms.sock"));
    backed_up(dir, pi_seal::Config::kms_v2(plugin.endpoint())).await;
    let restore = "restore --config node.toml";
    expect(dir, restore, 1, "wrong KMS provider");

    let text = std::fs::read_to_string(dir.join("node.toml")).unwrap();
    let (rest, _) = text.split_once("[seal]").unwrap();
    let seal = format!("[seal]\nprovider = 'kms-v2'\ntimeout_ms = 30000\nendpoint = '{}'", plugin.endpoint());
    std::fs::write(dir.join("node.toml"), format!("{rest}{seal}")).unwrap();
    expect(dir, "backup verify --config node.toml", 0, "the key opens the backup");

    plugin.behave(|it| it.keys = vec!["another".into()]);
    expect(dir, restore, 1, "the KMS works, but not with key");

    plugin.behave(|it| it.refuse = Some((Code::Unknown, "the backend is down".into())));
    expect(dir, "backup verify --config node.toml", 1, "cannot check");
    expect(dir, restore, 0, "Warning: cannot check whether the key opens the backup");
}
