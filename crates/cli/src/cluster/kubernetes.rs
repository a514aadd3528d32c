//! `pi cluster deploy` and `restore` for regions in Kubernetes. They run on the operator's
//! computer, and call the system's `kubectl` and `helm`. Each region is one Helm *release* of the
//! chart `deploy/helm/pi-secrets`. The chart's hook and its rollout Job change the members and
//! restart the nodes ([`super::rollout`]), so Helm, Argo CD and Flux also work without these
//! commands.
//!
//! | module | job |
//! |---|---|
//! | `deploy`, `restore` | the commands of those names |
//! | `release` | one region's release: what its namespace has, and the steps that change it |
//! | `checks`, `keys` | what the commands refuse before they change anything |
//! | `hold`, `progress` | wait for held pods, and for the rollout |
//! | `kubectl`, `helm`, `program`, `objects` | run those programs, and read what they print |
//!
//! **Invariants:**
//! - The commands keep no record of their progress, so a second run finishes an interrupted one.
//! - They never run Git, delete no volume and no key, and never form a region.
//! - No key reaches a command line, Helm or the output.

mod checks;
pub(crate) mod deploy;
mod helm;
mod hold;
mod keys;
mod kubectl;
mod objects;
mod program;
mod progress;
mod release;
pub(crate) mod restore;

/// The directory of the guides that messages name.
const GUIDES: &str = "/usr/share/doc/pi-secrets/operating";
