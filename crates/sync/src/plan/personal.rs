//! Keeps *personal logins*, those that `docker login` has added to a secret, out of Kubernetes.
//! Every pod of a namespace could read them, and they may allow pushing.
//!
//! **Invariant:** the sync writes no personal login, and removes one that a copy already has.

use std::rc::Rc;

use pi_types::docker_config::{PERSONAL_LOGINS, Personal};

use super::{Observed, Original, Plan};

impl Plan<'_> {
    /// The part of `secret` that the Secret `observed` may get. `None` if no login is left, unless
    /// `--keep` forbids deleting the copy, which then becomes empty.
    pub(crate) fn shareable(
        &self,
        secret: Rc<Original>,
        observed: Option<&Observed>,
    ) -> Option<Rc<Original>> {
        if !secret.metadata.annotations.contains_key(PERSONAL_LOGINS) {
            return Some(secret);
        }

        let shared = Personal::of(&secret.metadata.annotations).shared_part(&secret.payload).ok()?;
        let is_kept = self.keep && observed.is_some_and(|it| self.is_copy(it));
        if shared.is_empty && !is_kept {
            return None;
        }

        let mut metadata = secret.metadata.clone();
        metadata.annotations.remove(PERSONAL_LOGINS);
        Some(Rc::new(Original::new(metadata, shared.payload)))
    }
}
