//! The gateway's settings, with their defaults and validation.
//!
//! `pi_runtime::config` loads them, and `pi-gateway --dump-config` prints the effective values.

mod network;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use pi_net::config::{Files, Mode};
use pi_net::{monitor, trace};
use pi_runtime::config::{Problem, Problems, Settings};
use pi_runtime::telemetry::Log;
use pi_types::RegionName;
use serde::{Deserialize, Serialize};

pub use self::network::Network;

/// Prefix of environment variables: `PI_GATEWAY_LISTEN`, `PI_GATEWAY_LIMITS__CONNECTIONS_MAX`.
pub const ENV_PREFIX: &str = "PI_GATEWAY";

/// The whole configuration file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Address on which the gateway accepts client connections.
    pub listen: SocketAddr,
    /// The addresses or networks of your load balancers, such as "10.0.5.0/28". Their connections
    /// must begin with a PROXY header, version 1 or 2, whose address the audit trail and the limits
    /// then use. Every machine in these networks can claim any address. SIGHUP applies a change to
    /// new connections.
    #[serde(default)]
    pub proxy_protocol_from: Vec<Network>,
    /// Address (`IP:port`) that serves `/metrics`, `/livez` and `/readyz`; empty disables it. A
    /// non-loopback address requires `[monitor]`.
    #[serde(default = "monitor_listen")]
    pub monitor_listen: String,
    /// Number of worker threads. 1 selects the current-thread runtime, which is fastest on small
    /// machines.
    #[serde(default = "one")]
    pub worker_threads: usize,
    /// Whether gRPC reflection describes the public API to tools such as grpcurl.
    #[serde(default)]
    pub reflection: Reflection,
    /// Disables TLS to both users and nodes, for development on one machine. Allowed only on
    /// loopback, and not together with `tls`.
    #[serde(default)]
    pub insecure_plaintext: bool,
    /// This gateway's certificates. Required unless `insecure_plaintext` is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// The regions that this gateway serves. SIGHUP adds new ones. One that is deleted here is
    /// served until the next restart.
    pub regions: Vec<Region>,
    /// Limits on client connections and requests.
    #[serde(default)]
    pub limits: Limits,
    /// Connections to the nodes of the regions.
    #[serde(default)]
    pub nodes: Nodes,
    /// Traces of requests, for OpenTelemetry.
    #[serde(default)]
    pub traces: trace::Config,
    /// Logging.
    #[serde(default)]
    pub log: Log,
    /// Monitoring from other machines.
    #[serde(default)]
    pub monitor: monitor::Config,
}

/// PEM files, read at start and again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The cluster's CA certificates, used to verify nodes.
    pub ca: PathBuf,
    /// The certificate that this gateway presents to nodes, followed by any intermediate
    /// certificates. Its name, `URI:pi://<cluster>/gateway/<name>`, also determines the gateway's
    /// cluster.
    pub certificate: PathBuf,
    /// Private key of `certificate`; mode 0600.
    pub key: PathBuf,
    /// A separate certificate to present to users, for example from a public CA. Default:
    /// `certificate`, which must then contain the DNS names and addresses that users connect to.
    /// A client that dials a DNS name that only `certificate` has gets `certificate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_certificate: Option<PathBuf>,
    /// Private key of `user_certificate`. Set both or neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_key: Option<PathBuf>,
}

/// One region.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Region {
    /// The region's name, which clients put into field 1 of every request.
    pub name: RegionName,
    /// Client addresses (`host:port`) of some of the region's nodes, used to discover the others.
    /// The gateway always gets the membership from the region, not from this list. SIGHUP applies a
    /// change.
    pub seeds: Vec<String>,
    /// For a region in another Kubernetes cluster. It replaces all but the first label of each
    /// member's DNS name, so `pi-node-1.pi.svc` is dialled as `pi-node-1.DOMAIN`. It does not apply
    /// to `seeds`. SIGHUP applies a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
}

/// Limits on the gateway resources that clients can use.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum number of concurrent client connections; further ones are refused.
    pub connections_max: usize,
    /// Maximum number of concurrent connections from one source address (for IPv6, one /64);
    /// further ones are refused. 0 means no limit, for a gateway behind a proxy that sends no PROXY
    /// header, so that all clients share its address. It also lifts the limits on incomplete
    /// requests and on open gRPC health checks.
    pub connections_per_address_max: usize,
    /// Maximum sustained rate of new connections per second from one source address; further ones
    /// are refused. 0 means no limit.
    pub connections_per_address_per_s: u32,
    /// Maximum burst of new connections from one source address after an idle period.
    pub connections_per_address_burst: u32,
    /// Maximum sustained rate of unauthenticated requests per second from one source address. This
    /// covers the region list, health checks, reflection, requests refused without contacting a
    /// region, and any request without a credential. Further ones are refused with
    /// RESOURCE_EXHAUSTED/RATE_LIMITED. 0 means no limit.
    pub public_per_address_per_s: u32,
    /// Maximum burst of unauthenticated requests from one source address after an idle period.
    pub public_per_address_burst: u32,
    /// Maximum number of concurrent requests and streams on one client connection.
    pub streams_per_connection_max: u32,
    /// Maximum total size of one request's headers, in bytes. An OIDC token can have up to 32768.
    pub header_bytes_max: u32,
    /// Maximum number of concurrent requests across all connections and regions, including those
    /// still being received; further ones are refused with UNAVAILABLE/OVERLOADED.
    pub requests_max: usize,
    /// Maximum number of concurrent requests whose headers or message exceed one HTTP/2 frame
    /// (16 KiB); further ones are refused with UNAVAILABLE/OVERLOADED. Each uses up to 304 KiB of
    /// memory and also counts towards `requests_max`.
    pub large_requests_max: usize,
    /// Maximum number of requests per region that are waiting for their first response; further
    /// ones are refused with UNAVAILABLE/OVERLOADED.
    pub requests_per_region_max: usize,
    /// Number of concurrent requests with the same token that are sent to a region; further ones
    /// wait at the gateway, so that they do not delay other callers. The gateway sends more to a
    /// distant region, as long as its responses do not slow down. 0 means no limit.
    pub requests_per_token: usize,
    /// Maximum number of long-lived streams (watches) per region; further ones are refused with
    /// UNAVAILABLE/OVERLOADED. The watches of `pi-kubelet` do not count.
    pub streams_per_region_max: usize,
    /// Timeout for the first response if the client sets no deadline, in milliseconds.
    pub deadline_default_ms: u64,
    /// Maximum wait for the first response regardless of the client's deadline, in milliseconds.
    /// Streams can stay open longer.
    pub deadline_max_ms: u64,
    /// Time allowed for open requests to finish at shutdown, in milliseconds.
    pub drain_ms: u64,
    /// How long the gateway keeps accepting connections after SIGTERM while reporting not ready, in
    /// milliseconds. Set it to the time that your load balancer needs to detect this.
    pub stop_delay_ms: u64,
}

/// Connections to nodes, and their timeouts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Nodes {
    /// Number of HTTP/2 connections to each node.
    pub connections: usize,
    /// Timeout for connecting to a node, in milliseconds. TCP and TLS need two round trips.
    pub connect_timeout_ms: u64,
    /// Milliseconds after which a request that finds no leader fails with UNAVAILABLE. Should be
    /// longer than an election (up to 600 ms, plus a second round).
    pub unavailable_after_ms: u64,
    /// If no node of a region responds for this many milliseconds, requests for the region are
    /// refused immediately until a node responds. This can be shorter than an election, because
    /// nodes report the membership from memory even without a leader.
    pub silent_after_ms: u64,
    /// Interval between refreshes of a healthy region's membership and leader, in milliseconds.
    pub refresh_ms: u64,
    /// Interval between refreshes of a region's membership and leader while no leader is known, in
    /// milliseconds.
    pub refresh_without_leader_ms: u64,
    /// Idle time after which the gateway pings a connection, in milliseconds. If the ping is
    /// unanswered for the same time, the connection counts as lost.
    pub keepalive_ms: u64,
    /// When the gateway reports ready. "any-region": while at least one region is reachable.
    /// "every-region": every region must also have been reached once since startup, which stops a
    /// rollout with outdated seed addresses.
    pub ready_needs: ReadyNeeds,
    /// A region that must have been reached once since startup before the gateway reports ready,
    /// whatever `ready_needs` says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_region: Option<RegionName>,
}

/// See [`Config::reflection`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reflection {
    /// Reflection is served.
    #[default]
    On,
    /// Reflection requests fail with UNIMPLEMENTED.
    Off,
}

/// See [`Nodes::ready_needs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadyNeeds {
    /// One region answers.
    AnyRegion,
    /// One region answers, and each has answered once since the start.
    EveryRegion,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 8_192,
            connections_per_address_max: 4_096,
            connections_per_address_per_s: 500,
            connections_per_address_burst: 4_096,
            public_per_address_per_s: 1_000,
            public_per_address_burst: 8_192,
            streams_per_connection_max: 1_024,
            header_bytes_max: 48 * 1024,
            requests_max: 16_384,
            large_requests_max: 256,
            requests_per_region_max: 4_096,
            requests_per_token: 32,
            streams_per_region_max: 4_096,
            deadline_default_ms: 10_000,
            deadline_max_ms: 60_000,
            drain_ms: 10_000,
            stop_delay_ms: 0,
        }
    }
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            connections: 2,
            connect_timeout_ms: 3_000,
            unavailable_after_ms: 2_000,
            silent_after_ms: 1_000,
            refresh_ms: 1_000,
            refresh_without_leader_ms: 100,
            keepalive_ms: 5_000,
            ready_needs: ReadyNeeds::AnyRegion,
            own_region: None,
        }
    }
}

fn one() -> usize {
    1
}

fn monitor_listen() -> String {
    "127.0.0.1:7104".to_owned()
}

/// The default upper bound for counts and milliseconds, far below any overflow of a duration or a
/// semaphore.
const VALUE_MAX: u64 = 100_000_000;

impl Settings for Config {
    const EXAMPLE: &'static str = r#"
        listen = "10.0.0.1:7100"
        regions = [{ name = "us-central1", seeds = ["10.0.0.2:7101"] }]
        [tls]
        ca = "/etc/pi/ca.crt"
        certificate = "/etc/pi/gateway.crt"
        key = "/etc/pi/gateway.key"
    "#;

    fn problems(&self) -> Problems {
        let mut problems = Problems::default();
        problems.keep(self.mode());
        problems.keep(monitor::address(&self.monitor_listen, &self.monitor));
        self.log.check(&mut problems);
        self.tls.iter().for_each(|tls| tls.check(&mut problems));
        check_regions(&self.regions, &mut problems);
        problems.within("worker_threads", self.worker_threads as u64, 1..=VALUE_MAX);
        self.limits.check(&mut problems);
        self.nodes.check(&self.regions, &mut problems);
        self.traces.check(&mut problems);
        problems
    }
}

impl Config {
    /// Plaintext, or the TLS files for connections to nodes.
    pub(crate) fn mode(&self) -> Result<Mode, Problems> {
        let files = self.tls.clone().map(|Tls { ca, certificate, key, .. }| Files { ca, certificate, key });
        let settings =
            pi_net::config::Unchecked { tls: files.as_ref(), insecure_plaintext: self.insecure_plaintext };
        pi_net::config::check(settings, &[("listen", self.listen)])
    }

    /// Validates the settings and returns all problems.
    pub fn check(&self) -> Result<(), Problems> {
        self.problems().finish()
    }
}

impl Tls {
    fn check(&self, problems: &mut Problems) {
        match (&self.user_certificate, &self.user_key) {
            (None, None) => {}
            (Some(certificate), Some(key)) => {
                problems.absolute("tls.user_certificate", certificate);
                problems.absolute("tls.user_key", key);
            }
            (Some(_), None) => {
                problems.push(Problem::found(
                    "tls.user_key",
                    "nothing",
                    "the private key for tls.user_certificate",
                ));
            }
            (None, Some(_)) => {
                let expected = "the certificate for tls.user_key";
                problems.push(Problem::found("tls.user_certificate", "nothing", expected));
            }
        }
    }
}

fn check_regions(regions: &[Region], problems: &mut Problems) {
    if regions.is_empty() {
        problems.push(Problem::found(
            "regions",
            "none",
            "at least one [[regions]] section with `name` and `seeds`",
        ));
    }
    let mut names = BTreeSet::new();
    for Region { name, seeds: contacts, domain } in regions {
        if !names.insert(name) {
            problems.push(Problem::found("regions.name", format!("`{name}` twice"), "unique region names"));
        }
        if contacts.is_empty() {
            let found = format!("no seeds for `{name}`");
            problems.push(Problem::found("regions.seeds", found, "at least one \"host:port\""));
        }
        for contact in contacts.iter().filter(|it| !is_host_port(it)) {
            problems.push(Problem::found("regions.seeds", format!("`{contact}`"), "\"host:port\""));
        }
        if let Some(domain) = domain.as_ref().filter(|domain| !is_domain(domain)) {
            problems.push(Problem::found("regions.domain", format!("`{domain}`"), "a DNS name"));
        }
    }
}

impl Limits {
    fn check(&self, problems: &mut Problems) {
        for (key, value) in [
            ("limits.connections_max", self.connections_max as u64),
            ("limits.streams_per_connection_max", self.streams_per_connection_max.into()),
            ("limits.requests_max", self.requests_max as u64),
            ("limits.large_requests_max", self.large_requests_max as u64),
            ("limits.requests_per_region_max", self.requests_per_region_max as u64),
            ("limits.streams_per_region_max", self.streams_per_region_max as u64),
            ("limits.deadline_default_ms", self.deadline_default_ms),
            ("limits.deadline_max_ms", self.deadline_max_ms),
        ] {
            problems.within(key, value, 1..=VALUE_MAX);
        }
        for (key, value) in [
            ("limits.connections_per_address_max", self.connections_per_address_max as u64),
            ("limits.connections_per_address_per_s", self.connections_per_address_per_s.into()),
            ("limits.connections_per_address_burst", self.connections_per_address_burst.into()),
            ("limits.public_per_address_per_s", self.public_per_address_per_s.into()),
            ("limits.public_per_address_burst", self.public_per_address_burst.into()),
            ("limits.requests_per_token", self.requests_per_token as u64),
        ] {
            problems.within(key, value, 0..=1_000_000);
        }
        problems.within("limits.header_bytes_max", self.header_bytes_max.into(), 4_096..=1_048_576);
        problems.within("limits.stop_delay_ms", self.stop_delay_ms, 0..=600_000);
    }
}

impl Nodes {
    fn check(&self, regions: &[Region], problems: &mut Problems) {
        if let Some(own) = self.own_region.as_ref().filter(|own| regions.iter().all(|it| it.name != **own)) {
            let problem = Problem::found("nodes.own_region", format!("`{own}`"), "a name in `regions`");
            problems.push(problem.against("regions"));
        }
        problems.within("nodes.connections", self.connections as u64, 1..=16);
        for (key, value) in [
            ("nodes.connect_timeout_ms", self.connect_timeout_ms),
            ("nodes.unavailable_after_ms", self.unavailable_after_ms),
            ("nodes.silent_after_ms", self.silent_after_ms),
            ("nodes.refresh_ms", self.refresh_ms),
            ("nodes.refresh_without_leader_ms", self.refresh_without_leader_ms),
            ("nodes.keepalive_ms", self.keepalive_ms),
        ] {
            problems.within(key, value, 1..=VALUE_MAX);
        }
    }
}

fn is_host_port(text: &str) -> bool {
    text.parse::<http::uri::Authority>().is_ok_and(|authority| authority.port_u16().is_some())
}

fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    text.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(overrides: &[(&str, &str)]) -> Result<Config, String> {
        let text = "listen = '127.0.0.1:7000'\n[[regions]]\nname = 'eu'\nseeds = ['localhost:1']\n\
                    [tls]\nca = '/pki/ca.crt'\ncertificate = '/pki/g.crt'\nkey = '/pki/g.key'\n";
        let flags: Vec<_> = overrides.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let file = Some((std::path::Path::new("gateway.toml"), text));
        pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &flags)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn all_missing_settings_are_reported_with_examples() {
        let loaded = pi_runtime::config::from_sources::<Config>(None, ENV_PREFIX, std::iter::empty(), &[]);
        let message = loaded.unwrap_err().to_string();
        for line in [
            "3 settings are missing",
            "key `listen`: missing; for example: listen = \"10.0.0.1:7100\"",
            "key `regions`: missing; for example: regions = [{ name = \"us-central1\", seeds = \
             [\"10.0.0.2:7101\"] }]",
            "key `tls`: found nothing, expected a section [tls] with ca, certificate and key",
        ] {
            assert!(message.contains(line), "{line}: {message}");
        }
    }

    #[test]
    fn the_example_is_valid() {
        let file = Some((std::path::Path::new("example"), Config::EXAMPLE));
        pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &[]).unwrap();
    }

    #[test]
    fn a_minimal_configuration_gets_the_defaults() {
        let config = config(&[]).unwrap();
        assert_eq!((config.worker_threads, config.nodes.connections), (1, 2));
    }

    #[test]
    fn values_out_of_bounds_are_named_with_what_was_expected() {
        for (key, value, message) in [
            (
                "insecure_plaintext",
                "true",
                "key `insecure_plaintext`: found true together with [tls], expected either",
            ),
            ("tls.key", "g.key", "key `tls.key`: found g.key, expected an absolute path"),
            ("tls.user_key", "/pki/u.key", "key `tls.user_certificate`: found nothing"),
            ("tls.user_certificate", "/pki/u.crt", "key `tls.user_key`: found nothing"),
            ("regions", "[]", "key `regions`: found none"),
            (
                "regions",
                r#"[{name="eu", seeds=["host"]}]"#,
                "key `regions.seeds`: found `host`, expected \"host:port\"",
            ),
            (
                "regions",
                r#"[{name="eu", seeds=["a:1"], domain="a:1"}]"#,
                "key `regions.domain`: found `a:1`, expected a DNS name",
            ),
            ("nodes.own_region", "us", "key `nodes.own_region`: found `us`, expected a name in `regions`"),
            ("nodes.connections", "0", "key `nodes.connections`: found 0, expected 1 to 16"),
            ("limits.deadline_max_ms", "0", "key `limits.deadline_max_ms`: found 0"),
            (
                "limits.public_per_address_per_s",
                "1000001",
                "key `limits.public_per_address_per_s`: found 1000001, expected 0 to 1000000",
            ),
            ("limits.unknown", "1", "unknown field"),
            ("proxy_protocol_from", r#"["lb"]"#, "found `lb`, expected an IP address or a network"),
        ] {
            let error = config(&[(key, value)]).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }
}
