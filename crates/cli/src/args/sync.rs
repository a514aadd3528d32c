//! Options of `pi sync`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use pi_types::{Namespace, SecretName};

/// `pi sync`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SyncArgs {
    /// Kubeconfig of the Kubernetes cluster; its current context counts. Without it, 'pi sync' uses
    /// the service account of the pod that it runs in
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Namespaces to keep equal, separated by commas. NAME is the namespace of that name on both
    /// sides. FROM:TO copies Pi's namespace FROM to TO in Kubernetes; several can have the same
    /// FROM
    #[arg(long, value_name = "NAME|FROM:TO", value_delimiter = ',', required = true)]
    pub namespaces: Vec<Pair>,
    /// Service accounts, separated by commas, that get the secrets' names as imagePullSecrets, in
    /// each of the namespaces
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub service_accounts: Vec<SecretName>, // Service accounts follow the same naming rule.
    /// Leave a secret in Kubernetes when it is deleted in Pi
    #[arg(long)]
    pub keep: bool,
}

/// A namespace in Pi (`from`) and the Kubernetes namespace that receives its secrets (`to`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    pub from: Namespace,
    pub to: Namespace,
}

impl FromStr for Pair {
    type Err = pi_types::Invalid;

    fn from_str(text: &str) -> Result<Pair, pi_types::Invalid> {
        let (from, to) = text.split_once(':').unwrap_or((text, text));
        Ok(Pair { from: from.parse()?, to: to.parse()? })
    }
}

const EXAMPLES: &str = "\
Examples:
  pi sync --kubeconfig ~/.kube/config --namespaces prod,test --service-accounts default
  pi sync --kubeconfig ~/.kube/config --namespaces shared:team-a,shared:team-b

As a Deployment: /usr/share/doc/pi-secrets/deploy/kubernetes/sync.yaml";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_namespace_is_both_source_and_target() {
        let pair = |text: &str| text.parse::<Pair>().map(|it| (it.from.to_string(), it.to.to_string()));
        assert_eq!(pair("prod").unwrap(), ("prod".to_owned(), "prod".to_owned()));
        assert_eq!(pair("shared:team-a").unwrap(), ("shared".to_owned(), "team-a".to_owned()));
        for wrong in ["", "a:", ":a", "a:b:c", "A"] {
            assert!(pair(wrong).is_err(), "{wrong}");
        }
    }
}
