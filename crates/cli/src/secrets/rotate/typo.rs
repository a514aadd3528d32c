//! The test that a rotation runs unasked: it finds a mistyped password before every secret has it.
//!
//! **Invariant:** only a registry that refuses the new login, and not the old one, stops a
//! rotation. So neither an outage of the registry nor a revoked old password blocks a repair.

use std::time::Duration;

use pi_types::Payload;
use pi_types::docker_config::Keyring;
use tokio::time::{Instant, timeout_at};

use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::secrets::holders::login::Login;
use crate::secrets::verify::{RegistryArgs, Verdict, Verifier};

/// The limit for the tests of both logins together.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Tests the only login of `new`. Warns if the test proves nothing.
pub(super) async fn check(new: &Payload, old: &Login, options: &RegistryArgs, cx: &Context) -> Result {
    let registry = &old.shown;
    let untested = |why: &str| cx.warn(&format!("{registry}: the new password is untested: {why}"));
    let verifier = match Verifier::new(options, None, "--verify-image", cx) {
        Ok(verifier) => verifier,
        Err(failure) if options.registry_ca.is_some() => return Err(failure),
        Err(failure) => {
            untested(&failure.to_string());
            return Ok(());
        }
    };

    let deadline = Instant::now() + TIMEOUT;
    let test = async |keyring: Option<Keyring>| {
        let Some(login) = keyring.iter().flat_map(Keyring::entries).find(|it| !it.has_only_a_token) else {
            return Verdict::Unknown("a test needs a username and a password".to_owned());
        };
        let silent =
            || Verdict::Unknown(format!("the registry did not respond within {} s", TIMEOUT.as_secs()));
        timeout_at(deadline, verifier.verdict(login)).await.unwrap_or_else(|_| silent())
    };

    match test(Keyring::parse([new.expose()]).ok()).await {
        Verdict::Accepted => {}
        Verdict::Unknown(why) => untested(&why),
        Verdict::Refused if test(Some(old.to_keyring())).await == Verdict::Refused => {
            untested("the registry refuses it, and the old password too");
        }
        Verdict::Refused => {
            return Err(Failure::local(format!("{registry} refuses the new login, but not the old one"))
                .no_effect()
                .advise(
                    "Check the username and the password. If the registry will accept them only later, add \
                     --force",
                ));
        }
    }
    Ok(())
}
