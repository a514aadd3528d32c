//! A peer's identity: a `pi://` URI among its certificate's subject alternative names.
//!
//! This file parses the URI and compares it with the expected peer. Callers must verify the
//! certificate chain first.

use std::fmt;
use std::str::FromStr;

use pi_types::{ClusterName, PrincipalName, RegionName};
use rustls::pki_types::CertificateDer;

/// URIs with other schemes, such as SPIFFE ids, are ignored.
const SCHEME: &str = "pi://";
/// The same limit as for the members of a Raft group.
const NODE_ID_MAX: u64 = i64::MAX as u64;

/// A peer: `pi://<cluster>/region/<region>/node/<id>` or `pi://<cluster>/gateway/<name>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerIdentity {
    /// A node of a region's group.
    Node {
        /// The cluster.
        cluster: ClusterName,
        /// The region.
        region: RegionName,
        /// The node's id, from 1 to 2^63-1.
        id: u64,
    },
    /// A gateway.
    Gateway {
        /// The cluster.
        cluster: ClusterName,
        /// The gateway's name: letters, digits, `.`, `_` and `-`.
        name: PrincipalName,
    },
}

/// Why a certificate's identity was refused.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The URI names neither a node nor a gateway.
    #[error(
        "the certificate's URI must be pi://<cluster>/region/<region>/node/<id> or \
         pi://<cluster>/gateway/<name>"
    )]
    Malformed,
    /// The certificate has no `pi://` URI. It may be for a user-facing listener.
    #[error(
        "the certificate is not a node or gateway certificate: it has no subject alternative name URI:pi://…"
    )]
    None,
    /// The certificate has several `pi://` URIs.
    #[error("invalid certificate: it has more than one subject alternative name URI:pi://…")]
    Several,
    /// The certificate cannot be parsed.
    #[error("cannot parse the certificate")]
    Unreadable,
    /// The identity is not the expected one.
    #[error("expected {wanted}, but the peer is {got}")]
    Other {
        /// The expected URI pattern.
        wanted: String,
        /// The presented identity.
        got: String,
    },
}

impl PeerIdentity {
    /// Reads the identity out of a certificate whose chain was verified.
    /// Fails unless it has exactly one `pi://` URI.
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        read_uri(certificate)?.parse()
    }

    /// The remote identity after a handshake, if the other side presented one. With a configuration
    /// that requires peers, it is always present and verified.
    pub fn from_connection(connection: &rustls::CommonState) -> Option<Self> {
        Self::from_certificate(connection.peer_certificates()?.first()?).ok()
    }

    /// The peer's cluster.
    pub const fn cluster(&self) -> &ClusterName {
        match self {
            Self::Node { cluster, .. } | Self::Gateway { cluster, .. } => cluster,
        }
    }

    /// Checks that this is the given node. Used to match an RPC's sender against its connection.
    pub fn expect_node(
        &self,
        cluster: &ClusterName,
        region: &RegionName,
        id: u64,
    ) -> Result<(), IdentityError> {
        Expected::node(cluster, region, id).check(self)
    }
}

impl FromStr for PeerIdentity {
    type Err = IdentityError;

    fn from_str(uri: &str) -> Result<Self, IdentityError> {
        parse_peer(uri).ok_or(IdentityError::Malformed)
    }
}

fn parse_peer(uri: &str) -> Option<PeerIdentity> {
    let (cluster, path) = split_uri(uri)?;
    match path.split('/').collect::<Vec<_>>()[..] {
        ["region", region, "node", id] => {
            Some(PeerIdentity::Node { cluster, region: region.parse().ok()?, id: parse_id(id)? })
        }
        ["gateway", name] => Some(PeerIdentity::Gateway { cluster, name: parse_name(name)? }),
        _ => None,
    }
}

/// Checks that a verified certificate names a scraper of metrics, `pi://<cluster>/scraper/<name>`,
/// in the cluster of `us`. A scraper is not a [`PeerIdentity`], so no peer can accept it.
pub(super) fn check_scraper(
    leaf: &CertificateDer<'_>,
    us: Option<&PeerIdentity>,
) -> Result<(), IdentityError> {
    let got = match read_uri(leaf) {
        Err(IdentityError::None) => "a certificate without a pi:// URI".to_owned(),
        uri => uri?,
    };
    if let Some((cluster, path)) = split_uri(&got)
        && path.strip_prefix("scraper/").and_then(parse_name).is_some()
        && us.is_none_or(|us| *us.cluster() == cluster)
    {
        return Ok(());
    }
    let cluster = us.map_or("<any>", |us| us.cluster().as_str());
    Err(IdentityError::Other { wanted: format!("{SCHEME}{cluster}/scraper/<any>"), got })
}

fn split_uri(uri: &str) -> Option<(ClusterName, &str)> {
    let (cluster, path) = uri.strip_prefix(SCHEME)?.split_once('/')?;
    Some((cluster.parse().ok()?, path))
}

/// The certificate's only `pi://` URI.
fn read_uri(certificate: &CertificateDer<'_>) -> Result<String, IdentityError> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|_| IdentityError::Unreadable)?;
    let mut ours = parsed.valid_uri_names().filter(|uri| uri.starts_with(SCHEME));
    let uri = ours.next().ok_or(IdentityError::None)?;
    if ours.next().is_some() { Err(IdentityError::Several) } else { Ok(uri.to_owned()) }
}

/// Accepts only the canonical spelling, so that equal identities have equal URIs.
fn parse_id(text: &str) -> Option<u64> {
    let canonical = !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|id| canonical && *id <= NODE_ID_MAX)
}

/// A subset of principal names that needs no escapes in a URI.
pub(crate) fn parse_name(text: &str) -> Option<PrincipalName> {
    let plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if plain { text.parse().ok() } else { None }
}

impl fmt::Display for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { cluster, region, id } => write!(f, "{SCHEME}{cluster}/region/{region}/node/{id}"),
            Self::Gateway { cluster, name } => write!(f, "{SCHEME}{cluster}/gateway/{name}"),
        }
    }
}

/// Which identities are accepted in a certificate from a trusted CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The node with this id: for connections to a member of a group.
    Node(ClusterName, RegionName, u64),
    /// Any node of one region: for a Raft listener, and a gateway that knows no node ids yet.
    NodeOf(ClusterName, RegionName),
    /// Any gateway of the cluster: for a node's client listener.
    Gateway(ClusterName),
}

impl Expected {
    /// Expects one specific node.
    pub fn node(cluster: &ClusterName, region: &RegionName, id: u64) -> Self {
        Self::Node(cluster.clone(), region.clone(), id)
    }

    /// Expects any node of a region.
    pub fn node_of(cluster: &ClusterName, region: &RegionName) -> Self {
        Self::NodeOf(cluster.clone(), region.clone())
    }

    /// Expects any gateway of a cluster.
    pub fn gateway(cluster: &ClusterName) -> Self {
        Self::Gateway(cluster.clone())
    }

    pub(super) fn check(&self, peer: &PeerIdentity) -> Result<(), IdentityError> {
        use PeerIdentity::{Gateway, Node};
        match (self, peer) {
            (Self::Node(c, r, i), Node { cluster, region, id }) if (c, r, i) == (cluster, region, id) => {
                Ok(())
            }
            (Self::NodeOf(c, r), Node { cluster, region, .. }) if (c, r) == (cluster, region) => Ok(()),
            (Self::Gateway(c), Gateway { cluster, .. }) if c == cluster => Ok(()),
            _ => Err(IdentityError::Other { wanted: self.to_string(), got: peer.to_string() }),
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(cluster, region, id) => write!(f, "{SCHEME}{cluster}/region/{region}/node/{id}"),
            Self::NodeOf(cluster, region) => write!(f, "{SCHEME}{cluster}/region/{region}/node/<any>"),
            Self::Gateway(cluster) => write!(f, "{SCHEME}{cluster}/gateway/<any>"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NODE: &str = "pi://prod/region/us-central1/node/2";
    const GATEWAY: &str = "pi://prod/gateway/gw-1";

    #[test]
    fn identities_round_trip_as_uris() {
        for uri in [NODE, GATEWAY, "pi://a/region/b/node/9223372036854775807"] {
            assert_eq!(uri.parse::<PeerIdentity>().unwrap().to_string(), uri);
        }
    }

    #[test]
    fn malformed_identities_are_refused() {
        for uri in [
            "",
            "pi://",
            "pi://prod",
            "pi://prod/",
            "pi://prod/node/1",
            "pi://prod/region/us/node",
            "pi://prod/region/us/node/",
            "pi://prod/region/us/node/0",
            "pi://prod/region/us/node/01",
            "pi://prod/region/us/node/+1",
            "pi://prod/region/us/node/9223372036854775808",
            "pi://prod/region/us/node/1/",
            "pi://prod/region/us/node/1/gateway/x",
            "pi://prod/region/us/nodes/1",
            "pi://prod/region/US/node/1",
            "pi:///region/us/node/1",
            "pi://prod/region//node/1",
            "pi://prod/gateway/",
            "pi://prod/gateway/a%2fb",
            "pi://prod/gateway/a/b",
            "PI://prod/gateway/a",
            "spiffe://prod/region/us/node/1",
            " pi://prod/gateway/a",
        ] {
            assert_eq!(uri.parse::<PeerIdentity>(), Err(IdentityError::Malformed), "{uri}");
        }
    }

    #[test]
    fn each_expectation_accepts_exactly_its_peers() {
        let cluster: ClusterName = "prod".parse().unwrap();
        let region: RegionName = "us-central1".parse().unwrap();
        let expectations = [
            Expected::node(&cluster, &region, 2),
            Expected::node_of(&cluster, &region),
            Expected::gateway(&cluster),
        ];
        let table = [
            (NODE, "y y -"),
            ("pi://prod/region/us-central1/node/3", "- y -"),
            ("pi://prod/region/eu-west1/node/2", "- - -"),
            ("pi://test/region/us-central1/node/2", "- - -"),
            (GATEWAY, "- - y"),
            ("pi://test/gateway/gw-1", "- - -"),
        ];
        for (uri, row) in table {
            let peer: PeerIdentity = uri.parse().unwrap();
            let got = expectations.each_ref().map(|expected| match expected.check(&peer) {
                Ok(()) => "y",
                Err(IdentityError::Other { got, wanted }) => {
                    assert_eq!((got.as_str(), wanted), (uri, expected.to_string()));
                    "-"
                }
                Err(error) => panic!("{error}"),
            });
            assert_eq!(got.join(" "), row, "{uri}");
        }
    }

    proptest! {
        #[test]
        fn no_uri_and_no_certificate_makes_the_reader_panic(
            uri in "pi://[a-z/0-9%.]{0,40}|.*",
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            if let Ok(identity) = uri.parse::<PeerIdentity>() {
                prop_assert_eq!(identity.to_string(), uri);
            }
            prop_assert!(PeerIdentity::from_certificate(&CertificateDer::from(bytes)).is_err());
        }
    }
}
