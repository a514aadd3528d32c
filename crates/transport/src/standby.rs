//! Sends heartbeats from a thread of their own while tenants' work delays the leader's runtime.
//!
//! Raft shares the node's runtime, because wakeups between threads cost a fifth of a write's CPU
//! time. A burst of expensive requests could therefore silence a healthy leader. These heartbeats
//! only keep the followers from campaigning: their answers are dropped, and confirm no read.
//! `pi_raft::election` decides whether to send them.

use std::io;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use pi_net::Security;
use pi_proto::raft::v1 as pb;
use pi_raft::codec::vote_to_proto;
use pi_raft::types::Vote;
use pi_raft::{Elections, Group, Threads};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::channel::Purpose;
use crate::local::LocalNode;
use crate::network::Network;
use crate::peer::Peer;

/// How many times a regular heartbeat queues on the node's runtime before it is sent.
const TURNS: usize = 4;

/// Stops the thread when it is dropped.
pub(crate) struct Running {
    _stop: oneshot::Sender<()>,
}

/// Starts the thread, unless the node is simulated. Call it on the node's runtime.
pub(crate) fn start(node: &LocalNode, security: Security) -> io::Result<Running> {
    let (_stop, stopped) = oneshot::channel();
    if node.threads == Threads::Inline {
        return Ok(Running { _stop });
    }

    let standby = Standby {
        watched: Handle::current(),
        raft: node.raft.clone(),
        elections: node.elections.clone(),
        // Connections of its own, because the node's runtime drives the shared ones.
        network: Network::new(node.identity.clone(), security, node.threads),
    };
    std::thread::Builder::new().name("pi-heartbeats".into()).spawn(
        move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(standby.run_until(stopped)),
            Err(error) => tracing::warn!(%error, "cannot start a thread for sending Raft heartbeats"),
        },
    )?;
    Ok(Running { _stop })
}

struct Standby {
    /// The node's runtime.
    watched: Handle,
    raft: Group,
    elections: Elections,
    network: Network,
}

impl Standby {
    async fn run_until(&self, stopped: oneshot::Receiver<()>) {
        tokio::select! {
            _ = stopped => {}
            () = self.run() => {}
        }
    }

    /// Sleeps unless this node has voted for itself.
    async fn run(&self) {
        let me = self.raft.metrics().borrow_watched().id;
        let is_mine = |vote: &Option<Vote>| vote.is_some_and(|vote| vote.leader_id.voted_for == me);

        let mut votes = self.raft.watch_vote_progress();
        while votes.wait_until(is_mine).await.is_ok() {
            sleep(self.elections.timing().heartbeat()).await;
            if self.elections.leads(&self.raft.metrics().borrow_watched()) {
                self.cover_delay().await;
            }
        }
    }

    /// Spawns a task that queues as often as a heartbeat does, and sends heartbeats until it ends.
    async fn cover_delay(&self) {
        let mut probe = self.watched.spawn(async {
            for _ in 0..TURNS {
                tokio::task::yield_now().await;
            }
        });

        let began = Instant::now();
        let pause = self.elections.timing().heartbeat() / 2;
        while timeout(pause, &mut probe).await.is_err() {
            if let Some(vote) = self.elections.standby_vote(began.elapsed()) {
                self.send(vote);
            }
            sleep(pause).await;
        }
    }

    fn send(&self, vote: Vote) {
        let now = self.raft.metrics().borrow_watched().clone();
        for (id, member) in now.membership_config.nodes().filter(|(id, _)| **id != now.id) {
            let peer = self.network.peer(*id, member, Purpose::Heartbeat);
            tokio::spawn(heartbeat(peer, vote_to_proto(&vote), self.elections.timing().delay_max()));
        }
    }
}

async fn heartbeat(peer: Peer, vote: pb::Vote, limit: Duration) {
    let request = pb::AppendRequest { peer: Some(peer.header()), vote: Some(vote), ..Default::default() };
    // The regular heartbeats notice a failure or a higher vote.
    _ = peer.call(limit, async |mut client| client.append(request).await).await;
}
