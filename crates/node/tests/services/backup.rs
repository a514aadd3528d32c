//! Backups that are streamed to an operator or taken on a schedule.

use std::path::Path;

use pi_node::parsers::backup as file;
use pi_proto::admin::v1::BackupRequest;

use crate::harness::*;

fn request() -> BackupRequest {
    BackupRequest { region: REGION.into() }
}

fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut files: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "pibackup")).collect();
    files.sort();
    files
}

#[tokio::test]
async fn only_an_operator_can_stream_a_backup() {
    let node = Harness::start().await;
    for name in ["a", "b"] {
        node.create(name).await.unwrap();
    }
    let mut pieces = node.admin().backup(operator(request())).await.unwrap().into_inner();
    let (mut bytes, mut revision) = (Vec::new(), 0);
    while let Some(piece) = pieces.message().await.unwrap() {
        bytes.extend_from_slice(&piece.data);
        revision = revision.max(piece.revision);
    }
    let backup = file::Backup::open(bytes.as_slice()).unwrap();
    assert_eq!((backup.about.revision, backup.about.node_id), (revision, 1));
    let mut keys = 0;
    let about = backup
        .pairs(&mut |_, _| {
            keys += 1;
            Ok(())
        })
        .unwrap();
    assert_eq!(about.manifest.keys, keys);
    assert!(!String::from_utf8_lossy(&bytes).contains("password"), "payloads are sealed");

    assert_forbidden(node.admin().backup(tenant("acme", request())).await);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn scheduled_backups_are_taken_pruned_and_reported() {
    let node = Harness::start().await;
    let dir = node.dir.path().join("backups");
    let config = pi_node::config::Backup { dir: Some(dir.clone()), every_s: 1, keep: 2 };
    let node = node.restart_after(|it, _| it.backup = config).await;
    let first =
        retry("take a backup", || async { files(&dir).first().cloned().ok_or("no backup yet") }).await;
    let is_pruned = |files: &Vec<_>| files.len() == 2 && !files.contains(&first);
    let kept = wait_for("take two more and delete the first", || async { files(&dir) }, is_pruned).await;
    for path in kept {
        file::verify(&path).unwrap();
    }
    assert!(node.status().await.last_backup_ms > 0);
    node.stop().await.unwrap();
}
