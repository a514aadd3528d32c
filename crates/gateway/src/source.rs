//! Limits per source address, for work that happens before a client is authenticated.
//!
//! They apply to connections, to requests without a credential, and to the gateway's own answers:
//! the list of regions, health, reflection, and errors about invalid requests.
//!
//! Nodes limit the requests that have a credential. The gateway does not block an address for bad
//! credentials, because that would also block other users behind the same proxy or machine.
//!
//! Memory is bounded: counters by the number of connections, and rates by [`KEPT_MAX`].

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use pi_runtime::permits::{Permit, Permits};
use pi_runtime::rate::RateLimit;

use crate::config::Limits;

/// Maximum number of addresses per rate limiter (about 3 MiB). Further ones share a few buckets.
const KEPT_MAX: usize = 65_536;
/// Maximum number of concurrent health and reflection streams per address.
const LOCAL_STREAMS_MAX: usize = 64;

/// The unit of limiting: an IPv4 address, or an IPv6 /64, the smallest network that a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Source {
    V4(Ipv4Addr),
    /// The first four groups.
    V6([u16; 4]),
    /// All clients with an unknown address count as one source.
    Unknown,
}

impl Source {
    pub(crate) fn of(address: Option<IpAddr>) -> Self {
        match address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => Self::V4(address),
            Some(IpAddr::V6(address)) => {
                let [a, b, c, d, ..] = address.segments();
                Self::V6([a, b, c, d])
            }
            None => Self::Unknown,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::V4(address) => write!(f, "address {address}"),
            Self::V6([a, b, c, d]) => write!(f, "network {}/64", Ipv6Addr::new(*a, *b, *c, *d, 0, 0, 0, 0)),
            Self::Unknown => f.write_str("an unknown address"),
        }
    }
}

/// A connection's permits under the total limit and under its source's limit.
pub(crate) type Admission = (Permit<()>, Permit<Source>);

/// The limits that apply before a client is identified.
pub(crate) struct Sources {
    all_connections: Permits<()>,
    connections: Permits<Source>,
    new_connections: RateLimit<Source>,
    /// Answers that need no credential.
    pub(crate) public: RateLimit<Source>,
    pub(crate) local_streams: Permits<Source>,
}

/// Why a new connection is closed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooMany {
    #[error("there are {0} connections, the limit (limits.connections_max)")]
    InTotal(usize),
    #[error("it has {0} connections, its limit (limits.connections_per_address_max)")]
    Concurrent(usize),
    #[error("it makes more than {0} connections a second, its limit (limits.connections_per_address_per_s)")]
    PerSecond(u32),
}

impl Sources {
    pub(crate) fn new(limits: &Limits) -> Self {
        let rate = |per_s, burst| RateLimit::new(per_s, burst, KEPT_MAX);
        Self {
            all_connections: Permits::new(limits.connections_max),
            connections: Permits::new(limits.connections_per_address_max),
            new_connections: rate(limits.connections_per_address_per_s, limits.connections_per_address_burst),
            public: rate(limits.public_per_address_per_s, limits.public_per_address_burst),
            local_streams: Permits::new(LOCAL_STREAMS_MAX),
        }
    }

    /// Admits a connection that was just accepted, before its handshake costs anything.
    pub(crate) fn connection(&self, source: Source) -> Result<Admission, TooMany> {
        let of_all = self.all_connections.take(()).ok_or(TooMany::InTotal(self.all_connections.max()))?;
        let of_source = self.connections.take(source).ok_or(TooMany::Concurrent(self.connections.max()))?;
        self.new_connections.take(&source).map_err(|exceeded| TooMany::PerSecond(exceeded.per_s))?;
        Ok((of_all, of_source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Source {
        Source::of(Some(text.parse().unwrap()))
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
        assert_eq!(sources.connection(one).err(), Some(TooMany::Concurrent(2)));
        sources.connection(other).unwrap();
        drop(first);
        drop(sources.connection(one).unwrap());
        assert_eq!(sources.connection(one).err(), Some(TooMany::PerSecond(1)), "a fourth within the second");
        drop(second);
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
        let sources = Sources::new(&limits);
        let places: Vec<_> = (0..10_000).map(|_| sources.connection(Source::Unknown).unwrap()).collect();
        (0..10_000).for_each(|_| sources.public.take(&Source::Unknown).unwrap());
        assert_eq!(sources.connection(Source::Unknown).err(), Some(TooMany::InTotal(10_000)));
        drop(places);
    }
}
