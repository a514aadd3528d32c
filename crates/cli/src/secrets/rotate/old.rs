//! Finds the login that a rotation replaces, in the copies of the secret that the user has named.
//!
//! Every secret with the old login gets the new password. A user who can write in only one region
//! must not be able to choose the old login, because that would send the new password to secrets of
//! that user's choice. So all copies that lack the new login must agree on the old one.

use pi_types::terminal::shell_word;

use crate::failure::{Failure, Result};
use crate::object::Id;
use crate::secrets::holders::login::Login;
use crate::secrets::holders::{self, Holder};

/// A login whose password a rotation takes out of use.
pub(super) struct OldLogin {
    pub login: Login,
    pub reach: Reach,
}

/// Which of the secrets that have an old login get the new one. The others are only reported.
#[derive(Clone, Copy)]
pub(super) enum Reach {
    /// The named secret still has the old login.
    All,
    /// The secrets that an earlier run has missed: their payload was stored up to its time. A later
    /// one may come from a thief of the old password, who must not get the new one.
    StoredUntil(i64),
    /// No rotation has replaced the old login, so other secrets may keep it on purpose.
    None,
}

impl OldLogin {
    /// Whether `login` of `holder` is replaced. No other rule lets the new password into a secret.
    pub(super) fn is_replaced(&self, holder: &Holder, login: &Login) -> bool {
        let is_reached = match self.reach {
            Reach::All => true,
            Reach::StoredUntil(time_ms) => holder.stored_ms <= time_ms,
            Reach::None => false,
        };
        is_reached && self.is(login)
    }

    /// Whether `login` has the old user, password and host.
    pub(super) fn is(&self, login: &Login) -> bool {
        login.equals(&self.login) && login.has_host_of(&self.login.key)
    }
}

/// The login for the named registry in each region's copy of the secret. There is at least one.
pub(super) struct Sources<'a>(Vec<(&'a Holder, &'a Login)>);

impl<'a> Sources<'a> {
    /// Fails if no copy has a login for `server`.
    pub(super) fn find(id: &Id, copies: &'a [Holder], server: &str) -> Result<Self> {
        let mut sources = Vec::new();
        for copy in copies {
            sources.extend(copy.login_for(server)?.map(|login| (copy, login)));
        }

        if sources.is_empty() {
            return Err(holders::no_login(id, copies));
        }
        Ok(Self(sources))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a Holder, &'a Login)> {
        self.0.iter().copied()
    }

    /// Returns a stored login, whose username the new password gets if `--docker-username` is
    /// absent. Fails if the copies have different usernames.
    pub(super) fn with_common_user(&self) -> Result<&'a Login> {
        let (first, login) = self.0[0];
        match self.0.iter().find(|(_, other)| other.username != login.username) {
            None => Ok(login),
            Some((other, _)) => Err(Failure::usage(format!(
                "the username of secret \"{}\" differs between {} and {}",
                first.id.name, first.region, other.region
            ))
            .advise("Specify the user of the new password with --docker-username")),
        }
    }

    /// The login to replace. Returns `None` if every copy already has `new`.
    pub(super) fn old_login(&self, new: &Login) -> Result<Option<OldLogin>> {
        let (done, pending): (Vec<_>, Vec<_>) = self.0.iter().copied().partition(|(_, it)| it.equals(new));
        let Some(&(first, old)) = pending.first() else { return Ok(None) };
        let (name, region) = (&first.id.name, &first.region);

        if let Some((other, _)) = pending.iter().find(|(_, login)| !login.equals(old)) {
            return Err(different_logins(first, other));
        }

        // If an earlier run was interrupted, the copies that it missed already existed during that
        // run. If all pending copies were created later, their login may never have been the old
        // one.
        let created_ms = pending.iter().map(|(copy, _)| copy.secret.create_time_ms).min();
        if let Some((rotated, _)) = done.iter().find(|(it, _)| Some(it.stored_ms) < created_ms) {
            let (namespace, server) = (&first.id.namespace, shell_word(&old.shown));
            let user = if old.username == new.username { "" } else { " --docker-username=USER" };
            return Err(Failure::local(format!(
                "secret \"{name}\" was created in {region} after {} got the new login, so its login may not \
                 be the old one",
                rotated.region
            ))
            .no_effect()
            .advise(format!(
                "Check who stored it: `pi secret history {name} -n {namespace} -r {region}`. To change only \
                 this secret: `pi secret update {name} --docker-server={server}{user} \
                 --docker-password-stdin -n {namespace} -r {region}`. To replace its login in all \
                 namespaces, repeat this command with -r {region}"
            )));
        }
        Ok(Some(OldLogin { login: old.clone(), reach: Reach::All }))
    }

    /// Whether `holder` is a copy of the named secret that lacks `new`.
    pub(super) fn is_pending(&self, holder: &Holder, new: &Login) -> bool {
        self.iter().any(|(it, login)| it.region == holder.region && it.id == holder.id && !login.equals(new))
    }
}

/// The error if two copies of the named secret disagree about the old login.
pub(super) fn different_logins(one: &Holder, other: &Holder) -> Failure {
    let (Id { namespace, name, .. }, region, elsewhere) = (&one.id, &one.region, &other.region);
    Failure::local(format!(
        "secret \"{name}\" has different logins in {region} and {elsewhere}, so the old login is unknown"
    ))
    .no_effect()
    .advise(format!(
        "Check who stored each: `pi secret history {name} -n {namespace} -r {region},{elsewhere}`. Then rotate \
         one region at a time, with -r"
    ))
}
