//! TLS setup: the certificates that the gateway presents, and the identities it requires of nodes.

use std::path::Path;

use anyhow::{Context, bail};
use pi_net::config::Mode;
use pi_net::{
    Acceptor, ClientAuth, Connector, Expected, Expiry, Pair, Paths, PeerIdentity, Security, ServerAuth,
};
use pi_proto::admin::v1::Loaded;
use pi_types::{ClusterName, RegionName};

use crate::config::{Config, Tls};

/// The gateway's loaded certificates. Empty in plaintext.
#[derive(Clone)]
pub(crate) struct Certificates {
    /// The certificate and the CAs for connections to nodes.
    nodes: Security,
    /// The cluster, which this gateway's own certificate names; `None` in plaintext.
    pub(crate) cluster: Option<ClusterName>,
    /// A separate certificate for the client listener, if configured.
    users: Option<Security>,
}

impl Certificates {
    /// Reads the files that a checked configuration names.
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
                Some(
                    Security::load(Paths { ca: None, pair: Some(pair) })
                        .context("cannot load tls.user_certificate and tls.user_key")?,
                )
            }
            Some(_) | None => None,
        };
        Ok(Self { nodes, cluster, users })
    }

    /// The acceptor of the client listener. It requests no client certificate.
    ///
    /// A client that dials a name which the certificate for users lacks gets the gateway's own
    /// certificate. The Helm chart's Jobs need this: they dial `pi-gateway.NAMESPACE.svc`, for
    /// which no public CA issues a certificate.
    pub(crate) fn client_acceptor(&self) -> anyhow::Result<Acceptor> {
        Ok(match &self.users {
            Some(users) => users.acceptor_with_fallback(&self.nodes)?,
            None => self.nodes.acceptor(ClientAuth::None)?,
        })
    }

    /// A connector that accepts only `node` of `region`, or any node of it for `None`.
    pub(crate) fn connector(&self, region: &RegionName, node: Option<u64>) -> anyhow::Result<Connector> {
        Ok(self.nodes.connector(match (&self.cluster, node) {
            (Some(cluster), Some(id)) => ServerAuth::Peer(Expected::node(cluster, region, id)),
            (Some(cluster), None) => ServerAuth::Peer(Expected::node_of(cluster, region)),
            // Plaintext has no certificate to check, so this value is unused.
            (None, _) => ServerAuth::Name,
        })?)
    }

    /// The gateway's CAs and the result of its last reload, which it reports to the nodes.
    pub(crate) fn loaded(&self) -> Loaded {
        let (unapplied, cas) = (pi_runtime::reload::unapplied(), self.nodes.cas());
        // Report one failure: that of the settings, else of `nodes`, else of `users`.
        let failure = unapplied.failure.or_else(|| self.nodes.failure());
        let first = self.expiry().and_then(|expiry| self.all().find_map(|it| it.name_of(expiry)));
        Loaded {
            reload_failure: failure.or_else(|| self.users.as_ref()?.failure()).unwrap_or_default(),
            needs_restart: unapplied.needs_restart,
            // The CAs that the gateway accepts from nodes, and those that signed its own
            // certificate. A node must trust one of the latter.
            trusted_cas: cas.trusted,
            signing_cas: cas.signing,
            first_to_expire: first.unwrap_or_default(),
        }
    }

    /// The earliest expiry and warning of the gateway's certificates and CAs.
    pub(crate) fn expiry(&self) -> Option<Expiry> {
        self.all().filter_map(Security::expiry).reduce(Expiry::earliest)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Security> {
        [&self.nodes].into_iter().chain(&self.users)
    }
}

/// Reads the cluster's name from the gateway's own certificate.
fn cluster(identity: Option<PeerIdentity>, certificate: &Path) -> anyhow::Result<ClusterName> {
    let certificate = certificate.display();
    const EXPECTED: &str = "a gateway certificate needs the subject alternative name \
         URI:pi://<cluster>/gateway/<name>. Create such a certificate with `pi-region cert gateway`";
    match identity {
        Some(PeerIdentity::Gateway { cluster, .. }) => Ok(cluster),
        Some(other @ PeerIdentity::Node { .. }) => {
            bail!("key `tls.certificate`: {certificate} is the certificate of {other}; {EXPECTED}")
        }
        None => bail!("key `tls.certificate`: {certificate} does not identify a gateway; {EXPECTED}"),
    }
}
