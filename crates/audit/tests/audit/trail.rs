//! Tests of the audit writer: durability, batching, disk failures, rotation and retention.

use pi_test_support::tmpfs::Tmpfs;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::harness::*;
use pi_audit::files::segments;
use pi_audit::{Audit, Options, Refusal, State, verify};
use pi_types::authorize::Caller;
use pi_types::shares::Holder;

#[tokio::test]
async fn a_flushed_record_is_on_disk_and_a_stopped_trail_verifies() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(options(dir.path()));
    audit.record(body(1));
    audit.record_flushed(body(2)).await.unwrap();
    assert_eq!(lines(dir.path()).iter().filter_map(|line| number(line)).collect::<Vec<_>>(), [1, 2]);
    audit.stop().await;
    let report = verify(dir.path(), &[]).unwrap();
    assert_eq!((report.records, report.first, report.head), (4, 1, audit.status().head));
    assert_eq!(actions(dir.path()), ["audit_started", "access_secret", "access_secret", "audit_stopped"]);
}

#[tokio::test]
async fn numbering_continues_across_restarts_and_rotations() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3 {
        let audit = start(options(dir.path()));
        for at in 0..1_000 {
            audit.record(body(round * 1_000 + at));
        }
        audit.stop().await;
    }
    let report = verify(dir.path(), &[]).unwrap();
    assert!(report.segments >= 3, "{report:?}");
    assert_eq!(report.records, report.head.sequence);
    let numbers: Vec<_> = lines(dir.path()).iter().filter_map(|line| number(line)).collect();
    assert!(numbers.into_iter().eq(0..3_000));
}

#[tokio::test]
async fn only_the_owner_can_read_the_trail() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("audit");
    let audit = start(options(&dir));
    audit.stop().await;
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    for entry in std::fs::read_dir(&dir).unwrap() {
        let path = entry.unwrap().path();
        assert_eq!(mode(&path), 0o600, "{}", path.display());
    }
    std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o755)).unwrap();
    start(options(&dir)).stop().await;
    assert_eq!(mode(&dir), 0o700, "a loose mode is tightened at startup");
}

#[tokio::test]
async fn two_writers_never_share_a_trail() {
    let dir = tempfile::tempdir().unwrap();
    let first = start(options(dir.path()));
    let second = Audit::start(options(dir.path()), origin()).unwrap();
    assert!(second.record_flushed(body(1)).await.unwrap_err().cause.contains("another process"));
    first.record_flushed(body(2)).await.unwrap();
    first.stop().await;
    until_working(&second).await;
    second.stop().await;
    verify(dir.path(), &[]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_callers_share_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, faults) = Faulty::start(Options { segment_bytes: 16 << 20, ..options(dir.path()) });
    faults.slow_us.store(2_000, Ordering::SeqCst);
    let before = faults.syncs.load(Ordering::SeqCst);
    let clients = (0..64).map(|client| {
        let audit = audit.clone();
        tokio::spawn(async move {
            for at in 0..20 {
                audit.record_flushed(body(client * 20 + at)).await.unwrap();
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
    let syncs = faults.syncs.load(Ordering::SeqCst) - before;
    // 64 concurrent clients share each sync, so this bound holds on any machine.
    assert!(syncs <= 1_280 / 8, "{syncs} syncs for 1280 records of 64 clients");
    audit.stop().await;
    assert_eq!(verify(dir.path(), &[]).unwrap().records, 1_280 + 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_records_share_the_sync_that_a_waiting_caller_triggers() {
    let dir = tempfile::tempdir().unwrap();
    let linger = Duration::from_secs(3_600);
    let (audit, faults) = Faulty::start(Options { segment_bytes: 16 << 20, linger, ..options(dir.path()) });
    let before = faults.syncs.load(Ordering::SeqCst);
    let syncs = || faults.syncs.load(Ordering::SeqCst) - before;
    for at in 0..200 {
        audit.record(body(at));
        tokio::time::sleep(Duration::from_micros(100)).await;
    }
    assert_eq!(syncs(), 0);
    for at in 0..100 {
        audit.record(body(200 + 2 * at));
        let flushed = tokio::time::timeout(linger / 30, audit.record_flushed(body(201 + 2 * at)));
        flushed.await.expect("the caller wakes the writer").unwrap();
    }
    assert_eq!(syncs(), 100);
    audit.stop().await;
    assert_eq!(verify(dir.path(), &[]).unwrap().records, 400 + 2);
}

#[tokio::test]
async fn a_disk_failure_refuses_accesses_and_buffers_other_records() {
    for fault in ["append", "tear", "sync"] {
        let dir = tempfile::tempdir().unwrap();
        let (audit, faults) = Faulty::start(options(dir.path()));
        audit.record_flushed(body(1)).await.unwrap();
        let which = match fault {
            "append" => &faults.append,
            "tear" => &faults.tear,
            _ => &faults.sync,
        };
        which.store(true, Ordering::SeqCst);
        faults.open.store(true, Ordering::SeqCst);
        let refused = audit.record_flushed(body(2)).await.unwrap_err();
        assert!(refused.cause.contains("injected disk failure"), "{refused}");
        assert!(matches!(audit.status().state, State::Failing { .. }));
        audit.record(body(3));
        assert!(audit.record_flushed(body(4)).await.is_err());
        which.store(false, Ordering::SeqCst);
        faults.open.store(false, Ordering::SeqCst);
        until_working(&audit).await;
        audit.record_flushed(body(5)).await.unwrap();
        audit.stop().await;

        let report = verify(dir.path(), &[]).unwrap_or_else(|broken| panic!("{fault}: {broken}"));
        let numbers: Vec<_> = lines(dir.path()).iter().filter_map(|line| number(line)).collect();
        assert_eq!(numbers, [1, 3, 5], "{fault}: refused accesses leave no record, the change is there");
        assert!(
            report.notes.iter().any(|note| note.contains("2 requests were refused")),
            "{:?}",
            report.notes
        );
    }
}

#[tokio::test]
async fn queue_overflow_is_counted_and_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, faults) = Faulty::start(options(dir.path()));
    // No record is written while the disk fails.
    faults.open.store(true, Ordering::SeqCst);
    faults.append.store(true, Ordering::SeqCst);
    let sent = 3 * options(dir.path()).queue_records_max;
    for at in 0..sent {
        audit.record(body(at));
    }
    faults.append.store(false, Ordering::SeqCst);
    faults.open.store(false, Ordering::SeqCst);
    let has_loss = || lines(dir.path()).iter().rev().any(|line| line.contains("audit_lost"));
    until("the loss is on record", has_loss).await;
    audit.stop().await;

    let report = verify(dir.path(), &[]).unwrap();
    let records = records(dir.path());
    let kept = records.iter().filter_map(Record::number).count();
    let losses = records.iter().filter(|record| record.action == "audit_lost");
    let lost: u64 = losses.map(|loss| loss.detail["records"].as_u64().unwrap()).sum();
    assert_eq!(kept as u64 + lost, sent as u64);
    assert!(report.notes.iter().any(|note| note.contains("records were dropped")));
}

#[tokio::test]
async fn denials_above_the_rate_limit_are_only_counted() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(options(dir.path()));
    let holder = Holder::of(&Caller::Anonymous);
    let refusal = Refusal { holder, principal: None, outcome: "UNAUTHENTICATED".to_owned() };
    for at in 0..10_000 {
        audit.record_refusal(refusal.clone(), || body(at));
    }
    until("the count is on record", || actions(dir.path()).contains(&"denials_suppressed".to_owned())).await;
    audit.stop().await;
    let records = records(dir.path());
    let kept = records.iter().filter_map(Record::number).count();
    // The loop may straddle a second, on a slow machine a few.
    assert!((100..=2_000).contains(&kept), "{kept}");

    let counted: u64 =
        records.iter().filter_map(|record| record.detail["outcomes"]["UNAUTHENTICATED"].as_u64()).sum();
    assert_eq!(kept as u64 + counted, 10_000);
}

#[tokio::test]
async fn a_failed_open_at_startup_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    std::fs::write(&path, "in the way").unwrap();
    let audit = Audit::start(options(&path), origin()).unwrap();
    assert!(audit.record_flushed(body(1)).await.is_err());
    audit.record(body(2));
    std::fs::remove_file(&path).unwrap();
    until_working(&audit).await;
    audit.record_flushed(body(3)).await.unwrap();
    audit.stop().await;
    assert_eq!(lines(&path).iter().filter_map(|line| number(line)).collect::<Vec<_>>(), [2, 3]);
    assert_eq!(actions(&path)[0], "audit_started");
}

#[tokio::test]
async fn a_torn_tail_is_truncated_and_recorded_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(options(dir.path()));
    audit.record(body(1));
    audit.stop().await;
    let path = segments(dir.path()).unwrap().pop().unwrap().path;
    let whole = std::fs::read(&path).unwrap();
    let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(b"{\"seq\":4,\"time\":\"2026-11").unwrap();
    assert_eq!(verify(dir.path(), &[]).unwrap().torn_bytes, 24, "before the next start it is only noted");
    let audit = start(options(dir.path()));
    audit.record_flushed(body(2)).await.unwrap();
    audit.stop().await;
    let report = verify(dir.path(), &[]).unwrap();
    assert!(std::fs::read(&path).unwrap().starts_with(&whole));
    assert!(
        report.notes[0].contains("24 bytes") && report.notes[0].contains("an incomplete write"),
        "{:?}",
        report.notes
    );
}

#[tokio::test]
async fn invalid_lines_found_at_startup_are_kept_as_evidence() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(options(dir.path()));
    audit.record(body(1));
    audit.stop().await;
    let path = segments(dir.path()).unwrap().pop().unwrap().path;
    let forged = "{\"seq\":4,\"forged\":true}\n";
    std::fs::OpenOptions::new().append(true).open(&path).unwrap().write_all(forged.as_bytes()).unwrap();
    start(options(dir.path())).stop().await;
    let kept: Vec<_> = std::fs::read_dir(dir.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "bytes"))
        .collect();
    assert_eq!(std::fs::read_to_string(&kept[0]).unwrap(), forged);
    let report = verify(dir.path(), &[]).unwrap();
    assert!(report.notes[0].contains("kept in"), "{:?}", report.notes);
}

#[tokio::test]
async fn retention_deletes_the_oldest_segments_and_records_it() {
    let dir = tempfile::tempdir().unwrap();
    let keep = Options { keep_segments: Some(2), ..options(dir.path()) };
    let audit = start(keep.clone());
    for at in 0..8_000 {
        audit.record(body(at));
        if at % 100 == 0 {
            audit.record_flushed(body(at)).await.unwrap();
        }
    }
    until("old segments are gone", || segment_paths(dir.path()).len() <= 3).await;
    audit.stop().await;
    let report = verify(dir.path(), &[]).unwrap();
    assert!(report.first > 1 && report.head.sequence > 8_000, "{report:?}");

    // A maximum age of zero deletes every closed segment.
    let audit = start(Options { keep_age: Some(Duration::ZERO), keep_segments: None, ..keep });
    audit.record_flushed(body(0)).await.unwrap();
    until("closed segments are gone", || segment_paths(dir.path()).len() == 1).await;
    audit.stop().await;
    assert!(verify(dir.path(), &[]).unwrap().first > report.first);
}

/// Waits until the reserve has the space of a segment. The writer creates the file before that.
async fn until_reserved(dir: &Path) {
    let is_allocated = || dir.join("reserve").metadata().is_ok_and(|it| it.blocks() * 512 >= 256 * 1024);
    until("the reserve is preallocated", is_allocated).await;
}

#[tokio::test]
async fn segments_rotate_by_age_and_the_next_is_preallocated() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(Options { segment_age: Duration::from_millis(1), ..options(dir.path()) });
    for at in 0..5 {
        audit.record_flushed(body(at)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    until_reserved(dir.path()).await;
    // Preallocation must not change the file's length.
    assert_eq!(dir.path().join("reserve").metadata().unwrap().len(), 0);
    audit.stop().await;
    assert!(verify(dir.path(), &[]).unwrap().segments >= 4);
}

/// The child process of the SIGKILL test. Prints the number of each synced record until killed.
#[test]
#[ignore = "run by another test of this file in a process of its own"]
fn child_that_is_killed() {
    let Some(dir) = std::env::var_os("PI_AUDIT_TEST_CHILD") else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let audit = start(options(Path::new(&dir)));
        for at in 0..usize::MAX {
            let waiting = (0..16).map(|client| audit.record_flushed(body(at * 16 + client)));
            for (client, flushed) in waiting.enumerate() {
                flushed.await.unwrap();
                println!("flushed {}", at * 16 + client);
            }
        }
    });
}

#[test]
fn flushed_records_survive_sigkill() {
    let dir = tempfile::tempdir().unwrap();
    let mut flushed = BTreeSet::new();
    for _ in 0..5 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "trail::child_that_is_killed", "--ignored", "--nocapture"])
            .env("PI_AUDIT_TEST_CHILD", dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (mut seen, wanted) = (0, 100);
        for line in lines.map_while(Result::ok) {
            if let Some(number) =
                line.split("flushed ").nth(1).and_then(|number| number.parse::<usize>().ok())
            {
                flushed.insert(number);
                seen += 1;
            }
            if seen == wanted {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(seen >= wanted);
        let on_disk: BTreeSet<_> = numbers_on_disk(dir.path());
        assert!(flushed.is_subset(&on_disk), "lost: {:?}", flushed.difference(&on_disk).collect::<Vec<_>>());
        verify(dir.path(), &[]).unwrap();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { start(options(dir.path())).stop().await });
    let report = verify(dir.path(), &[]).unwrap();
    assert_eq!(report.records, report.head.sequence);
    assert_eq!(report.torn_bytes, 0);
}

fn numbers_on_disk(dir: &Path) -> BTreeSet<usize> {
    lines(dir).iter().filter_map(|line| number(line)).collect()
}

#[tokio::test]
async fn a_disabled_trail_accepts_and_discards_records() {
    let audit = Audit::off();
    audit.record(body(1));
    audit.record_flushed(body(2)).await.unwrap();
    audit.stop().await;
    assert_eq!(audit.status().state, State::Off);
}

#[tokio::test]
async fn preallocated_space_stays_writable_on_a_full_disk() {
    let Some(disk) = Tmpfs::of(2) else {
        pi_test_report::skip("mounting a small disk needs root");
        return;
    };
    let dir = disk.path().join("audit");
    let audit = start(options(&dir));
    until_reserved(&dir).await;
    // Another program fills the disk.
    let mut filler = std::fs::File::create(disk.path().join("filler")).unwrap();
    while filler.write_all(&[0; 4_096]).is_ok() {}
    let mut written = 0;
    while audit.record_flushed(body(written)).await.is_ok() {
        written += 1;
        assert!(written < 100_000, "the disk never filled up");
    }
    // The open segment and the reserve: 512 KiB of records of about 500 bytes.
    assert!(written >= 900, "only {written} records fit the preallocated space");
    assert!(audit.status().no_reserve.is_some());
    drop(filler);
    std::fs::remove_file(disk.path().join("filler")).unwrap();
    until_working(&audit).await;
    audit.record_flushed(body(written)).await.unwrap();
    audit.stop().await;
    let numbers: Vec<_> = lines(&dir).iter().filter_map(|line| number(line)).collect();
    assert!(numbers.into_iter().eq(0..=written));
    verify(&dir, &[]).unwrap();
}

#[tokio::test]
async fn preallocation_grows_with_the_trail_up_to_two_segments() {
    let dir = tempfile::tempdir().unwrap();
    let audit = start(Options { segment_bytes: 12 << 20, ..options(dir.path()) });
    let files = [pi_audit::files::segment_path(dir.path(), 1), dir.path().join("reserve")];
    let mib = |path: &Path| path.metadata().unwrap().blocks() / 2_048;
    for expected in [4, 8, 12] {
        until("space is preallocated", || files.iter().all(|path| mib(path) == expected)).await;
        (0..6_000).for_each(|at| audit.record(body(at)));
        audit.record_flushed(body(0)).await.unwrap();
    }
    audit.stop().await;
    assert_eq!(verify(dir.path(), &[]).unwrap().segments, 1);
}

#[tokio::test]
async fn a_restart_without_free_space_uses_the_existing_preallocation() {
    let dir = tempfile::tempdir().unwrap();
    start(options(dir.path())).stop().await;
    let audit = start(Options { segment_bytes: 64 << 20, leave_free_bytes: u64::MAX, ..options(dir.path()) });
    assert!(audit.status().no_reserve.unwrap().contains("MiB free"));
    let mut written = 0;
    while audit.record_flushed(body(written)).await.is_ok() {
        written += 1;
        assert!(written < 1_300, "more than two files of 256 KiB");
    }
    assert!(written > 1_000, "{written}");
    audit.stop().await;
    assert_eq!(verify(dir.path(), &[]).unwrap().segments, 2);
}
