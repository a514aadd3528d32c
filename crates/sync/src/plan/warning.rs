//! Decides which *copies* (Secrets that a sync wrote) deserve a warning in the log although they
//! need no write: those that this sync does not update, and those of secrets with personal logins.
//!
//! They raise no alert, because another sync may own them, or the operator may want them.

use pi_client::secrets::Secret as PiSecret;

use super::personal::is_marked;
use super::{Observed, Original, Owner, Ownership, Plan, REGION, Step, TENANT};

impl Owner {
    /// The warning for a Secret that the sync does not update, if it is a copy of this tenant.
    pub(crate) fn left_behind(&self, namespace: &str, observed: &Observed, cause: &str) -> Option<String> {
        // Compatibility with 0.2.0: it recorded no tenant.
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
            (Step::Nothing | Step::Write(_), ..) if self.is_selected => {
                self.personal_logins(listed?, original)
            }
            _ => None,
        }
    }

    fn why_not_updated(&self, observed: &Observed) -> String {
        match self.ownership(observed) {
            Ownership::OtherSync => format!("it was synced from {}", observed.origin()),
            Ownership::User => "it is a duplicate of another copy".to_owned(),
            _ if !self.is_selected => "its namespace does not match --namespace-selector".to_owned(),
            _ if self.listing.personal.contains(&observed.name) => {
                "its secret has only personal logins, and --keep is set".to_owned()
            }
            _ => "its secret is not in Pi, and --keep is set".to_owned(),
        }
    }

    /// Names the personal logins of `secret` that its copy has, and those that the copy lacks.
    fn personal_logins(&self, secret: &PiSecret, copied: Option<&Original>) -> Option<String> {
        let personal =
            secret.registries.iter().map(String::as_str).filter(|it| is_marked(&secret.annotations, it));
        let (kept, left_out): (Vec<&str>, Vec<&str>) = personal
            .partition(|registry| copied.is_some_and(|it| is_marked(&it.metadata.annotations, registry)));

        let mut sentences = Vec::new();
        if !left_out.is_empty() {
            sentences.push(format!("the personal login for {} is not copied", left_out.join(", ")));
        }
        if !kept.is_empty() {
            sentences.push(format!(
                "this copy has a user's personal login for {}, which every pod in the namespace can read. If no \
                 pod needs that login: `{}`",
                kept.join(", "),
                self.delete_command(&secret.name)
            ));
        }
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }
}
