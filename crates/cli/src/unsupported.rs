//! The advice for what Kubernetes has and Pi lacks. Several commands give each of these tips.

use pi_types::terminal::shell_word;

use crate::args::GlobalArgs;

/// kubectl's words for a namespace.
pub(crate) const NAMESPACE_WORDS: &[&str] = &["namespace", "namespaces", "ns"];
/// kubectl's words for a service account.
pub(crate) const SERVICE_ACCOUNT_WORDS: &[&str] = &["serviceaccount", "serviceaccounts", "sa"];

pub(crate) const CONTAINERS: &str = "Pi runs no containers, and only pulls their images. To see the result: \
     `pi describe pod NAME`";

pub(crate) const SERVICE_ACCOUNTS: &str =
    "Pi has no service accounts. Name the secret in the pod's imagePullSecrets";

/// Why a namespace is not deleted, and how to empty it in the regions of the command line.
pub(crate) fn deleting_namespace(name: &str, global: &GlobalArgs) -> String {
    let regions = match global.region.as_slice() {
        [] if global.all_regions => " --all-regions".to_owned(),
        [] => String::new(),
        named => format!(" -r {}", shell_word(&named.join(","))),
    };
    format!(
        "a namespace cannot be deleted, because Pi stores only its secrets and pods. To delete those: `pi \
         delete pods --all -n {name}{regions}` and `pi delete secrets --all -n {name}{regions}`"
    )
}
