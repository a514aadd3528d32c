//! The test that a rotation runs unasked: it finds a mistyped password before every secret has it.
//!
//! **Invariant:** the old login is tested first. A mistyped new one may lock the account, and the
//! old one would then seem revoked.
//! **Invariant:** a rotation stops only if the new login gets 429, or if the registry refuses it
//! and not the old one. So neither an outage nor a revoked old password blocks a repair.

use std::time::Duration;

use pi_types::Payload;
use pi_types::docker_config::Keyring;
use tokio::time::timeout;

use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::secrets::holders::login::Login;
use crate::secrets::verify::{RegistryArgs, Verdict, Verifier};

/// The limit for the test of each login. A slow answer for the old one takes no time from the new.
const TIMEOUT: Duration = Duration::from_secs(5);

const THROTTLED: &str = "429 Too Many Requests";
/// Why a registry may not accept a right login. ACR needs 60 s for a new password.
const OTHER_CAUSES: &str = "The account may be locked after failed logins, and a new password may need a \
    minute to work";

/// The warning that the registry does not accept a login which the rotation stores all the same.
pub(super) struct Unaccepted(pub String);

/// Tests the only login of `new`, for `registry`. `old` is `None` if the rotation has nothing to
/// replace. Warns if the test proves nothing.
pub(super) async fn check(
    registry: &str,
    new: &Payload,
    old: Option<&Login>,
    options: &RegistryArgs,
    cx: &Context,
) -> Result<Option<Unaccepted>> {
    let untested = |why: &str| {
        cx.warn(&format!("{registry}: the new password is untested: {why}"));
        Ok(None)
    };
    let verifier = match Verifier::new(options, None, "--verify-image", cx) {
        Ok(verifier) => verifier,
        Err(failure) if options.registry_ca.is_some() => return Err(failure),
        Err(failure) => return untested(&failure.to_string()),
    };

    let old = match old {
        Some(old) => Some(test(&verifier, &old.to_keyring()).await),
        None => None,
    };
    let new = test(&verifier, &Keyring::parse([new.expose()]).unwrap_or_default()).await;

    let refuses = format!("{registry} refuses the new login");
    let throttles = format!("{registry} answers the new login with {THROTTLED}");
    let unaccepted = |cause: String| {
        Ok(Some(Unaccepted(format!(
            "{cause}, so pulls may fail. Check the username and the password. {OTHER_CAUSES}"
        ))))
    };
    let stop = |cause: String, way_out: &str| {
        let advice = format!("Check the username and the password. {OTHER_CAUSES}. {way_out}");
        Err(Failure::local(cause).no_effect().advise(advice))
    };
    let wait = "Repeat this command later. To store the login without this test, add --force";

    match (new, old) {
        (Verdict::Accepted, _) => Ok(None),
        (Verdict::Unknown(why), _) => untested(&why),
        (Verdict::Throttled, None) => unaccepted(throttles),
        // The test of a revoked password would start the same lock in each run.
        (Verdict::Throttled, Some(Verdict::Refused)) => stop(
            format!("{throttles}, after it has refused the old one"),
            "Repeat this command later with --verify, which tests only the new login, or now with --force",
        ),
        (Verdict::Throttled, Some(_)) => stop(throttles, wait),
        (Verdict::Refused, None) => unaccepted(refuses),
        (Verdict::Refused, Some(Verdict::Refused)) => unaccepted(format!("{refuses}, and the old one too")),
        (Verdict::Refused, Some(Verdict::Accepted)) => stop(format!("{refuses}, but not the old one"), wait),
        (Verdict::Refused, Some(Verdict::Throttled)) => {
            stop(format!("{refuses}, and the old one is untested: {THROTTLED}"), wait)
        }
        (Verdict::Refused, Some(Verdict::Unknown(why))) => {
            stop(format!("{refuses}, and the old one is untested: {why}"), wait)
        }
    }
}

/// Tests the only login of `keyring`.
async fn test(verifier: &Verifier, keyring: &Keyring) -> Verdict {
    let Some(login) = keyring.entries().find(|it| !it.has_only_a_token) else {
        return Verdict::Unknown("a test needs a username and a password".to_owned());
    };

    let silent = |_| Verdict::Unknown(format!("the registry did not respond within {} s", TIMEOUT.as_secs()));
    timeout(TIMEOUT, verifier.verdict(login)).await.unwrap_or_else(silent)
}
