//! Finds the login that a rotation replaces, in the copies of the secret that the user has named.
//!
//! Every holder of that login gets the new password. A writer in one region must not be able to
//! choose it, so all regions that lack the new login must agree on the old one.

use crate::commands::holders::login::Login;
use crate::commands::holders::{self, Holder};
use crate::failure::{Failure, Result};
use crate::object::Id;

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

    /// The stored login whose user also has the new password, if the command names no user.
    pub(super) fn with_common_user(&self) -> Result<&'a Login> {
        let (first, login) = self.0[0];
        match self.0.iter().find(|(_, other)| other.username != login.username) {
            None => Ok(login),
            Some((other, _)) => Err(Failure::usage(format!(
                "the username of secret \"{}\" differs between {} and {}. Specify the user of the new \
                 password with --docker-username",
                first.id.name, first.region, other.region
            ))),
        }
    }

    /// The login to replace. Returns `None` if every copy already has `new`.
    pub(super) fn old_login(&self, new: &Login) -> Result<Option<&'a Login>> {
        let (done, pending): (Vec<_>, Vec<_>) = self.0.iter().copied().partition(|(_, it)| it.equals(new));
        let Some(&(first, old)) = pending.first() else { return Ok(None) };
        let (name, region) = (&first.id.name, &first.region);

        if let Some((other, _)) = pending.iter().find(|(_, login)| !login.equals(old)) {
            return Err(Failure::local(format!(
                "secret \"{name}\" has different logins in {region} and {0}, so the old login is unknown. \
                 Nothing was changed. Check who stored each: `pi secret history {name} -n {1} -r \
                 {region},{0}`. Then rotate one region at a time, with -r",
                other.region, first.id.namespace
            )));
        }

        // An unfinished rotation leaves behind only copies that already existed.
        let created_ms = pending.iter().map(|(copy, _)| copy.secret.create_time_ms).min();
        if let Some((rotated, _)) = done.iter().find(|(it, _)| Some(it.secret.update_time_ms) < created_ms) {
            return Err(Failure::local(format!(
                "secret \"{name}\" was created in {region} after {} got the new login, so its login may not \
                 be the old one. Nothing was changed. Check who stored it: `pi secret history {name} -n {} \
                 -r {region}`. To replace it, repeat this command with -r {region}",
                rotated.region, first.id.namespace
            )));
        }
        Ok(Some(old))
    }

    /// Whether a second run would take the old login from this secret.
    pub(super) fn depend_on(&self, holder: &Holder, old: &Login) -> bool {
        self.0.iter().any(|(it, login)| it.region == holder.region && it.id == holder.id && login.equals(old))
    }
}
