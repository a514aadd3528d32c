//! Combines the new logins of an update with the stored ones.
//!
//! **Invariant:** only a file and `--renew`, which replace the whole payload, can remove a login.

use pi_types::Payload;
use pi_types::docker_config::{
    LoginInfo, Logins, PERSONAL_LOGINS, missing_auth_warning, same_registry, with_dates_of,
};
use zeroize::Zeroizing;

use super::Update;
use super::mode::Mode;
use super::stored::{OldSecret, logins_of};
use crate::failure::{Failure, Result};
use crate::payload::{Accepted, accept, refusal};
use crate::secrets::guard::Difference;
use crate::secrets::personal::{self, HiddenLogin};
use crate::session::Region;

impl Update<'_> {
    /// Whether the update takes only those of Docker's logins whose registries the secret has.
    pub(super) fn takes_stored_registries(&self) -> bool {
        let options = &self.args.credential;
        options.from_docker_config && options.docker_server.is_none()
    }

    /// The payload that the region gets. Its warnings name what the user may not expect.
    pub(super) fn combine(&self, region: Region<'_>, given: &Accepted, old: &OldSecret) -> Result<Accepted> {
        let mut new = logins_of(given.payload.expose())?;
        let mut bytes = Zeroizing::new(given.payload.expose().to_vec());

        // The secret may have fewer registries here than in another region.
        if self.takes_stored_registries() && new.retain(|address| old.has_registry(address)) {
            bytes = new.to_bytes();
        }
        let dropped = old.dropped_by(&new);
        self.check_left_out(given, &dropped)?;
        // A token may replace the password of another user.
        if self.takes_stored_registries() && !self.args.renew {
            new.iter().try_for_each(|login| self.check_owner(region, old, &login))?;
        }

        let mut warnings = Vec::new();
        match self.mode {
            Mode::Replace if new.is_empty() => return Err(self.no_such_login(region, old)),
            Mode::Replace => warnings = self.check_removals(region, &dropped)?,
            Mode::Edit => self.check_edit(region, old, &new, &dropped)?,
            Mode::Password => self.check_user(old, &new)?,
            Mode::Untouched | Mode::Date(_) | Mode::Merge => {}
        }

        let is_replacement = self.mode == Mode::Replace || (self.mode == Mode::Edit && dropped.is_empty());
        if !is_replacement {
            let mut logins = logins_of(&old.payload)?;
            if self.mode == Mode::Password {
                logins.merge_passwords(&new);
            } else {
                warnings = other_users_replaced(old, &new);
                logins.merge(&new);
            }
            bytes = logins.to_bytes();
        }

        // A file without a date is the way to remove one, but options have no such meaning.
        if self.expiry.is_none() && self.args.credential.from_file.is_none() && !self.args.renew {
            bytes = with_dates_of(&old.payload, &bytes);
        }

        let too_large = |invalid| Failure::local(refusal("the updated secret", &invalid));
        let accepted = accept(&bytes, "").map_err(too_large)?;
        if !is_replacement && accepted.rewrites.is_empty() {
            warnings.extend(missing_auth_warning(accepted.payload.expose()));
        }
        Ok(Accepted { warnings, ..accepted })
    }

    /// Refuses to add a registry, and to drop a login that the caller cannot read.
    fn check_edit(&self, region: Region<'_>, old: &OldSecret, new: &Logins, dropped: &[String]) -> Result {
        let adds = new.is_empty() || new.iter().any(|login| !old.has_registry(login.address));
        if adds && !old.registries().is_empty() {
            return Err(self.no_such_login(region, old));
        }

        if old.logins.is_empty() && !dropped.is_empty() {
            return Err(Failure::usage(format!(
                "secret \"{}\" in {region} also has a login for {}, and keeping it needs the role \
                 \"access\"",
                self.id.name,
                dropped.join(", ")
            ))
            .no_effect()
            .advise(
                "Use a credential with that role, or give each registry its own secret. To replace all \
                 logins, use --from-file",
            ));
        }
        Ok(())
    }

    fn no_such_login(&self, region: Region<'_>, old: &OldSecret) -> Failure {
        Failure::usage(format!(
            "secret \"{}\" in {region} has no login for that registry, only for {}",
            self.id.name,
            old.registries().join(", ")
        ))
        .no_effect()
        .advise(
            "To add the registry, use --merge with --docker-server. To replace all logins, use --from-file, \
             or `pi apply`",
        )
    }

    /// Refuses to give a registry another user, who comes from Docker and whom the command does not
    /// name.
    fn check_owner(&self, region: Region<'_>, old: &OldSecret, login: &LoginInfo<'_>) -> Result {
        if old.logins.find(login.address).is_none_or(|stored| stored.username == login.username) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "Docker's login for {} belongs to another user than the one in secret \"{}\" in {region}",
            login.shown(),
            self.id.name
        ))
        .no_effect()
        .advise("Name the registry to update with --docker-server"))
    }

    /// Refuses a login that the mark of a personal one would hide from all machines. Options may
    /// give the same user a new password. `new` is the whole new payload.
    pub(super) async fn check_personal(&self, region: Region<'_>, old: &OldSecret, new: &Payload) -> Result {
        let Some(given) = &self.given else { return Ok(()) };
        let logins = logins_of(given.payload.expose())?;
        let others =
            logins.iter().filter(|login| self.mode == Mode::Replace || !has_user(&old.logins, login));
        let addresses = Vec::from_iter(others.map(|login| login.address));

        let change = personal::Change { addresses: &addresses, annotations: self.annotations.as_ref() };
        if !change.may_hide_login(&old.secret) {
            return Ok(());
        }

        // A whole payload needs only the role `write`, and `--merge` would make it a merge.
        let merge = if self.mode == Mode::Replace { "" } else { " --merge" };
        match change.hidden_login(&old.secret, &Difference::ask(region, &self.id, new).await?) {
            Some(HiddenLogin { why, mark }) => Err(Failure::usage(why).no_effect().advise(format!(
                "Store it in another secret. Or, to share it, add{merge} --annotation {PERSONAL_LOGINS}={mark}"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses a password whose login has changed since the command looked it up.
    fn check_user(&self, old: &OldSecret, new: &Logins) -> Result {
        if new.iter().all(|login| has_user(&old.logins, &login)) {
            return Ok(());
        }
        Err(Failure::local(format!(
            "the registry or username of secret \"{}\" was changed concurrently. Your update was not applied",
            self.id.name
        ))
        .advise("Run the command again"))
    }

    /// Refuses to skip or remove a stored login only because Docker's credential helper has failed.
    fn check_left_out(&self, given: &Accepted, dropped: &[String]) -> Result {
        let unusable =
            Vec::from_iter(dropped.iter().map(String::as_str).filter(|it| given.left_out.covers(it)));
        if unusable.is_empty() || self.args.merge {
            return Ok(());
        }
        Err(Failure::local(format!(
            "secret \"{}\" has a login for {}, but Docker's login for it is unreadable or unusable",
            self.id.name,
            unusable.join(", ")
        ))
        .no_effect()
        .advise("Fix the credential helper, or add --merge to update only the usable logins"))
    }

    /// Returns a warning for each login that a whole new payload removes. Refuses a removal that no
    /// rollback could undo.
    fn check_removals(&self, region: Region<'_>, dropped: &[String]) -> Result<Vec<String>> {
        if self.args.purge && !dropped.is_empty() {
            return Err(Failure::usage(format!(
                "--purge would erase the login for {} in region {region}, because the update has none for it",
                dropped.join(", ")
            ))
            .no_effect()
            .advise(
                "Check the registry's address, or add --merge to keep the login. If the update is right, \
                 run it without --purge. Then run an update with only --purge",
            ));
        }

        let warning =
            |registry| format!("the login for {registry} was removed, because the new payload has none");
        Ok(dropped.iter().map(warning).collect())
    }

    /// Names the logins that stay, because `--verify` tests only the new ones.
    pub(super) fn untested(&self, old: &OldSecret) -> Option<String> {
        if self.mode == Mode::Replace || !self.args.verify.is_wanted() {
            return None;
        }

        let new = logins_of(self.given.as_ref()?.payload.expose()).ok()?;
        let is_replaced = |login: &LoginInfo<'_>| match self.mode {
            Mode::Password => has_user(&new, login),
            _ => new.find(login.address).is_some(),
        };
        let kept = Vec::from_iter(old.logins.iter().filter(|it| !is_replaced(it)).map(|it| it.shown()));
        (!kept.is_empty()).then(|| format!("the unchanged logins for {} were not tested", kept.join(", ")))
    }
}

/// A warning for each login of another user that a merge replaces, because it is stored under
/// another address of the same registry.
fn other_users_replaced(old: &OldSecret, new: &Logins) -> Vec<String> {
    let replaced = old.logins.dropped_by(new).filter_map(|old| {
        let new = new.find(old.address).filter(|new| new.username != old.username)?;
        Some(format!(
            "the login for {} was also replaced, because {} is another address of the same registry",
            old.shown(),
            new.shown()
        ))
    });
    replaced.collect()
}

/// Whether `logins` has an entry with the registry and username of `login`.
fn has_user(logins: &Logins, login: &LoginInfo<'_>) -> bool {
    logins
        .iter()
        .any(|stored| same_registry(stored.address, login.address) && stored.username == login.username)
}
