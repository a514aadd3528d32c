//! Options of `pi sync`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use pi_sync::Rule;
use pi_types::{SecretName, Selector};

/// `pi sync`.
#[derive(Debug, Args)]
pub(crate) struct SyncArgs {
    /// Kubeconfig file; pi uses its current context. Default: the in-cluster service account
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Namespaces to sync, separated by commas. FROM:TO copies Pi namespace FROM to Kubernetes
    /// namespace TO, which may contain "*". A single NAME is used for both: "*" gives each
    /// namespace the secrets of the Pi namespace with the same name
    #[arg(long, value_name = "NAME|FROM:TO", value_delimiter = ',', required = true)]
    pub namespaces: Vec<Rule>,
    /// Sync only to Kubernetes namespaces with these labels, such as team=web. If a namespace stops
    /// matching, its synced secrets are deleted
    #[arg(long, value_name = "SELECTOR")]
    pub namespace_selector: Option<Selector>,
    /// Add the synced secrets to the imagePullSecrets of these service accounts, separated by
    /// commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub service_accounts: Vec<SecretName>, // Service accounts follow the same naming rule.
    /// Keep the Kubernetes copy of a secret deleted from Pi
    #[arg(long)]
    pub keep: bool,
    /// Take over and overwrite Kubernetes pull secrets that have the same name as a Pi secret,
    /// unless another `pi sync` manages them
    #[arg(long)]
    pub adopt: bool,
    /// Serve /livez, /readyz and /metrics at this address, over plain HTTP without authentication.
    /// The endpoints expose only counts, not object names
    #[arg(long, value_name = "IP:PORT")]
    pub monitor_listen: Option<SocketAddr>,
}
