//! Forwarding to real sockets whose receivers work, stall, disconnect or are down.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use pi_audit::files::segments;
use pi_audit::{Audit, Options, verify};
use pi_audit::{Destination, Forward, InvalidDestination};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, UnixDatagram, UnixListener};

use crate::harness::*;

fn socket(dir: &Path) -> PathBuf {
    dir.join("receiver.sock")
}

fn to(destination: Destination, dir: &Path) -> Options {
    Options { forward: Some(Forward { destination, holds_retention: false }), ..options(dir) }
}

fn to_socket(dir: &Path) -> Options {
    to(Destination::Unix(socket(dir)), dir)
}

/// Collects the lines that arrive at [`socket`].
fn receive(dir: &Path) -> Arc<Mutex<Vec<String>>> {
    _ = std::fs::remove_file(socket(dir));
    let listener = UnixListener::bind(socket(dir)).unwrap();
    let received = Arc::new(Mutex::new(Vec::new()));
    let lines = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut text = String::new();
            stream.read_to_string(&mut text).await.unwrap();
            lines.lock().extend(text.lines().map(str::to_owned));
        }
    });
    received
}

async fn write(audit: &Audit, records: usize) {
    (1..records).for_each(|at| audit.record(body(at)));
    audit.record_flushed(body(records)).await.unwrap();
}

async fn forwarded(audit: &Audit) {
    until("all is forwarded", || audit.forward_pending() == 0).await;
}

async fn run(options: Options, records: usize) {
    let audit = start(options);
    write(&audit, records).await;
    forwarded(&audit).await;
    audit.stop().await;
}

#[tokio::test]
async fn the_receiver_gets_the_trail_once_across_rotations_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    run(options(dir.path()), 1_000).await;
    let received = receive(dir.path());
    for _ in 0..3 {
        run(to_socket(dir.path()), 1_000).await;
    }
    assert!(verify(dir.path(), &[]).unwrap().segments > 4);
    assert_eq!(*received.lock(), lines(dir.path()));
}

#[tokio::test]
async fn a_stalled_receiver_blocks_neither_accesses_nor_the_stop() {
    let dir = tempfile::tempdir().unwrap();
    let _stalled = UnixListener::bind(socket(dir.path())).unwrap();
    let audit = start(to_socket(dir.path()));
    write(&audit, 3_000).await;
    assert_eq!(audit.forward_pending(), 3_001);
    audit.stop().await;
    let received = receive(dir.path());
    run(to_socket(dir.path()), 1).await;
    assert_eq!(*received.lock(), lines(dir.path()));
}

#[tokio::test]
async fn records_that_a_unix_receiver_left_unread_are_sent_again() {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(socket(dir.path())).unwrap();
    let audit = start(to_socket(dir.path()));
    listener.accept().await.unwrap().0.read_u8().await.unwrap();
    drop(listener);
    let received = receive(dir.path());
    forwarded(&audit).await;
    assert_eq!(*received.lock(), lines(dir.path()));
}

#[tokio::test]
async fn records_that_a_tcp_receiver_left_unread_are_sent_again() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let audit = start(to(Destination::Tcp(listener.local_addr().unwrap()), dir.path()));
    let accept = async || {
        let next = tokio::time::timeout(std::time::Duration::from_secs(60), listener.accept());
        next.await.expect("the record is sent again").unwrap().0
    };
    drop(accept().await);
    accept().await.read_u8().await.unwrap();
    let mut text = String::new();
    accept().await.read_to_string(&mut text).await.unwrap();
    forwarded(&audit).await;
    assert_eq!(text.lines().collect::<Vec<_>>(), lines(dir.path()));
}

#[tokio::test]
async fn syslog_gets_one_message_per_record() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = UnixDatagram::bind(socket(dir.path())).unwrap();
    let audit = start(to(Destination::Syslog(socket(dir.path())), dir.path()));
    write(&audit, 1_000).await;
    for line in lines(dir.path()) {
        let mut message = Vec::with_capacity(4_096);
        daemon.recv_buf(&mut message).await.unwrap();
        let expected = format!("<86>pi-audit[{}]: {line}", std::process::id());
        assert_eq!(String::from_utf8(message).unwrap(), expected);
    }
    forwarded(&audit).await;
}

#[tokio::test]
async fn retention_waits_for_the_receiver_only_if_configured() {
    for holds_retention in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let forward = Some(Forward { destination: Destination::Unix(socket(dir.path())), holds_retention });
        let audit = start(Options { forward, keep_segments: Some(1), ..options(dir.path()) });
        write(&audit, 3_000).await;
        // Retention runs between two writes.
        write(&audit, 1).await;
        assert_eq!(segments(dir.path()).unwrap()[0].first == 1, holds_retention);
        let kept = lines(dir.path());
        until("the kept records are pending", || audit.forward_pending() == kept.len() as u64).await;
        let received = receive(dir.path());
        forwarded(&audit).await;
        assert_eq!(*received.lock(), kept);
        write(&audit, 1_000).await;
        audit.stop().await;
        assert!(verify(dir.path(), &[]).unwrap().first > 2_000, "forwarded segments are deleted");
    }
}

#[tokio::test]
async fn a_record_whose_sync_failed_is_not_forwarded() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, faults) = Faulty::start(to_socket(dir.path()));
    faults.open.store(true, Ordering::SeqCst);
    faults.sync.store(true, Ordering::SeqCst);
    audit.record_flushed(body(7)).await.unwrap_err();
    let received = receive(dir.path());
    forwarded(&audit).await;
    assert_eq!((received.lock().len(), lines(dir.path()).len()), (1, 2));
    faults.sync.store(false, Ordering::SeqCst);
    faults.open.store(false, Ordering::SeqCst);
    until_working(&audit).await;
    forwarded(&audit).await;
    assert_eq!(*received.lock(), lines(dir.path()));
}

#[tokio::test]
async fn a_cursor_that_is_damaged_or_of_another_trail_skips_nothing() {
    let hash = "a".repeat(64);
    for cursor in [String::new(), "x".repeat(200), format!("3 {hash}"), format!("{} {hash}", u64::MAX)] {
        let dir = tempfile::tempdir().unwrap();
        run(options(dir.path()), 5).await;
        std::fs::write(dir.path().join("forwarded"), &cursor).unwrap();
        let received = receive(dir.path());
        run(to_socket(dir.path()), 1).await;
        run(to_socket(dir.path()), 1).await;
        assert_eq!(*received.lock(), lines(dir.path()), "{cursor}");
    }
}

#[tokio::test]
async fn a_damaged_record_does_not_hold_up_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    run(options(dir.path()), 1_000).await;
    let path = segments(dir.path()).unwrap().remove(0).path;
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.replacen("acme", "evil", 1)).unwrap();
    let received = receive(dir.path());
    run(to_socket(dir.path()), 1).await;
    let mut intact = lines(dir.path());
    intact.remove(1);
    assert_eq!(*received.lock(), intact);
}

#[test]
fn only_receivers_on_this_machine_can_be_named() {
    for (text, expected) in [
        ("stdout", Ok(Destination::Stdout)),
        ("syslog", Ok(Destination::Syslog("/dev/log".into()))),
        ("syslog:///run/x", Ok(Destination::Syslog("/run/x".into()))),
        ("unix:///run/x", Ok(Destination::Unix("/run/x".into()))),
        ("tcp://[::1]:5170", Ok(Destination::Tcp("[::1]:5170".parse().unwrap()))),
        ("tcp://192.0.2.1:5170", Err(InvalidDestination::Remote)),
        ("tcp://127.0.0.1:0", Err(InvalidDestination::Form)),
        ("udp://127.0.0.1:514", Err(InvalidDestination::Form)),
        ("unix://run/x", Err(InvalidDestination::Path)),
        (&format!("unix:///{}", "x".repeat(107)), Err(InvalidDestination::Path)),
    ] {
        assert_eq!(text.parse::<Destination>(), expected, "{text}");
    }
}

#[tokio::test]
async fn a_batch_ends_with_the_record_that_reaches_256_kib() {
    let dir = tempfile::tempdir().unwrap();
    let with_one_segment = |options| Options { segment_bytes: 1 << 20, ..options };
    run(with_one_segment(options(dir.path())), 1_000).await;

    let listener = UnixListener::bind(socket(dir.path())).unwrap();
    let _audit = start(with_one_segment(to_socket(dir.path())));
    let mut batch = String::new();
    listener.accept().await.unwrap().0.read_to_string(&mut batch).await.unwrap();

    let last_bytes = batch.lines().last().unwrap().len() + 1;
    assert!((batch.len() - last_bytes + 1..=batch.len()).contains(&(256 * 1024)), "{} bytes", batch.len());
}
