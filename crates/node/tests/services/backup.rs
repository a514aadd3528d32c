//! Backups that are streamed to an operator or taken on a schedule.

use std::path::Path;

use pi_node::config::Limits;
use pi_node::parsers::backup as file;
use pi_proto::admin::v1::{BackupRequest, StatusRequest};
use pi_proto::reason;
use tonic::Code;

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

    let refused = refusal(node.admin().backup(tenant("acme", request())).await);
    assert_eq!(
        (refused.code, refused.reason.as_deref()),
        (Code::PermissionDenied, Some(reason::PERMISSION_DENIED))
    );
    node.stop().await.unwrap();
}

#[tokio::test]
async fn scheduled_backups_are_taken_pruned_and_reported() {
    let node = Harness::start_with(Limits::default()).await;
    let dir = node.dir.path().join("backups");
    let config = pi_node::config::Backup { dir: Some(dir.clone()), every_s: 1, keep: 2 };
    let node = node.restart_after(|it, _| it.backup = config).await;
    let first =
        retry("take a backup", || async { files(&dir).first().cloned().ok_or("no backup yet") }).await;
    let later = || async {
        let files = files(&dir);
        if files.len() == 2 && !files.contains(&first) { Ok(files) } else { Err(files) }
    };
    let kept = retry("take two more and delete the first", later).await;
    for path in kept {
        file::verify(&path).unwrap();
    }
    let status =
        node.admin().status(operator(StatusRequest { region: REGION.into() })).await.unwrap().into_inner();
    assert!(status.last_backup_ms > 0);
    node.stop().await.unwrap();
}
