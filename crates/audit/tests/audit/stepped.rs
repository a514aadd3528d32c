//! Tests of the writer's queue and counters. Each test decides when the writer takes a step.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pi_audit::files::Files;
use pi_audit::writer::Stepper;
use pi_audit::{Audit, Options, Refusal, State, verify};
use pi_types::authorize::Caller;
use pi_types::shares::Holder;

use crate::harness::{Faults, Faulty, actions, body, lines, number, options, origin};

/// A trail with a queue of 8 records, which records no refusal and retries at each step.
fn start(dir: &Path) -> (Audit, Stepper<Faulty>, Arc<Faults>) {
    let options = Options {
        queue_records_max: 8,
        denials_per_second_max: 0,
        retry_every: Duration::ZERO,
        ..options(dir)
    };
    let (sink, faults) = Faulty::new(&options);
    let (audit, stepper) = Audit::start_stepped(sink, options, origin(), || {}).unwrap();
    (audit, stepper, faults)
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Writes the queued records, and stops the trail.
fn stop(audit: &Audit, stepper: Stepper<Faulty>) {
    let stepper = stepper.step().unwrap();
    assert!(poll(pin!(audit.stop())).is_pending());
    assert!(stepper.step().is_none());
}

fn refusal() -> Refusal {
    Refusal { holder: Holder::of(&Caller::Anonymous), principal: None, outcome: "DENIED".to_owned() }
}

fn numbers(dir: &Path) -> Vec<usize> {
    lines(dir).iter().filter_map(|line| number(line)).collect()
}

/// What `verify` reports to the auditor, without each record's number and time.
fn notes(dir: &Path) -> Vec<String> {
    let notes = verify(dir, &[]).unwrap().notes;
    notes.iter().map(|note| note.split_once("Z: ").unwrap().1.to_owned()).collect()
}

#[test]
fn a_waiting_caller_wakes_the_writer_and_is_answered_after_one_sync() {
    let (dir, wakes) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU64::new(0)));
    let (options, counter) = (options(dir.path()), Arc::clone(&wakes));
    let wake = move || _ = counter.fetch_add(1, SeqCst);
    let (audit, stepper) =
        Audit::start_stepped(Files::new(options.clone()), options, origin(), wake).unwrap();

    audit.record(body(1));
    let mut flushed = pin!(audit.record_flushed(body(2)));
    assert!(poll(flushed.as_mut()).is_pending());
    assert_eq!(wakes.load(SeqCst), 1);

    stepper.step().unwrap();
    assert_eq!(poll(flushed), Poll::Ready(Ok(())));
    assert_eq!((audit.status().syncs, audit.status().head.sequence), (2, 3), "the start has its own record");
}

#[tokio::test]
async fn catching_up_waits_only_for_the_records_that_were_queued_before() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, stepper, _) = start(dir.path());
    assert!(poll(pin!(audit.catch_up())).is_ready());

    // The queue has no room for the ninth record.
    (1..=9).for_each(|number| audit.record(body(number)));
    let mut catching_up = pin!(audit.catch_up());
    assert!(poll(catching_up.as_mut()).is_pending());

    let _stepper = stepper.step().unwrap();
    audit.record(body(10));
    tokio::time::timeout(Duration::from_secs(60), catching_up).await.unwrap();
    assert_eq!(numbers(dir.path()), Vec::from_iter(1..=8));
}

#[test]
fn rejections_get_half_of_the_queue_and_accesses_three_quarters() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, stepper, _) = start(dir.path());
    (0..5).for_each(|at| audit.record_rejection(refusal, || body(at)));
    let is_queued = [10, 11, 12].map(|at| poll(pin!(audit.record_flushed(body(at)))).is_pending());
    assert_eq!(is_queued, [true, true, false]);
    (20..23).for_each(|at| audit.record(body(at)));
    audit.count_refusal(refusal());

    stop(&audit, stepper);
    assert_eq!(numbers(dir.path()), [0, 1, 2, 3, 10, 11, 20, 21]);
    let expected = ["1 records were dropped", "2 denied requests were counted but not recorded individually"];
    assert_eq!(notes(dir.path()), expected);
}

#[test]
fn a_failing_trail_keeps_16384_records_and_reports_the_outage_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, mut stepper, faults) = start(dir.path());
    faults.append.store(true, SeqCst);
    faults.open.store(true, SeqCst);

    let record = body(1);
    for _ in 0..16_384 / 8 + 1 {
        (0..8).for_each(|_| audit.record(record.clone()));
        stepper = stepper.step().unwrap();
    }
    assert!(matches!(poll(pin!(audit.record_flushed(record))), Poll::Ready(Err(_))));

    faults.append.store(false, SeqCst);
    faults.open.store(false, SeqCst);
    stepper.step().unwrap();
    assert_eq!((audit.status().state, audit.status().head.sequence), (State::Working, 16_384 + 3));
    let outage = "the audit trail was temporarily unwritable; 1 requests were refused";
    assert_eq!(notes(dir.path()), [outage, "8 records were dropped"]);
}

#[test]
fn a_probe_syncs_the_disk_without_a_record_and_reports_its_failure() {
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path());
    let (audit, _stepper) =
        Audit::start_stepped(Files::new(options.clone()), options, origin(), || {}).unwrap();
    audit.probe().unwrap();
    assert_eq!(
        (actions(dir.path()), audit.pending_write()),
        (vec!["audit_started".to_owned()], Duration::ZERO)
    );

    std::fs::remove_dir_all(dir.path()).unwrap();
    assert!(audit.probe().is_err());
}
