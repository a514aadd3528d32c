//! Decides which *copies* (Secrets that a sync wrote) deserve a warning in the log although they
//! need no write: those that this sync does not update, and those of secrets with personal logins.
//!
//! They raise no alert, because another sync may own them, or the operator may want them.

use pi_client::secrets::Secret as PiSecret;
use pi_types::docker_config::Personal;

use super::{Observed, Original, Owner, Ownership, Plan, REGION, Step, TENANT};

impl Owner {
    /// The warning for a Secret that the sync does not update, if it is a copy of this tenant.
    pub(crate) fn left_behind(&self, namespace: &str, observed: &Observed, cause: &str) -> Option<String> {
        // Stored data: a copy of 0.2.0 records no tenant, and must not go unnoticed.
        let is_of_tenant = observed.mark(TENANT).is_none_or(|tenant| tenant == self.tenant);
        (observed.mark(REGION).is_some() && is_of_tenant).then(|| {
            format!(
                "this sync does not update this copy, because {cause}. Unless another sync does, it keeps its \
                 password after a rotation. If no pod needs it: `kubectl delete secret {} -n {namespace}`",
                observed.name
            )
        })
    }
}

impl Plan<'_> {
    /// The warning for a Secret that gets `step`. `listed` is the secret of that name in Pi, and
    /// `original` the part of it that the Secret should equal.
    pub(crate) fn warning(
        &self,
        step: &Step,
        listed: Option<&PiSecret>,
        original: Option<&Original>,
        observed: Option<&Observed>,
    ) -> Option<String> {
        match (step, original, observed) {
            (Step::Nothing, None, Some(observed)) => {
                self.owner.left_behind(self.namespace, observed, &self.why_not_updated(observed))
            }
            (Step::Nothing | Step::Write(_), ..) if self.is_selected => personal_logins(listed?),
            _ => None,
        }
    }

    fn why_not_updated(&self, observed: &Observed) -> String {
        match self.ownership(observed) {
            Ownership::OtherSync => format!("it was synced from {}", observed.origin()),
            Ownership::User => "it is a duplicate of another copy, or lacks a label of the sync".to_owned(),
            _ if !self.is_selected => "its namespace does not match --namespace-selector".to_owned(),
            _ => "its secret is not in Pi, and --keep is set".to_owned(),
        }
    }
}

/// Names the personal logins of `secret`, which its copy lacks.
fn personal_logins(secret: &PiSecret) -> Option<String> {
    let personal = Personal::of(&secret.annotations);
    let left_out =
        Vec::from_iter(secret.registries.iter().map(String::as_str).filter(|it| personal.contains(it)));
    (!left_out.is_empty()).then(|| format!("the personal login for {} is not copied", left_out.join(", ")))
}
