//! Derives from the options what an update does with the stored logins.

use super::SecretUpdateArgs;
use crate::payload::Expiry;

/// What an update does with the stored logins.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Untouched,
    /// Changes only the date of a login.
    Date(Expiry),
    /// Changes only the password of a login.
    Password,
    /// Changes the logins for registries that the secret has.
    Edit,
    /// Changes or adds logins.
    Merge,
    /// Replaces the whole payload.
    Replace,
}

impl Mode {
    /// The mode of an update that has a new login.
    pub(super) fn of(args: &SecretUpdateArgs) -> Mode {
        let options = &args.credential;
        if options.from_file.is_none() && !options.from_docker_config && options.docker_username.is_none() {
            Mode::Password
        } else if args.merge {
            Mode::Merge
        } else if options.from_file.is_some() || args.renew {
            Mode::Replace
        } else {
            Mode::Edit
        }
    }
}
