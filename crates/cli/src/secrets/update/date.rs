//! `pi secret update --expires` without a new login: changes only the date of a stored one.
//!
//! The date is in the payload, so this reads the payload, and stores it as a new version.

use super::Update;
use super::stored::OldSecret;
use crate::failure::{Failure, Result};
use crate::payload::{Accepted, Expiry, accept, refusal};
use crate::session::Region;

impl Update<'_> {
    /// The stored payload with the new date. Fails if it has no single login to give the date to.
    pub(super) fn with_new_date(
        &self,
        region: Region<'_>,
        expiry: Expiry,
        old: &OldSecret,
    ) -> Result<Accepted> {
        let place = format!("secret \"{}\" in {region}", self.id.name);
        let dated = expiry.set_in(&old.payload, self.args.credential.docker_server.as_deref(), &place)?;

        let too_large = |invalid| Failure::local(refusal(&format!("{place}, with the date"), &invalid));
        accept(&dated, "").map_err(too_large)
    }
}

/// The note after a change of only the date. `rewrites` are those of [`Accepted`].
pub(super) fn note(rewrites: &[String]) -> String {
    let rewritten = String::from_iter(rewrites.iter().map(|how| format!(". The payload {how}")));
    format!(
        "the password stays, but a change of the date stores a new version, so a rollback without \
         --to-revision undoes only the date{rewritten}"
    )
}
