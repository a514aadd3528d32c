//! Limits per source address, for work that happens before a client is authenticated.
//!
//! They apply to connections, to requests that are incomplete or have no credential, and to the
//! gateway's own answers: the list of regions, health, reflection, and errors about bad requests.
//!
//! Nodes limit the requests that have a credential. The gateway does not block an address for bad
//! credentials, because that would also block other users behind the same proxy or machine.
//!
//! Memory is bounded: counters by the number of connections, and rates by [`KEPT_MAX`].

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use parking_lot::Mutex;
use pi_runtime::permits::{Permit, Permits};
use pi_runtime::rate::{Exceeded, RateLimit};
use pi_runtime::telemetry::LogThrottle;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::config::Limits;
use crate::fair_share::FairShares;
use crate::headers::Size;

/// Maximum number of addresses per rate limiter (about 3 MiB). Further ones share a few buckets.
const KEPT_MAX: usize = 65_536;
/// Maximum number of concurrent health and reflection streams per address.
const LOCAL_STREAMS_MAX: usize = 64;
/// How many refused connections get a handshake and an error that names the limit: concurrently,
/// and each second. The others are closed, because a handshake is the work that the limits bound.
const EXPLAINED_MAX: u32 = 128;

/// This and the next three are keys in `[limits]`. Errors and metrics name a limit by its key.
const IN_TOTAL: &str = "connections_max";
const CONCURRENT: &str = "connections_per_address_max";
const PER_SECOND: &str = "connections_per_address_per_s";
const PUBLIC: &str = "public_per_address_per_s";

/// Counts refusals by the name of the limit.
pub(crate) type Refusals = Family<[(&'static str, &'static str); 1], Counter>;

/// The unit of limiting: an IPv4 address, or an IPv6 /64, the smallest network that a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum SourceAddress {
    V4(Ipv4Addr),
    /// The first four groups.
    V6([u16; 4]),
}

impl SourceAddress {
    pub(crate) fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::V4(address),
            IpAddr::V6(address) => {
                let [a, b, c, d, ..] = address.segments();
                Self::V6([a, b, c, d])
            }
        }
    }
}

impl fmt::Display for SourceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::V4(address) => write!(f, "address {address}"),
            Self::V6([a, b, c, d]) => write!(f, "network {}/64", Ipv6Addr::new(*a, *b, *c, *d, 0, 0, 0, 0)),
        }
    }
}

/// A connection's permits under the total limit and under its source's limit.
pub(crate) type ConnectionPermits = (Permit<()>, Permit<SourceAddress>);

/// The limits that apply before a client is identified.
pub(crate) struct Sources {
    all_connections: Permits<()>,
    connections: Permits<SourceAddress>,
    new_connections: RateLimit<SourceAddress>,
    connections_log: Mutex<LogThrottle>,
    /// Answers that need no credential.
    public: RateLimit<SourceAddress>,
    local_streams: Permits<SourceAddress>,
    local_streams_log: Mutex<LogThrottle>,
    /// Requests whose message has not arrived whole.
    pub(crate) incomplete: FairShares<(SourceAddress, Size)>,
    /// The refused connections that are being sent an error. `explanations` limits their rate.
    explaining: Permits<()>,
    explanations: RateLimit<()>,
    pub(crate) refusals: Refusals,
}

/// The limit that a new connection exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooMany {
    /// Its key in `[limits]`.
    pub(crate) setting: &'static str,
    pub(crate) limit: usize,
}

impl Sources {
    pub(crate) fn new(limits: &Limits) -> Self {
        let rate = |per_s, burst| RateLimit::new(per_s, burst, KEPT_MAX);
        let refusals = Refusals::default();
        for setting in [IN_TOTAL, CONCURRENT, PER_SECOND, PUBLIC] {
            // A counter that starts at 0 lets Prometheus see the first refusal.
            refusals.get_or_create(&[("limit", setting)]).inc_by(0);
        }

        // Behind a proxy without the PROXY header, one address stands for all clients. An operator
        // then sets `connections_per_address_max` to 0, which means no limit. That also turns off
        // the limits of streams and of incomplete requests.
        let streams_max = if limits.connections_per_address_max == 0 { 0 } else { LOCAL_STREAMS_MAX };

        Self {
            all_connections: Permits::new(limits.connections_max),
            connections: Permits::new(limits.connections_per_address_max),
            new_connections: rate(limits.connections_per_address_per_s, limits.connections_per_address_burst),
            connections_log: Mutex::default(),
            public: rate(limits.public_per_address_per_s, limits.public_per_address_burst),
            local_streams: Permits::new(streams_max),
            local_streams_log: Mutex::default(),
            incomplete: FairShares::unless_zero(limits.connections_per_address_max),
            explaining: Permits::new(EXPLAINED_MAX as usize),
            // The rate, the burst, and the number of buckets: one, which all addresses share.
            explanations: RateLimit::new(EXPLAINED_MAX, EXPLAINED_MAX, 1),
            refusals,
        }
    }

    /// Admits a connection that was just accepted, before its handshake costs anything.
    pub(crate) fn connection(&self, source: SourceAddress) -> Result<ConnectionPermits, TooMany> {
        self.assign(self.unassigned_connection()?, source)
    }

    /// Admits a connection under the total limit only, because its source is not known yet.
    pub(crate) fn unassigned_connection(&self) -> Result<Permit<()>, TooMany> {
        self.all_connections.take(()).ok_or_else(|| self.too_many(IN_TOTAL, self.all_connections.max()))
    }

    /// Admits a connection under its source's limits, too.
    pub(crate) fn assign(
        &self,
        of_all: Permit<()>,
        source: SourceAddress,
    ) -> Result<ConnectionPermits, TooMany> {
        let of_source =
            self.connections.take(source).ok_or_else(|| self.too_many(CONCURRENT, self.connections.max()))?;
        self.new_connections.take(&source).map_err(|it| self.too_many(PER_SECOND, it.per_s as usize))?;
        Ok((of_all, of_source))
    }

    /// Logs a refused connection, at most once a second. `others` counts the skipped lines.
    pub(crate) fn log_refusal(&self, remote: SocketAddr, TooMany { setting, limit }: TooMany) {
        if let Some(others) = self.connections_log.lock().allow() {
            tracing::warn!(%remote, setting, limit, others, "refused a connection: limit reached");
        }
    }

    /// Admits a refused connection for long enough to report the limit.
    pub(crate) fn explanation(&self) -> Option<Permit<()>> {
        let permit = self.explaining.take(())?;
        self.explanations.take(&()).is_ok().then_some(permit)
    }

    /// Admits an answer that needs no credential.
    pub(crate) fn public_answer(&self, source: SourceAddress) -> Result<(), Exceeded> {
        self.public.take(&source).inspect_err(|_| self.count_refusal(PUBLIC))
    }

    /// Admits a health or reflection call. The error is the limit. A refusal is logged, because a
    /// client's library hides the error of its health check.
    pub(crate) fn local_stream(&self, source: SourceAddress) -> Result<Permit<SourceAddress>, usize> {
        let limit = self.local_streams.max();
        let permit = self.local_streams.take(source);
        if permit.is_none()
            && let Some(others) = self.local_streams_log.lock().allow()
        {
            tracing::warn!(
                %source,
                limit,
                others,
                "refused a gRPC health or reflection call: too many open streams. Behind a proxy, set \
                 limits.{CONCURRENT} to 0, or list the proxy in proxy_protocol_from"
            );
        }
        permit.ok_or(limit)
    }

    fn too_many(&self, setting: &'static str, limit: usize) -> TooMany {
        self.count_refusal(setting);
        TooMany { setting, limit }
    }

    fn count_refusal(&self, setting: &'static str) {
        self.refusals.get_or_create(&[("limit", setting)]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> SourceAddress {
        SourceAddress::of(text.parse().unwrap())
    }

    #[test]
    fn an_ipv4_address_is_one_source_and_so_is_an_ipv6_network_of_64_bits() {
        assert_ne!(source("192.0.2.1"), source("192.0.2.2"));
        assert_eq!(
            source("192.0.2.1"),
            source("::ffff:192.0.2.1"),
            "mapped into IPv6, as some listeners report it"
        );
        assert_eq!(source("2001:db8:1:2::1"), source("2001:db8:1:2:ffff::9"));
        assert_ne!(source("2001:db8:1:2::1"), source("2001:db8:1:3::1"));
        assert_eq!(source("2001:db8:1:2::1").to_string(), "network 2001:db8:1:2::/64");
        assert_eq!(source("::ffff:192.0.2.1").to_string(), "address 192.0.2.1");
    }

    #[test]
    fn connection_count_and_rate_are_limited_per_source() {
        let limits = Limits {
            connections_per_address_max: 2,
            connections_per_address_per_s: 1,
            connections_per_address_burst: 3,
            ..Limits::default()
        };
        let sources = Sources::new(&limits);
        let (one, other) = (source("192.0.2.1"), source("192.0.2.2"));
        let first = sources.connection(one).unwrap();
        let second = sources.connection(one).unwrap();
        assert_eq!(sources.connection(one).err(), Some(TooMany { setting: CONCURRENT, limit: 2 }));
        sources.connection(other).unwrap();
        drop(first);
        drop(sources.connection(one).unwrap());
        assert_eq!(
            sources.connection(one).err(),
            Some(TooMany { setting: PER_SECOND, limit: 1 }),
            "a fourth within the second"
        );
        let counted = |setting| sources.refusals.get_or_create(&[("limit", setting)]).get();
        assert_eq!([IN_TOTAL, CONCURRENT, PER_SECOND].map(counted), [0, 1, 1]);
        drop(second);
    }

    #[test]
    fn the_defaults_admit_a_burst_of_two_thousand_pulls_from_one_address() {
        let (sources, one) = (Sources::new(&Limits::default()), source("192.0.2.1"));
        let _open: Vec<_> = (0..2_000).map(|_| sources.connection(one).unwrap()).collect();
        // Each pull may ask for the cluster's name, and probe the gateway while it waits.
        (0..3 * 2_000).for_each(|_| sources.public_answer(one).unwrap());
    }

    #[test]
    fn an_address_reaches_each_default_limit() {
        let (sources, one) = (Sources::new(&Limits::default()), source("192.0.2.1"));
        let open: Vec<_> = (0..4_096).map(|_| sources.connection(one).unwrap()).collect();
        assert_eq!(sources.connection(one).err(), Some(TooMany { setting: CONCURRENT, limit: 4_096 }));
        drop(open);

        // The buckets refill during the test, so a refusal can come later than the burst's end.
        let refusal = (0..1_000_000).find_map(|_| sources.connection(one).err());
        assert_eq!(refusal, Some(TooMany { setting: PER_SECOND, limit: 500 }));
        let answers = (0..1_000_000).position(|_| sources.public_answer(one).is_err());
        assert!(answers >= Some(8_192), "{answers:?}");
    }

    #[test]
    fn zero_is_no_limit() {
        let limits = Limits {
            connections_max: 10_000,
            connections_per_address_max: 0,
            connections_per_address_per_s: 0,
            public_per_address_per_s: 0,
            ..Limits::default()
        };
        let (sources, one) = (Sources::new(&limits), source("192.0.2.1"));
        let permits: Vec<_> = (0..10_000).map(|_| sources.connection(one).unwrap()).collect();
        (0..10_000).for_each(|_| sources.public.take(&one).unwrap());
        assert_eq!(sources.connection(one).err(), Some(TooMany { setting: IN_TOTAL, limit: 10_000 }));
        drop(permits);
    }
}
