//! Decides which *copies* (Secrets that a sync wrote) deserve a warning in the log although they
//! need no write: those that this sync does not update, and those with a person's `docker login`.
//!
//! They raise no alert, because another sync may own them, or the operator may want them.

use pi_types::docker_config::PERSONAL_LOGINS;

use super::{Observed, Original, Owner, Ownership, Plan, REGION, Step, TENANT};

impl Owner {
    /// The warning for a Secret that the sync does not update, if it is a copy of this tenant.
    pub(crate) fn left_behind(&self, namespace: &str, observed: &Observed, cause: &str) -> Option<String> {
        // Release 0.2.0 recorded no tenant.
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
    /// The warning for a Secret that gets `step`. `original` is the secret that it should equal.
    pub(crate) fn warning(
        &self,
        step: &Step,
        original: Option<&Original>,
        observed: Option<&Observed>,
    ) -> Option<String> {
        match (step, original, observed) {
            (Step::Nothing, None, Some(observed)) => {
                self.owner.left_behind(self.namespace, observed, &self.why_not_updated(observed))
            }
            (Step::Nothing, Some(original), Some(_)) | (Step::Write(_), Some(original), _) => {
                self.personal_login(original)
            }
            _ => None,
        }
    }

    fn why_not_updated(&self, observed: &Observed) -> String {
        match self.ownership(observed) {
            Ownership::OtherSync => format!("it was synced from {}", observed.origin()),
            Ownership::User => "it is a duplicate of another copy".to_owned(),
            _ if !self.is_selected => "its namespace does not match --namespace-selector".to_owned(),
            _ => "its secret is not in Pi, and --keep is set".to_owned(),
        }
    }

    fn personal_login(&self, original: &Original) -> Option<String> {
        let secret = &original.metadata;
        secret.annotations.get(PERSONAL_LOGINS)?;

        let remedy = if super::is_personal(secret) {
            format!("If no pod needs it: `{}`", self.delete_command(&secret.name))
        } else {
            "It is copied because the secret has other logins too. Its user can remove it with `docker logout`"
                .to_owned()
        };
        Some(format!(
            "this copy has a user's personal login, which every pod in the namespace can read. {remedy}"
        ))
    }
}
