//! Backups that are streamed to an operator or taken on a schedule.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use pi_node::config::Config;
use pi_node::parsers::backup::{self as file, Confirmation, Metadata};
use pi_proto::admin::v1::{BackupRequest, RemoveNodeRequest};
use pi_runtime::time::now_ms;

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

/// Lets a node take a backup into `dir` every second.
fn schedule(config: &mut Config, dir: &Path, keep: u64) {
    config.backup =
        pi_node::config::Backup { dir: Some(dir.to_owned()), every_s: 1, keep, ..Default::default() };
}

/// The backups in `dir` that `is_wanted`, oldest first.
fn backups(dir: &Path, is_wanted: impl Fn(&Metadata) -> bool) -> Vec<Metadata> {
    // A node may delete a file meanwhile.
    files(dir).iter().filter_map(|path| file::verify(path).ok()).filter(is_wanted).collect()
}

/// Waits for `count` backups that are `is_wanted`, and returns the last one.
async fn await_backups(dir: &Path, count: usize, is_wanted: impl Fn(&Metadata) -> bool) -> Metadata {
    let found = || async { backups(dir, &is_wanted) };
    wait_for("take backups", found, |found| found.len() >= count).await.pop().unwrap()
}

async fn download(node: &Harness) -> Metadata {
    let mut pieces = retry("back up", || async { node.admin().backup(operator(request())).await }).await;
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.get_mut().message().await.unwrap() {
        bytes.extend_from_slice(&piece.data);
    }
    file::Backup::open(bytes.as_slice()).unwrap().about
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
    assert_eq!(
        (backup.about.confirmation, backup.about.data_ms),
        (Confirmation::Confirmed, backup.about.time_ms)
    );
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
    let config =
        pi_node::config::Backup { dir: Some(dir.clone()), every_s: 1, keep: 2, ..Default::default() };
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

#[tokio::test]
async fn two_installations_with_the_same_names_share_a_backup_directory() {
    let share = tempfile::tempdir().unwrap();
    let dir = share.path();
    let production = Harness::start_configured(|config| schedule(config, dir, 1_000)).await;
    let group = await_backups(dir, 3, |_| true).await.group;
    let production = production.restart_after(|config, _| config.backup.every_s = 3_600).await;
    let before = backups(dir, |_| true);

    // Staging takes its first backup although production's is recent.
    let staging = Harness::start_configured(|config| {
        schedule(config, dir, 1);
        config.backup.every_s = 3_600;
    })
    .await;
    let first = await_backups(dir, 1, |it| it.group != group).await;

    // It deletes only its own.
    let staging = staging.restart_after(|config, _| schedule(config, dir, 1)).await;
    wait_for("delete a backup", || async { backups(dir, |it| *it == first) }, Vec::is_empty).await;
    staging.stop().await.unwrap();
    assert_eq!(backups(dir, |it| it.group != group).len(), 1);
    assert_eq!(backups(dir, |it| it.group == group && it.time_ms < first.time_ms), before);

    let newest_ms = before.last().unwrap().data_ms;
    let production = production.restart().await;
    let reported = || async { production.status().await.last_backup_ms };
    let reported_ms = wait_for("find its backups", reported, |time_ms| *time_ms >= newest_ms).await;
    assert!(backups(dir, |it| it.group == group).iter().any(|it| it.data_ms == reported_ms));
    production.stop().await.unwrap();
}

#[tokio::test]
async fn each_node_of_a_region_without_writes_has_current_backups() {
    let share = tempfile::tempdir().unwrap();
    let nodes = three_configured(|config| schedule(config, share.path(), 1_000)).await;
    let started_ms = now_ms();

    for node in &nodes {
        let is_current = |it: &Metadata| it.node_id == node.member.id && it.data_ms > started_ms + 2_000;
        let is_confirmed = |it: &Metadata| is_current(it) && it.confirmation == Confirmation::Confirmed;
        let last = await_backups(share.path(), 1, is_confirmed).await;
        assert_eq!(last.data_ms, last.time_ms);

        let reported = || async { node.status().await.last_backup_ms };
        wait_for("report the backup", reported, |time_ms| *time_ms >= last.data_ms).await;
    }
    stop_all(nodes).await;
}

#[tokio::test]
async fn a_node_without_a_majority_backs_up_its_last_change_once_and_shows_its_age() {
    let share = tempfile::tempdir().unwrap();
    let dir = share.path();
    let mut others = three_steady().await;
    let survivor = take_leader(&mut others).await;
    let created_ms = now_ms();
    let revision = survivor.create("last").await.unwrap().secret.unwrap().revision;
    stop_all(others).await;

    let survivor = survivor.restart_after(|config, _| schedule(config, dir, 1_000)).await;
    let last = await_backups(dir, 1, |_| true).await;
    assert_eq!(last.confirmation, Confirmation::Unconfirmed);
    assert!(last.revision >= revision, "{last:?}");
    // The node's clock advances separately from the system's, and rounds down.
    assert!((created_ms - 100..last.time_ms).contains(&last.data_ms), "{last:?}");

    let downloaded = download(&survivor).await;
    assert_eq!((downloaded.confirmation, downloaded.data_ms), (Confirmation::Unconfirmed, last.data_ms));

    // Instead of sleeping, wait until another node with the same interval has taken three backups.
    // The survivor must take no further backup in that time.
    let elsewhere = tempfile::tempdir().unwrap();
    let other = Harness::start_configured(|config| schedule(config, elsewhere.path(), 1_000)).await;
    await_backups(elsewhere.path(), 3, |_| true).await;
    assert_eq!(survivor.status().await.last_backup_ms, last.data_ms);
    assert_eq!(backups(dir, |_| true), [last]);
    stop_all(vec![survivor, other]).await;
}

#[tokio::test]
async fn a_backup_that_hangs_is_reported_after_two_intervals() {
    let share = tempfile::tempdir().unwrap();
    let node = Harness::start_configured(|config| schedule(config, share.path(), 1_000)).await;
    await_backups(share.path(), 1, |_| true).await;
    let node = node.restart_after(|_, _| replace_by_pipes(share.path())).await;

    let cause = || async { node.status().await.backup_failure };
    wait_for("report the hang", cause, |cause| cause.contains("hangs")).await;

    // Opening the other end releases the node's thread.
    let pipes = files(share.path());
    let _writers = Vec::from_iter(pipes.iter().map(|it| File::options().read(true).write(true).open(it)));
    pipes.iter().for_each(|pipe| std::fs::remove_file(pipe).unwrap());
}

/// A read of such a file blocks, as on a dead share.
fn replace_by_pipes(dir: &Path) {
    for path in files(dir) {
        std::fs::remove_file(&path).unwrap();
        assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    }
}

#[tokio::test]
async fn a_node_that_starts_before_its_peers_backs_up_again_when_they_return() {
    let share = tempfile::tempdir().unwrap();
    let dir = share.path();
    let mut others = three_steady().await;
    let first = take_leader(&mut others).await;
    first.create("recent").await.unwrap();
    stop_all(others.split_off(1)).await;
    let second = others.remove(0);
    second.shutdown.trigger();
    wait_for("stop", || async { second.has_stopped() }, |has_stopped| *has_stopped).await;

    let hourly = |config: &mut Config| {
        schedule(config, dir, 1_000);
        config.backup.every_s = 3_600;
    };
    let first = first.restart_after(|config, _| hourly(config)).await;
    assert_eq!(await_backups(dir, 1, |_| true).await.confirmation, Confirmation::Unconfirmed);

    let second = second.restart().await;
    await_backups(dir, 1, |it| it.confirmation == Confirmation::Confirmed).await;
    stop_all(vec![first, second]).await;
}

#[tokio::test]
async fn a_removed_node_does_not_make_old_data_look_new() {
    let share = tempfile::tempdir().unwrap();
    let dir = share.path();
    let mut others = three_configured(|config| {
        steady(config);
        schedule(config, dir, 1_000);
    })
    .await;
    let leader = take_leader(&mut others).await;
    let id = others[0].member.id;
    let removal = RemoveNodeRequest { region: REGION.into(), node_id: id, validate_only: false };
    let remove =
        || async { leader.members().remove_node(operator(removal.clone())).await.ok()?.into_inner().change };
    wait_for("remove a node", remove, |change| change.as_ref().is_some_and(|change| change.done)).await;
    let revision = leader.create("later").await.unwrap().secret.unwrap().revision;
    let created_ms = now_ms();

    let is_later = |it: &Metadata| it.node_id == leader.member.id && it.data_ms > created_ms;
    assert!(await_backups(dir, 3, is_later).await.revision >= revision);
    await_backups(dir, 1, |it| it.node_id == id && it.confirmation == Confirmation::Unconfirmed).await;

    for stale in backups(dir, |it| it.node_id == id) {
        assert!(stale.revision < revision && stale.data_ms < created_ms, "{stale:?}");
    }
    assert!(others[0].status().await.last_backup_ms < created_ms);
    others.push(leader);
    stop_all(others).await;
}
