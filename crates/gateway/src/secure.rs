//! Certificates: what the gateway shows to users and to nodes, and whom it takes for a node.

use std::path::Path;

use anyhow::{Context, bail};
use pi_net::config::Mode;
use pi_net::{Acceptor, ClientAuth, Connector, Expected, Pair, Paths, PeerIdentity, Security, ServerAuth};
use pi_types::{ClusterName, RegionName};

use crate::config::{Config, Tls};

/// The gateway's certificates, loaded; or none, in plaintext.
pub(crate) struct Certificates {
    nodes: Security,
    /// The cluster, which this gateway's own certificate names; `None` in plaintext.
    cluster: Option<ClusterName>,
    /// What users are shown, where it is another certificate.
    users: Option<Security>,
}

impl Certificates {
    /// Reads the files that a checked configuration names.
    ///
    /// # Errors
    /// A file cannot be used, or the certificate is not a gateway's.
    pub(crate) fn load(config: &Config) -> anyhow::Result<Self> {
        let mode = config.mode()?;
        let nodes = mode.load().context("[tls]")?;
        let cluster = match &mode {
            Mode::Plaintext => None,
            Mode::Tls(files) => Some(cluster(nodes.identity(), &files.certificate)?),
        };
        let users = match &config.tls {
            Some(Tls { user_certificate: Some(certificate), user_key: Some(key), .. }) => {
                let pair = Pair { certificate: certificate.clone(), key: key.clone() };
                Some(Security::load(Paths { ca: None, pair: Some(pair) }).context("[tls] for users")?)
            }
            Some(_) | None => None,
        };
        Ok(Self { nodes, cluster, users })
    }

    /// For the listener: users show no certificate.
    pub(crate) fn users(&self) -> anyhow::Result<Acceptor> {
        Ok(self.users.as_ref().unwrap_or(&self.nodes).acceptor(ClientAuth::None)?)
    }

    /// The cluster's name; empty in plaintext.
    pub(crate) fn cluster_name(&self) -> String {
        self.cluster.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// For connections to the nodes of a region.
    pub(crate) fn dialer(&self, region: &RegionName) -> Dialer {
        Dialer { security: self.nodes.clone(), cluster: self.cluster.clone(), region: region.clone() }
    }

    /// All that is to be read again when files change.
    pub(crate) fn into_material(self) -> impl Iterator<Item = Security> {
        [Some(self.nodes), self.users].into_iter().flatten()
    }
}

/// The cluster that this gateway belongs to, by its own certificate.
fn cluster(identity: Option<PeerIdentity>, certificate: &Path) -> anyhow::Result<ClusterName> {
    let certificate = certificate.display();
    const EXPECTED: &str = "a gateway's has the subject alternative name URI:pi://<cluster>/gateway/<name> (make one \
                            with `pi-region cert gateway`)";
    match identity {
        Some(PeerIdentity::Gateway { cluster, .. }) => Ok(cluster),
        Some(other @ PeerIdentity::Node { .. }) => {
            bail!("key `tls.certificate`: {certificate} is the certificate of {other}; {EXPECTED}")
        }
        None => bail!("key `tls.certificate`: {certificate} names no peer; {EXPECTED}"),
    }
}

/// Makes connectors to the nodes of one region, each of which accepts nobody else.
#[derive(Clone)]
pub(crate) struct Dialer {
    security: Security,
    cluster: Option<ClusterName>,
    region: RegionName,
}

impl Dialer {
    /// To a node whose id is known.
    pub(crate) fn node(&self, id: u64) -> Result<Connector, pi_net::Error> {
        self.to(|cluster, region| Expected::node(cluster, region, id))
    }

    /// To a seed, which may be any node of the region.
    pub(crate) fn any_node(&self) -> Result<Connector, pi_net::Error> {
        self.to(Expected::node_of)
    }

    fn to(
        &self,
        expected: impl FnOnce(&ClusterName, &RegionName) -> Expected,
    ) -> Result<Connector, pi_net::Error> {
        let servers = match &self.cluster {
            Some(cluster) => ServerAuth::Peer(expected(cluster, &self.region)),
            // Plaintext: nobody is known, and nothing is asked.
            None => ServerAuth::Name,
        };
        self.security.connector(servers)
    }
}
