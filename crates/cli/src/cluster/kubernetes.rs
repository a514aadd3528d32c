//! `pi cluster deploy` and `restore` for regions in Kubernetes. They run on the operator's
//! computer, and call the system's `kubectl` and `helm`. Each region is one Helm *release* of the
//! chart `deploy/helm/pi-secrets`. The chart's hook and its rollout Job change the members and
//! restart the nodes ([`super::rollout`]), so Helm, Argo CD and Flux also work without these
//! commands.
//!
//! | module | job |
//! |---|---|
//! | `deploy`, `restore`, `audit` | the commands of those names |
//! | `place` | choose a region's Kubernetes cluster, and log in |
//! | `release` | one region's release: what its namespace has, and who applies the chart |
//! | `checks`, `keys`, `losses` | what the commands refuse before they change anything |
//! | `backups` | whether a region has scheduled backups |
//! | `admission` | ask Kubernetes whether it will accept a change |
//! | `survivor` | whether a hold may end |
//! | `plan` | what `deploy` will change in one region |
//! | `upgrade`, `hold`, `progress` | wait for Helm, for held pods, and for the rollout |
//! | `causes` | why a pod does not run |
//! | `interrupt` | end cleanly at a signal |
//! | `kubectl`, `chart`, `helm`, `objects` | run kubectl and Helm, and read what they print |
//!
//! **Invariants:**
//! - The commands keep no record of their progress, so a second run finishes an interrupted one.
//! - They never run Git, delete no volume and no key, and never form a region.
//! - No key reaches a command line, Helm or the output.

mod admission;
pub(crate) mod audit;
mod backups;
mod causes;
mod chart;
mod checks;
pub(crate) mod deploy;
#[cfg(test)]
mod fixture;
mod helm;
mod hold;
mod interrupt;
mod keys;
mod kubectl;
mod losses;
mod objects;
mod place;
mod plan;
mod progress;
mod release;
pub(crate) mod restore;
mod survivor;
mod upgrade;

use crate::failure::Failure;

/// The directory of the guides that messages name.
const GUIDES: &str = "/usr/share/doc/pi-secrets/operating";

/// Adds the way out to a missing permission for the chart's only cluster-wide objects.
pub(super) fn explain_policy(failure: Failure) -> Failure {
    let text = failure.cause.to_string();
    if !text.contains("validatingadmissionpolic") || !text.contains("forbidden") {
        return failure;
    }
    failure.advise(
        "\nThe chart creates that cluster-wide policy to keep a retired CA from coming back. If you may not, \
         add `protectCa: false` to your values, and repeat the command",
    )
    .guide("operating/kubernetes-keys.md#replace-the-ca")
}
