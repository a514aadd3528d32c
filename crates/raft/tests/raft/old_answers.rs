//! Tests that a follower's delayed response cannot confirm a read that began after it was sent.
//!
//! Before a read, a majority must confirm that the leader still leads (ReadIndex). If openraft
//! mistook an old response for that confirmation, a replaced leader could return stale data. The
//! test runs one real node, and plays both followers.

use std::collections::BTreeSet;
use std::future::{Future, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{TestStore, create, inline, members, soon};
use futures::stream::{self, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::SnapshotOf;
use pi_raft::types::{LogId, Member, NodeId, TypeConfig, Vote};
use pi_raft::{ReadError, Replica, SnapshotSource};
use tokio::sync::{Mutex, mpsc};

/// Large enough that no queue fills up.
const QUEUE: usize = 1_024;

type Answers<'a> = BoxStream<'a, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Fake followers. They grant every vote and ignore heartbeats. They answer appends either
/// immediately or when the test sends an answer.
#[derive(Clone)]
struct Followers {
    auto_answer: Arc<AtomicBool>,
    /// Reports each request's target, number of entries and last position.
    observed: mpsc::Sender<(NodeId, usize, Option<LogId>)>,
    /// The answers that the test sends for nodes 2 and 3.
    answers: [Arc<Mutex<mpsc::Receiver<Option<LogId>>>>; 2],
}

struct Link {
    to: NodeId,
    is_heartbeat: bool,
    followers: Followers,
}

impl RaftNetworkFactory<TypeConfig> for Followers {
    type Network = Link;

    async fn new_client(&mut self, to: NodeId, _: &Member) -> Link {
        Link { to, is_heartbeat: false, followers: self.clone() }
    }

    async fn new_heartbeat_client(&mut self, to: NodeId, _: &Member) -> Link {
        Link { to, is_heartbeat: true, followers: self.clone() }
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        std::future::pending().await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<Answers<'s>, RPCError<TypeConfig>>>
    where
        S: stream::Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_heartbeat {
            return Box::pin(std::future::pending());
        }
        let (to, followers) = (self.to, &self.followers);
        let immediate = requests.filter_map(move |request| {
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            _ = followers.observed.try_send((to, request.entries.len(), last));
            ready(followers.auto_answer.load(Ordering::SeqCst).then_some(last))
        });
        let later = stream::unfold(Arc::clone(&followers.answers[to as usize % 2]), |answers| async move {
            let answer = answers.lock().await.recv().await?;
            Some((answer, answers))
        });
        // The stream of answers must end when the requests do, because openraft's first stream has
        // only one request. `later` stays open, so a `None` after `immediate` marks the end.
        let immediate = immediate.map(Some).chain(stream::once(ready(None)));
        let answers = stream::select(immediate, later.map(Some)).take_while(|answer| ready(answer.is_some()));
        let answers: Answers<'s> = Box::pin(answers.filter_map(ready).map(|matching| Ok(Ok(matching))));
        Box::pin(ready(Ok(answers)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: SnapshotOf<TypeConfig, SnapshotSource>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(StreamingError::Unreachable(Unreachable::from_string("there are no snapshots here")))
    }
}

/// Both followers have acknowledged a write, but the leader is paused and has not seen the
/// responses. The followers may have elected another leader since. A read begins. The leader
/// commits on node 2's response and sends the commit index to node 3. Node 3's old response names
/// the same position as that new request, but does not answer it.
#[tokio::test(start_paused = true)]
async fn an_older_response_confirms_no_read() {
    let (observed, mut requests) = mpsc::channel(QUEUE);
    let (answers, answered): (Vec<_>, Vec<_>) = (0..2).map(|_| mpsc::channel(QUEUE)).unzip();
    let answered: Vec<_> = answered.into_iter().map(|answers| Arc::new(Mutex::new(answers))).collect();
    let auto_answer = Arc::new(AtomicBool::new(true));
    let followers = Followers {
        auto_answer: Arc::clone(&auto_answer),
        observed,
        answers: answered.try_into().expect("two followers"),
    };
    let (cluster, region) = ("test".parse().unwrap(), "here".parse().unwrap());
    let store = Arc::new(TestStore::default());
    let node = Replica::start(cluster, region, 1, store, followers, inline()).await.unwrap();
    node.bootstrap(members()).await.unwrap();
    while node.propose(create("acme", "first"), soon()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // Withhold the answers to a second write, and wait until both followers have its entry.
    auto_answer.store(false, Ordering::SeqCst);
    let writer = node.clone();
    let write = tokio::spawn(async move { writer.propose(create("acme", "second"), soon()).await });
    let written = node.status().unwrap().last_log_index + 1;
    let mut position = None;
    let mut waiting = BTreeSet::from([2, 3]);
    while !waiting.is_empty() {
        let (to, entries, last) = requests.recv().await.unwrap();
        if entries > 0 && last.is_some_and(|last| last.index >= written) {
            (position, _) = (last, waiting.remove(&to));
        }
    }

    // Start a read, and wait until the leader has begun to confirm its leadership.
    let (reader, rounds) = (node.clone(), node.read_rounds());
    let read = tokio::spawn(async move { reader.read(soon()).await.map(drop) });
    while node.read_rounds() == rounds {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // Node 2's answer commits the write. Node 3 gets the commit index in a request without entries.
    answers[0].try_send(position).unwrap();
    write.await.unwrap().unwrap();
    while requests.recv().await.unwrap() != (3, 0, position) {}
    assert!(!read.is_finished(), "no follower has confirmed the read");
    // Node 3's answer to the write arrives only now, and must not count for that request.
    answers[1].try_send(position).unwrap();
    assert_eq!(read.await.unwrap(), Err(ReadError::NotLeader { leader: None }));
    node.shutdown().await;
}
