//! `pi-region cert`: issues certificates for a cluster that has no certificate authority yet.
//!
//! This file has the arguments and the output. `pi_auth::pki` creates the certificates and protects
//! the files. For rotation, see `docs/operating/keys-and-certificates.md`.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use pi_auth::pki::{self, Ca, Validity};
use pi_net::PeerIdentity;
use pi_types::{ClusterName, RegionName};

/// What to make.
#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Creates a CA that is valid for ten years: `ca.crt` and `ca.key`.
    ///
    /// Give `ca.crt` to every server and user. Never store `ca.key` on a machine that runs a node.
    Ca {
        /// The cluster's name. The CA issues certificates only for this cluster.
        #[arg(long, value_name = "NAME")]
        cluster: ClusterName,
        /// The directory for `ca.crt` and `ca.key`. Existing files are never overwritten.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
    /// Issues a node's certificate: `<region>-<node id>.crt` and `.key`.
    Node {
        /// The node's region.
        #[arg(long, value_name = "NAME")]
        region: RegionName,
        /// The node's id.
        #[arg(long, value_name = "ID")]
        node_id: u64,
        #[command(flatten)]
        issue: Issue,
    },
    /// Issues a gateway's certificate: `gateway-<name>.crt` and `.key`.
    Gateway {
        /// The gateway's name in logs: letters, digits, `.`, `_` and `-`.
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Issues a client certificate for Prometheus: `scraper-<name>.crt` and `.key`. It gives access
    /// only to the monitoring endpoints.
    #[command(mut_arg("names", |names| names.hide(true)))]
    Scraper {
        /// The scraper's name: letters, digits, `.`, `_` and `-`.
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
    /// Issues a certificate for a pi-kubelet's metrics endpoint: `monitor-<name>.crt` and `.key`.
    /// Nodes and gateways can use their own certificates instead.
    Monitor {
        /// The machine's name: letters, digits, `.`, `_` and `-`.
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// The directory that contains `ca.crt` and `ca.key`.
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// The directory for the certificate and its key. Existing files are never overwritten: to
    /// renew, write to another directory, then replace the old files.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// A DNS name (may start with `*.`) or IP address that users connect to. Can be repeated.
    /// Connections between nodes and gateways do not need it.
    #[arg(long = "san", value_name = "NAME")]
    names: Vec<String>,
    /// Days until the certificate expires.
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    days: u32,
}

impl Cert {
    /// Returns the command's output.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        match self {
            Self::Ca { cluster, dir } => make_ca(cluster, dir),
            Self::Node { region, node_id, issue } => {
                let stem = format!("{region}-{node_id}");
                issue.run(&stem, |cluster| format!("pi://{cluster}/region/{region}/node/{node_id}"))
            }
            Self::Gateway { name, issue } => {
                let output = issue
                    .run(&format!("gateway-{name}"), |cluster| format!("pi://{cluster}/gateway/{name}"))?;
                let hint = "The certificate has no host name. Issue it again with --san for each host name \
                     that users connect to. Alternatively, set tls.user_certificate to a separate \
                     certificate for those host names.\n";
                Ok(if issue.names.is_empty() { format!("{output}{hint}") } else { output })
            }
            Self::Scraper { name, issue } => {
                anyhow::ensure!(
                    issue.names.is_empty(),
                    "--san is not allowed for a metrics scraper: its client certificate needs no host name"
                );
                let issued = pki::issue_scraper(&issue.open()?, name, issue.validity())?;
                let keys = ["tls_config.cert_file of Prometheus", "tls_config.key_file"];
                issue.write(&issued, &format!("scraper-{name}"), &format!("scraper {name}"), keys)
            }
            Self::Monitor { name, issue } => {
                let issued = pki::issue_monitor(&issue.open()?, name, &issue.names, issue.validity())?;
                let holder = format!("the metrics endpoint of {name}");
                issue.write(
                    &issued,
                    &format!("monitor-{name}"),
                    &holder,
                    ["monitor.certificate", "monitor.key"],
                )
            }
        }
    }
}

fn make_ca(cluster: &ClusterName, dir: &Path) -> anyhow::Result<String> {
    pki::create_ca(dir, cluster, SystemTime::now())?;
    let certificate = dir.join(pki::CA_CERTIFICATE_FILE);
    let key = dir.join(pki::CA_KEY_FILE);
    Ok(format!(
        "Created the CA of cluster {cluster}:\n  {}   CA certificate: give it to every node, gateway and \
         user (tls.ca)\n  {}   CA private key: keep it offline, because it can impersonate any node \
         or gateway\n",
        certificate.display(),
        key.display()
    ))
}

impl Issue {
    fn run(&self, stem: &str, uri: impl FnOnce(&ClusterName) -> String) -> anyhow::Result<String> {
        let ca = self.open()?;
        let uri = uri(ca.cluster());
        let identity: PeerIdentity =
            uri.parse().with_context(|| format!("{uri} is not a valid node or gateway identity"))?;
        // Prometheus verifies this name, so the certificate can also serve the monitoring listener.
        let names = [&self.names[..], &[pki::MONITOR_NAME.to_owned()]].concat();
        let issued = pki::issue(&ca, &identity, &names, self.validity())?;
        self.write(&issued, stem, &uri, ["tls.certificate", "tls.key"])
    }

    fn open(&self) -> anyhow::Result<Ca> {
        Ca::open(&self.ca).with_context(|| {
            let remedy = if self.ca.join(pki::CA_CERTIFICATE_FILE).exists() {
                "if its key is offline, use --ca with a directory that has both ca.crt and ca.key"
            } else {
                "to create one: `pi-region cert ca`"
            };
            format!("cannot open the CA in {} ({remedy})", self.ca.display())
        })
    }

    fn validity(&self) -> Validity {
        Validity::days(SystemTime::now(), self.days)
    }

    /// Writes both files. The returned text lists each with the setting that takes it.
    fn write(
        &self,
        issued: &pki::Issued,
        stem: &str,
        holder: &str,
        [certificate, key]: [&str; 2],
    ) -> anyhow::Result<String> {
        let pair = issued.write(&self.out, stem)?;
        Ok(format!(
            "Issued a certificate to {holder}, valid for {} days:\n  {}   {certificate}\n  {}   {key}\n",
            self.days,
            pair.certificate.display(),
            pair.key.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        cert: Cert,
    }

    fn run(line: &str, dir: &Path) -> anyhow::Result<String> {
        let words = line.replace("DIR", dir.to_str().unwrap());
        Line::parse_from(std::iter::once("cert").chain(words.split(' '))).cert.run()
    }

    #[test]
    fn issued_certificates_identify_nodes_and_gateways() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        run("ca --cluster prod --dir DIR/ca", dir).unwrap();
        run("node --region us --node-id 2 --ca DIR/ca --out DIR/pki", dir).unwrap();
        run("gateway --name gw-1 --san pi.example.com --san 192.0.2.1 --ca DIR/ca --out DIR/pki", dir)
            .unwrap();
        for (stem, uri) in
            [("us-2", "pi://prod/region/us/node/2"), ("gateway-gw-1", "pi://prod/gateway/gw-1")]
        {
            let file = |ending: &str| dir.join("pki").join(format!("{stem}.{ending}"));
            let paths = pi_net::Paths::peer(&dir.join("ca/ca.crt"), &file("crt"), &file("key"));
            let security = pi_net::Security::load(paths).unwrap();
            assert_eq!(security.identity().unwrap().to_string(), uri);
        }
    }

    #[test]
    fn invalid_arguments_get_actionable_errors() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let output = |line: &str| format!("{:#}", run(line, dir).unwrap_err());
        assert!(
            output("node --region us --node-id 2 --ca DIR/ca --out DIR/pki").contains("pi-region cert ca")
        );
        run("ca --cluster prod --dir DIR/ca", dir).unwrap();
        assert!(output("ca --cluster prod --dir DIR/ca").contains("will not be overwritten"));
        assert!(output("node --region us --node-id 0 --ca DIR/ca --out DIR/pki").contains("/node/0"));
        assert!(output("scraper --name a/b --ca DIR/ca --out DIR/pki").contains("invalid name"));
        assert!(output("monitor --name ../b --ca DIR/ca --out DIR/pki").contains("invalid name"));
        assert!(
            output("scraper --name s --san h --ca DIR/ca --out DIR/pki").contains("--san is not allowed")
        );
        assert!(output("gateway --name a/b --ca DIR/ca --out DIR/pki").contains("/gateway/a/b"));
        assert!(output("gateway --name g --san http://h --ca DIR/ca --out DIR/pki").contains("http://h"));
        assert!(output("gateway --name g --days 9999 --ca DIR/ca --out DIR/pki").contains("validity period"));
        assert!(run("gateway --name g --ca DIR/ca --out DIR/pki", dir).unwrap().contains("--san"));
        assert!(output("gateway --name g --ca DIR/ca --out DIR/pki").contains("exists"));
    }
}
