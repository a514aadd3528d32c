//! Reloads certificates without a restart, and warns before they expire.
//!
//! Open connections keep the certificate that they started with.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use pi_auth::tls::{Material, Reload};
use pi_runtime::shutdown::Shutdown;
use pi_runtime::time::now_ms;

use crate::Security;

const POLL_EVERY: Duration = Duration::from_secs(3);
const DAY_MS: i64 = 86_400_000;

/// A supervised task that reloads the files of `security` until `stop`. In plaintext it only waits.
/// Files that cannot be used are logged, and the loaded ones stay in use.
pub async fn follow(security: Security, stop: Shutdown) -> Result<(), Infallible> {
    match &security {
        Security::Tls(material) => _ = stop.run(follow_files(material)).await,
        Security::Plaintext => stop.requested().await,
    }
    Ok(())
}

pub(crate) async fn follow_files(material: &Arc<Material>) {
    let mut failure = None;
    let mut warn_at_ms = 0;
    warn_of_skipped(material);
    loop {
        if now_ms() >= warn_at_ms && warn_of_expiry(material) {
            warn_at_ms = now_ms() + DAY_MS;
        }
        next_poll().await;
        let polled = material.clone();
        // The files may be on a slow file system.
        match tokio::task::spawn_blocking(move || polled.poll()).await {
            Ok(Ok(Reload::Unchanged)) | Err(_) => {}
            Ok(Ok(Reload::Reloaded)) => {
                (failure, warn_at_ms) = (None, 0);
                let valid_until_ms = material.not_after_ms();
                let valid_until = valid_until_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
                let valid_until = valid_until.map(tracing::field::display);
                tracing::info!(valid_until, valid_until_ms, "reloaded the TLS certificates");
                warn_of_skipped(material);
            }
            Ok(Err(error)) => {
                // Compare kinds, not texts: a text such as "expired 5 s ago" changes at every poll.
                let kind = std::mem::discriminant(&error);
                if failure.replace(kind) != Some(kind) {
                    let error = material.failure();
                    tracing::warn!(error, "cannot load the new TLS certificates; keeping the old ones");
                }
            }
        }
    }
}

/// Waits until files are due to be read again, or for SIGHUP.
pub(crate) async fn next_poll() {
    _ = tokio::time::timeout(POLL_EVERY, pi_runtime::reload::requested()).await;
}

fn warn_of_skipped(material: &Material) {
    if let Some(warning) = material.skipped() {
        tracing::warn!("{warning}");
    }
}

/// Logs each certificate that has expired or soon will. Returns whether there was one.
fn warn_of_expiry(material: &Material) -> bool {
    let now_ms = now_ms();
    let mut warned = false;
    for (what, expiry) in [("this process's certificate", material.expiry()), ("a CA", material.ca_expiry())]
    {
        let Some(expiry) = expiry.filter(|expiry| expiry.is_near(now_ms)) else { continue };
        let name = material.name_of(expiry);
        let days_left = (expiry.end_ms - now_ms) / DAY_MS;
        if expiry.end_ms <= now_ms {
            tracing::error!(what, name, "certificate has expired: new connections fail until it is replaced");
        } else {
            tracing::warn!(what, name, %days_left, "certificate expires soon: issue a new one and replace the files");
        }
        warned = true;
    }
    warned
}
