//! The pool of connections to peers: one per peer and purpose, opened on first use.
//!
//! Separate connections keep heartbeats from waiting behind large appends or snapshots. A failed
//! connection is dropped, because reusing it would leave a restarted follower a candidate forever.
//! HTTP/2 keepalive detects an unresponsive peer within three seconds.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;
use pi_net::{Expected, Security, ServerAuth};
use pi_proto::raft::v1::raft_client::RaftClient;
use pi_raft::election::PendingVotes;
use pi_raft::types::NodeId;
use pi_types::limits::PEER_MESSAGE_BYTES_MAX;
use tonic::transport::{Channel, Endpoint};

use crate::error::Error;
use crate::identity::Identity;
use crate::recorded::Recorded;
use crate::reverted::Reverted;

pub(crate) type Client = RaftClient<Channel>;

/// The timeout for connecting, including the handshake. A slower DNS lookup continues, and serves
/// the retry. Calls also have their own deadlines.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed if a ping stays unanswered this long.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive timeouts that close a connection. One may be a slow disk, but several suggest
/// dropped packets.
const CONSECUTIVE_TIMEOUTS_MAX: u32 = 5;
/// Maximum distinct causes that are logged for a connection until it works again.
const CAUSES_LOGGED_MAX: usize = 4;

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// Appends, votes and operational requests.
    Append,
    /// Heartbeats, leader transfer and brief statuses: small messages that decide who leads.
    Heartbeat,
    Snapshot,
    /// Large probes of the link to a peer. If it loses large packets, only these get stuck.
    Link,
    /// Checks whether a peer is at an unconfirmed address. Ignores [`Channels::redirect`].
    Probe,
    /// Searches of the audit trail. Their timeouts and large answers must not disturb Raft.
    AuditSearch,
}

/// The open connections of this node, and what all requests to its peers must know. openraft
/// creates and drops its clients of peers at any time, and this is the only state that they share.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) identity: Identity,
    /// The id of each member's data directory. A request names it, so a replaced disk refuses it.
    pub(crate) recorded: Recorded,
    /// The followers that have lost acknowledged entries, and therefore get no further ones.
    pub(crate) reverted: Reverted,
    /// The unanswered requests for votes, which a later pre-vote must not overtake.
    pub(crate) votes: PendingVotes,
    security: Security,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    open: HashMap<(NodeId, Purpose), Open>,
    /// The number of connections created so far, from which each [`Lease`] gets its number.
    opened: u64,
    /// The new addresses of peers that have moved. They override the address that a caller passes.
    moved: HashMap<NodeId, String>,
    /// The failing connections and their logged causes, so that retries do not repeat a log line.
    failing: HashMap<(NodeId, Purpose), BTreeSet<String>>,
}

#[derive(Debug)]
struct Open {
    lease: Lease,
    address: String,
    consecutive_timeouts: u32,
}

/// A handle to a pooled connection. Its number keeps a late failure from closing a newer one.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    channel: Channel,
    key: (NodeId, Purpose),
    number: u64,
}

impl Lease {
    pub(crate) fn client(&self) -> Client {
        RaftClient::new(self.channel.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }
}

impl Channels {
    pub(crate) fn new(identity: Identity, security: Security) -> Self {
        Self {
            identity,
            recorded: Recorded::default(),
            reverted: Reverted::default(),
            votes: PendingVotes::default(),
            security,
            state: Mutex::default(),
        }
    }

    /// Creates a lazy connection. The handshake fails unless the server has `peer`'s certificate,
    /// so a wrong address cannot reach another node or region.
    fn connect(&self, peer: NodeId, address: &str) -> Result<Channel, Error> {
        let expected = Expected::node(&self.identity.cluster, &self.identity.region, peer);
        let connector = self.security.connector(ServerAuth::Peer(expected))?;
        let scheme = if connector.is_tls() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|source| Error::Address { address: address.to_owned(), source })?;
        Ok(endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector))
    }

    pub(crate) fn uses_tls(&self) -> bool {
        matches!(self.security, Security::Tls(_))
    }

    /// Makes further connections to `peer` at `address`.
    pub(crate) fn redirect(&self, peer: NodeId, address: &str) {
        self.state.lock().moved.insert(peer, address.to_owned());
    }

    /// Returns the pooled connection, or a new one if none is open or the address has changed.
    pub(crate) fn lease(&self, peer: NodeId, purpose: Purpose, address: &str) -> Result<Lease, Error> {
        let key = (peer, purpose);
        let state = &mut *self.state.lock();
        let moved = if purpose == Purpose::Probe { None } else { state.moved.get(&peer) };
        let address = moved.map_or(address, String::as_str);
        if let Some(open) = state.open.get(&key).filter(|open| open.address == address) {
            return Ok(open.lease.clone());
        }
        state.opened += 1;
        let lease = Lease { channel: self.connect(peer, address)?, key, number: state.opened };
        let open = Open { lease: lease.clone(), address: address.to_owned(), consecutive_timeouts: 0 };
        state.open.insert(key, open);
        Ok(lease)
    }

    /// Records that the peer answered.
    pub(crate) fn succeeded(&self, lease: &Lease) {
        let mut state = self.state.lock();
        let Some(open) = state.connection(lease) else { return };
        open.consecutive_timeouts = 0;
        if !state.failing.is_empty() && state.failing.remove(&lease.key).is_some() {
            let (peer, purpose) = lease.key;
            tracing::info!(peer, ?purpose, "peer is reachable again");
        }
    }

    /// Closes a connection that broke or could not be established.
    pub(crate) fn failed(&self, lease: &Lease, cause: &str) {
        self.state.lock().close(lease, cause);
    }

    pub(crate) fn timed_out(&self, lease: &Lease) {
        let mut state = self.state.lock();
        let Some(open) = state.connection(lease) else { return };
        open.consecutive_timeouts += 1;
        if open.consecutive_timeouts >= CONSECUTIVE_TIMEOUTS_MAX {
            state.close(lease, "the request timed out");
        }
    }
}

impl State {
    /// `None` if the lease's connection was closed or replaced.
    fn connection(&mut self, lease: &Lease) -> Option<&mut Open> {
        self.open.get_mut(&lease.key).filter(|open| open.lease.number == lease.number)
    }

    fn close(&mut self, lease: &Lease, cause: &str) {
        let Some(address) = self.connection(lease).map(|open| open.address.clone()) else { return };
        self.open.remove(&lease.key);
        let logged = self.failing.entry(lease.key).or_default();
        if logged.len() < CAUSES_LOGGED_MAX && logged.insert(cause.to_owned()) {
            let (peer, purpose) = lease.key;
            tracing::warn!(peer, ?purpose, address, cause, "peer is unreachable; retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use pi_raft::{JoinedGroup, StoreId};

    use super::*;

    fn channels() -> Channels {
        let identity = Identity {
            cluster: "c".parse().unwrap(),
            region: "r".parse().unwrap(),
            node_id: 7,
            store: StoreId::UNKNOWN,
            group: JoinedGroup::default(),
        };
        Channels::new(identity, Security::Plaintext)
    }

    #[tokio::test]
    async fn a_connection_is_shared_until_it_fails_and_each_purpose_has_its_own() {
        let channels = channels();
        let lease = |purpose| channels.lease(1, purpose, "127.0.0.1:1").unwrap();
        let first = lease(Purpose::Append);
        assert_eq!(lease(Purpose::Append).number, first.number);
        assert_ne!(lease(Purpose::Heartbeat).number, first.number);
        assert_ne!(lease(Purpose::Snapshot).number, lease(Purpose::Heartbeat).number);

        channels.failed(&first, "gone");
        let second = lease(Purpose::Append);
        assert_ne!(second.number, first.number);
        channels.failed(&first, "gone");
        assert_eq!(
            lease(Purpose::Append).number,
            second.number,
            "a late report drops only its own connection"
        );
    }

    #[tokio::test]
    async fn a_peer_counts_as_failing_until_its_next_answer() {
        let channels = channels();
        let lease = || channels.lease(1, Purpose::Append, "127.0.0.1:1").unwrap();
        let failing = || channels.state.lock().failing.len();
        for _ in 0..3 {
            channels.failed(&lease(), "refused");
            assert_eq!(failing(), 1);
        }
        for number in 0..100 {
            channels.failed(&lease(), &format!("cause {number}"));
        }
        let logged = channels.state.lock().failing.values().next().unwrap().len();
        assert_eq!(logged, CAUSES_LOGGED_MAX, "the number of logged causes is limited");
        channels.timed_out(&lease());
        assert_eq!(failing(), 1, "a timeout is not a success");
        channels.succeeded(&lease());
        assert_eq!(failing(), 0);
    }

    #[tokio::test]
    async fn only_consecutive_timeouts_drop_a_connection() {
        let channels = channels();
        let lease = || channels.lease(1, Purpose::Heartbeat, "127.0.0.1:1").unwrap();
        let first = lease();
        for _ in 0..CONSECUTIVE_TIMEOUTS_MAX - 1 {
            channels.timed_out(&first);
        }
        channels.succeeded(&first);
        channels.timed_out(&first);
        assert_eq!(lease().number, first.number);
        for _ in 1..CONSECUTIVE_TIMEOUTS_MAX {
            channels.timed_out(&first);
        }
        assert_ne!(lease().number, first.number);
    }

    #[tokio::test]
    async fn a_new_address_reconnects_and_an_invalid_one_fails() {
        let channels = channels();
        let first = channels.lease(1, Purpose::Append, "127.0.0.1:1").unwrap();
        assert_ne!(channels.lease(1, Purpose::Append, "127.0.0.1:2").unwrap().number, first.number);
        let error = channels.lease(2, Purpose::Append, "not an address").unwrap_err();
        assert!(error.to_string().contains("raft_address"), "{error}");
    }
}
