//! Tests append streams at their limits and on failing links, and damaged snapshot streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use openraft::RaftNetworkFactory;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint};
use pi_proto::raft::v1 as pb;
use pi_proto::{reason, status};
use pi_raft::SnapshotSource;
use pi_raft::store::{StateView, Store as _};
use pi_raft::types::{
    EncodedCommand, Entry, EntryPayload, LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use pi_storage::memory::MemoryStore;
use pi_test_support::proxy::{Proxy, State};
use pi_test_support::{ignore_pauses, until};
use pi_transport::frames::Encoder;
use tonic::Code;

use crate::support::Node;
use crate::support::calls::{assert_unchanged, member, network, option, peer, raft, short_option};

/// With `bytes` = 0 the entries are blank. Only those can be committed, as others do not decode.
fn append(indexes: std::ops::Range<u64>, bytes: usize) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: indexes.start.checked_sub(1).map(|index| LogId::new(1.into(), index)),
        entries: indexes
            .map(|index| Entry {
                log_id: LogId::new(1.into(), index),
                payload: match bytes {
                    0 => EntryPayload::Blank,
                    _ => EntryPayload::Normal(EncodedCommand::new(vec![7; bytes].into())),
                },
            })
            .collect(),
        leader_commit: None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_larger_than_a_message_arrives_in_pieces() {
    let node = Node::alone(2).await;
    let mut client = network(1).new_client(2, &member(&node.address)).await;
    // 24 MiB, then 1 MiB.
    let requests = futures::stream::iter([append(0..24, 1 << 20), append(24..25, 1 << 20)]);
    let results: Vec<_> = client.stream_append(requests, option()).await.unwrap().collect().await;
    assert!(results.len() > 2, "several pieces: {results:?}");
    let mut acknowledged = None;
    for result in results {
        let matching = result.unwrap().unwrap();
        assert!(matching > acknowledged);
        acknowledged = matching;
    }
    assert_eq!(acknowledged, Some(LogId::new(1.into(), 24)));
    assert_eq!(node.replica.status().unwrap().last_log_index, 24);

    // A single append sends only the first piece and reports a partial success.
    let answer = client.append_entries(append(25..49, 1 << 20), option()).await.unwrap();
    let partial = answer.unwrap().unwrap();
    assert!(partial.index > 24 && partial.index < 48);
    node.stop().await;
}

#[tokio::test]
async fn requests_are_sent_without_waiting_for_answers() {
    ignore_pauses();
    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    let mut client = network(1).new_client(2, &member(&proxy.address.to_string())).await;
    let taken = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&taken);
    let requests = futures::stream::iter(0..100).map(move |index| {
        counter.fetch_add(1, Ordering::Relaxed);
        append(index..index + 1, 10)
    });
    let mut results = client.stream_append(requests, short_option()).await.unwrap();
    // The stream is open, but gets no answers. Only the first request has travelled with the call.
    link.set(State::Stalled);
    let first = results.next().await.unwrap();
    let answered = usize::from(first.is_ok());
    let error = if first.is_ok() { results.next().await.unwrap() } else { first }.unwrap_err();
    assert!(matches!(error, openraft::errors::RPCError::Timeout(_)), "{error}");
    let taken = taken.load(Ordering::Relaxed) - answered;
    assert!((16..=17).contains(&taken), "as many as the window holds, and one waiting: {taken}");
    assert!(results.next().await.is_none(), "a stream ends with its error");
    node.stop().await;
}

/// A commit-only request.
fn commit(index: u64) -> AppendEntriesRequest<TypeConfig> {
    let at = Some(LogId::new(1.into(), index));
    AppendEntriesRequest { prev_log_id: at, leader_commit: at, ..append(0..0, 0) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_index_is_sent_with_entries_or_after_a_delay() {
    let node = Node::alone(2).await;
    let mut client = network(1).new_client(2, &member(&node.address)).await;
    let (sender, requests) = tokio::sync::mpsc::channel(4);
    sender.send(append(0..1, 0)).await.unwrap();
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut results = client.stream_append(requests, option()).await.unwrap();
    let log_id = |index| Some(LogId::new(1.into(), index));
    assert_eq!(results.next().await.unwrap().unwrap().unwrap(), log_id(0));
    // Both requests are queued before the stream is polled again.
    sender.send(commit(0)).await.unwrap();
    sender.send(append(1..2, 0)).await.unwrap();
    assert_eq!(results.next().await.unwrap().unwrap().unwrap(), log_id(1), "the commit was not sent");
    sender.send(commit(1)).await.unwrap();
    assert_eq!(results.next().await.unwrap().unwrap().unwrap(), log_id(1));
    let committed = || node.replica.raft().metrics().borrow_watched().local_committed;
    until("the commit", async || committed() == log_id(1)).await;
    // A held request is sent immediately when the input ends.
    sender.send(commit(1)).await.unwrap();
    drop(sender);
    assert_eq!(results.next().await.unwrap().unwrap().unwrap(), log_id(1));
    assert!(results.next().await.is_none());
    drop(results);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_tells_the_leader_where_the_followers_log_ends() {
    let node = Node::alone(2).await;
    let mut client = network(1).new_client(2, &member(&node.address)).await;
    let log_id = |index| LogId::new(1.into(), index);
    let conflict =
        |ids| Err(AppendError::Conflict { log_id: log_id(49), hint: Some(ConflictHint::new(ids)) });

    assert_eq!(client.append_entries(append(50..51, 0), option()).await.unwrap(), conflict(vec![]));
    client.append_entries(append(0..8, 0), option()).await.unwrap().unwrap();
    assert_eq!(client.append_entries(append(50..51, 0), option()).await.unwrap(), conflict(vec![log_id(7)]));
    node.stop().await;
}

#[tokio::test]
async fn a_stream_that_gets_no_answers_ends_and_the_next_works() {
    ignore_pauses();
    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    let mut client = network(1).new_client(2, &member(&proxy.address.to_string())).await;
    for state in [State::Stalled, State::Broken] {
        let (sender, requests) = tokio::sync::mpsc::channel(4);
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        sender.send(append(0..1, 10)).await.unwrap();
        let mut results = client.stream_append(requests, short_option()).await.unwrap();
        results.next().await.unwrap().unwrap().unwrap();
        link.set(state);
        sender.send(append(1..2, 10)).await.unwrap();
        let ended =
            tokio::time::timeout(Duration::from_secs(20), results.next()).await.expect("the stream ends");
        ended.unwrap().unwrap_err();
        drop(results);
        assert!(sender.is_closed(), "the input must be released immediately");
        link.set(State::Open);
        // A failed connection may take several calls to be replaced.
        let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
        loop {
            let answer = client.append_entries(append(0..1, 10), option()).await;
            if answer.is_ok() {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "{state:?}: {answer:?}");
        }
    }
    node.stop().await;
}

/// Single appends share one stream, so a late answer could be mistaken for the next one's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_appends_get_their_own_answers_after_a_timeout() {
    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    // A heartbeat client would take the conflict below for a follower's loss of data.
    let mut client = network(1).new_client(2, &member(&proxy.address.to_string())).await;
    let mut next = 0;
    for state in [State::Stalled, State::Broken] {
        for _ in 0..3 {
            let answer = client.append_entries(append(next..next + 1, 10), option()).await;
            assert_eq!(answer.unwrap(), Ok(Some(LogId::new(1.into(), next))));
            next += 1;
        }
        let ahead = client.append_entries(append(next + 5..next + 6, 10), option()).await;
        assert!(matches!(ahead, Ok(Err(AppendError::Conflict { .. }))), "{ahead:?}");
        link.set(state);
        client.append_entries(append(next..next + 1, 10), short_option()).await.unwrap_err();
        link.set(State::Open);
        let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
        while let Err(error) = client.append_entries(append(next..next + 1, 10), option()).await {
            assert!(tokio::time::Instant::now() < deadline, "{state:?}: {error}");
        }
        next += 1;
    }
    node.stop().await;
}

type Frames = Vec<pb::SnapshotFrame>;

/// A snapshot from node 1 with two pairs at index 10. Its digest is wrong.
fn snapshot_frames() -> Frames {
    use pb::snapshot_frame::{Begin, Frame};
    let voters = pb::VoterSet { node_ids: vec![1, 2] };
    let node = |id| pb::Node { id, raft_address: format!("127.0.0.1:{id}"), ..pb::Node::default() };
    let membership = pb::Membership { configs: vec![voters], nodes: vec![node(1), node(2)] };
    let log_id = |index| Some(pb::LogId { term: 1, index });
    let begin = Begin {
        peer: Some(peer(1, 2)),
        vote: Some(pb::Vote { term: 1, node_id: 1, committed: true }),
        meta: Some(pb::SnapshotMeta {
            format: 1,
            cluster: "test".into(),
            region: "here".into(),
            last_applied: log_id(10),
            membership: Some(pb::StoredMembership { log_id: log_id(1), membership: Some(membership) }),
            keys: 2,
            digest: Bytes::from_static(&[1; 16]),
            ..Default::default()
        }),
    };
    let mut encoder = Encoder::new(&begin);
    assert!(encoder.pair(b"a", b"1").unwrap().is_none());
    assert!(encoder.pair(b"b", b"2").unwrap().is_none());
    let (chunk, end) = encoder.end();
    let frames = [Frame::Begin(begin), chunk.unwrap(), end];
    frames.into_iter().map(|frame| pb::SnapshotFrame { frame: Some(frame) }).collect()
}

#[tokio::test]
async fn a_damaged_snapshot_stream_changes_nothing() {
    let node = Node::alone(2).await;
    let whole = snapshot_frames();
    let mut refused: Vec<Frames> = (0..whole.len()).map(|keep| whole[..keep].to_vec()).collect();
    // Complete, but with a wrong digest.
    refused.push(whole.clone());
    refused.push(vec![whole[0].clone(), whole[2].clone()]);
    refused.push(vec![whole[0].clone(), whole[1].clone(), whole[1].clone(), whole[2].clone()]);
    refused.push(vec![whole[0].clone(), whole[1].clone(), whole[2].clone(), whole[2].clone()]);
    let mut flipped = whole.clone();
    if let Some(pb::snapshot_frame::Frame::Chunk(chunk)) = &mut flipped[1].frame {
        let mut data = chunk.data.to_vec();
        data[9] ^= 1;
        chunk.data = data.into();
    }
    refused.push(flipped);
    let mut later = whole.clone();
    if let Some(pb::snapshot_frame::Frame::Begin(begin)) = &mut later[0].frame
        && let Some(meta) = &mut begin.meta
    {
        // A term beyond the leader's would fail an assertion in openraft.
        meta.last_applied = Some(pb::LogId { term: 9, index: 10 });
    }
    refused.push(later);
    for frames in refused {
        let status = raft(&node.address).install_snapshot(futures::stream::iter(frames)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_second_snapshot_is_refused_until_the_first_is_aborted() {
    let node = Node::alone(2).await;
    let whole = snapshot_frames();
    let stuck = futures::stream::iter(whole[..2].to_vec()).chain(futures::stream::pending());
    let mut client = raft(&node.address);
    let first = tokio::spawn(async move { client.install_snapshot(stuck).await });
    until("the first snapshot's chunk", async || node.handler.room_checked.load(Ordering::Relaxed)).await;
    let truncated = || futures::stream::iter(snapshot_frames().into_iter().take(2));
    let status = raft(&node.address).install_snapshot(truncated()).await.unwrap_err();
    assert_eq!(status::decode(&status).reason.as_deref(), Some(reason::OVERLOADED), "{status}");
    first.abort();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(12);
    loop {
        let status = raft(&node.address).install_snapshot(truncated()).await.unwrap_err();
        if status.code() == Code::InvalidArgument {
            break;
        }
        assert!(tokio::time::Instant::now() < deadline, "{status}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_unchanged(&node).await;
    node.stop().await;
}

/// A view that is too large to finish during a test, and counts the pairs that were read.
struct Endless {
    meta: SnapshotMeta,
    read: Arc<AtomicUsize>,
}

const ENDLESS: usize = 1_000_000;

impl StateView for Endless {
    fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    fn totals(&self) -> std::io::Result<(u64, [u8; 16])> {
        Ok((ENDLESS as u64, [1; 16]))
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> std::io::Result<()>) -> std::io::Result<()> {
        for number in 0..ENDLESS {
            self.read.store(number, Ordering::Relaxed);
            visit(&number.to_be_bytes(), &[0; 4_096])?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backpressure_and_cancellation_stop_the_snapshot_reader() {
    let node = Node::alone(2).await;
    let (proxy, link) = Proxy::to(node.address.parse().unwrap());
    let mut client = network(1).new_snapshot_client(2, &member(&proxy.address.to_string())).await;
    let meta = SnapshotMeta { last_log_id: Some(LogId::new(1.into(), 10)), ..SnapshotMeta::default() };
    let read = Arc::new(AtomicUsize::new(0));
    let view = Arc::new(Endless { meta: meta.clone(), read: Arc::clone(&read) });
    let alive = Arc::downgrade(&view);
    let snapshot = openraft::Snapshot { meta, snapshot: SnapshotSource::Sending(view) };
    let (cancel, cancelled) = tokio::sync::oneshot::channel::<()>();
    let cancelled = async move {
        let _ = cancelled.await;
        ReplicationClosed::new("cancelled by the test")
    };
    let option = RPCOption::new(Duration::from_secs(60));
    let sending = tokio::spawn(async move {
        client.full_snapshot(Vote::new_committed(1, 1), snapshot, cancelled, option).await
    });
    until("the first chunks", async || read.load(Ordering::Relaxed) > 1_000).await;
    link.set(State::Stalled);
    let mut before = 0;
    while before != read.load(Ordering::Relaxed) {
        before = read.load(Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert!(before < ENDLESS - 1, "backpressure must stop the reader");

    cancel.send(()).unwrap();
    let error = tokio::time::timeout(Duration::from_secs(20), sending).await.unwrap().unwrap().unwrap_err();
    assert!(matches!(error, StreamingError::Closed(_)), "{error}");
    until("the release of the view", async || alive.upgrade().is_none()).await;
    link.set(State::Broken);
    assert_unchanged(&node).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_view_fails_only_the_sender() {
    struct Broken(SnapshotMeta);
    impl StateView for Broken {
        fn meta(&self) -> &SnapshotMeta {
            &self.0
        }

        fn totals(&self) -> std::io::Result<(u64, [u8; 16])> {
            Ok((2, [1; 16]))
        }

        fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> std::io::Result<()>) -> std::io::Result<()> {
            visit(b"a", b"1")?;
            Err(std::io::Error::other("the disk is gone"))
        }
    }
    let node = Node::alone(2).await;
    let mut client = network(1).new_snapshot_client(2, &member(&node.address)).await;
    let meta = SnapshotMeta { last_log_id: Some(LogId::new(1.into(), 10)), ..SnapshotMeta::default() };
    let snapshot =
        openraft::Snapshot { meta: meta.clone(), snapshot: SnapshotSource::Sending(Arc::new(Broken(meta))) };
    let vote = Vote::new_committed(1, 1);
    let option = RPCOption::new(Duration::from_secs(60));
    let error = client.full_snapshot(vote, snapshot, std::future::pending(), option).await.unwrap_err();
    assert!(matches!(error, StreamingError::StorageError(_)), "{error}");
    assert_unchanged(&node).await;
    node.stop().await;
}

/// A view whose first pass takes longer than a receiver waits for a frame.
struct OnSlowDisk(Box<dyn StateView>);

impl StateView for OnSlowDisk {
    fn meta(&self) -> &SnapshotMeta {
        self.0.meta()
    }

    fn totals(&self) -> std::io::Result<(u64, [u8; 16])> {
        std::thread::sleep(Duration::from_secs(12));
        self.0.totals()
    }

    fn visit(&self, visit: &mut dyn FnMut(&[u8], &[u8]) -> std::io::Result<()>) -> std::io::Result<()> {
        self.0.visit(visit)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_arrives_although_a_slow_disk_delays_its_first_frame() {
    let (source, last) = (MemoryStore::new(), LogId::new(1.into(), 10));
    source.commit(&pi_state::Ops::new(), last, &StoredMembership::default()).unwrap();
    let view = Arc::new(OnSlowDisk(source.freeze().unwrap()));
    let snapshot = openraft::Snapshot { meta: view.meta().clone(), snapshot: SnapshotSource::Sending(view) };

    let node = Node::alone(2).await;
    let mut client = network(1).new_snapshot_client(2, &member(&node.address)).await;
    let option = RPCOption::new(Duration::from_secs(120));
    client.full_snapshot(Vote::new_committed(1, 1), snapshot, std::future::pending(), option).await.unwrap();

    assert_eq!(node.disk.applied().unwrap().0, Some(last));
    node.stop().await;
}
