//! New certificates without a restart: looks at the files every few seconds, and tells how it went.
//!
//! New connections use the new certificate; those that there are go on with the old one.

use std::convert::Infallible;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use pi_auth::tls::{Material, Reload};
use pi_runtime::shutdown::Shutdown;

use crate::Security;

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// From this long before a certificate's end on, its coming is told once a day.
const WARN_BEFORE: Duration = Duration::from_secs(21 * 86_400);
const TELL_EVERY: Duration = Duration::from_secs(86_400);

/// Follows the files of `security` until `stop`; a task for a supervisor. In plaintext it only waits.
/// Files that cannot be used are logged, and the loaded ones stay in use.
pub async fn follow(security: Security, stop: Shutdown) -> Result<(), Infallible> {
    let Security::Tls(material) = security else {
        stop.requested().await;
        return Ok(());
    };
    let stopped = stop.requested();
    tokio::pin!(stopped);
    let mut failure = None;
    let mut told = None;
    loop {
        if due(told) {
            told = tell_end(&material).then(SystemTime::now);
        }
        tokio::select! {
            () = &mut stopped => return Ok(()),
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = pi_runtime::reload::requested() => {}
        }
        let looked_at = material.clone();
        // Off the threads that serve: the files may lie on a slow file system.
        let Ok(result) = tokio::task::spawn_blocking(move || looked_at.poll()).await else { continue };
        match result {
            Ok(Reload::Unchanged) => {}
            Ok(Reload::Reloaded) => {
                failure = None;
                told = None;
                let valid_until_ms = material.not_after_ms();
                let valid_until = valid_until_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
                let valid_until = valid_until.map(tracing::field::display);
                tracing::info!(valid_until, valid_until_ms, "new certificates are in use");
            }
            Err(error) => {
                // Once for each kind of error. The texts differ from poll to poll if they name an age.
                let kind = std::mem::discriminant(&error);
                if failure.replace(kind) != Some(kind) {
                    let error = material.failure();
                    tracing::warn!(error, "new certificates cannot be used; the old ones stay");
                }
            }
        }
    }
}

fn due(told: Option<SystemTime>) -> bool {
    told.is_none_or(|at| at.elapsed().is_ok_and(|since| since >= TELL_EVERY))
}

/// Says when an end is near. Returns whether it is.
fn tell_end(material: &Material) -> bool {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let mut near = false;
    for (what, end_ms) in
        [("this process's certificate", material.not_after_ms()), ("a CA", material.ca_not_after_ms())]
    {
        let Some(end_ms) = end_ms.and_then(|end_ms| u128::try_from(end_ms).ok()) else { continue };
        let left_ms = end_ms.saturating_sub(now_ms);
        if left_ms == 0 {
            tracing::error!(what, "has expired: no new connection will be accepted until it is replaced");
            near = true;
        } else if left_ms < WARN_BEFORE.as_millis() {
            let days_left = left_ms / 86_400_000;
            tracing::warn!(what, days_left, "expires soon: issue a new one and replace the files");
            near = true;
        }
    }
    near
}
