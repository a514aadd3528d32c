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
    pub(super) fn old_login(&self, new: &Login) -> Result<Option<&'a Login>> {
        let (done, pending): (Vec<_>, Vec<_>) = self.0.iter().copied().partition(|(_, it)| it.equals(new));
        let Some(&(first, old)) = pending.first() else { return Ok(None) };
        let (name, region) = (&first.id.name, &first.region);

        if let Some((other, _)) = pending.iter().find(|(_, login)| !login.equals(old)) {
            let (elsewhere, namespace) = (&other.region, &first.id.namespace);
            return Err(Failure::local(format!(
                "secret \"{name}\" has different logins in {region} and {elsewhere}, so the old login is \
                 unknown"
            ))
            .no_effect()
            .advise(format!(
                "Check who stored each: `pi secret history {name} -n {namespace} -r {region},{elsewhere}`. \
                 Then rotate one region at a time, with -r"
            )));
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
        Ok(Some(old))
    }

    /// Whether a second run would take the old login from this secret.
    pub(super) fn depend_on(&self, holder: &Holder, old: &Login) -> bool {
        self.0.iter().any(|(it, login)| it.region == holder.region && it.id == holder.id && login.equals(old))
    }
}
