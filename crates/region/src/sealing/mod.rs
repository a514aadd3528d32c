//! Where a payload is sealed before it is proposed and opened after it is read, with the seeds that this node holds open.
//!
//! The state machine, the log, snapshots, backups and peers see sealed bytes only. How bytes are sealed is `pi-seal`'s; which
//! seeds the region has is replicated state. `operations::keys` opens them for this module.
//!
//! **Invariant:** nothing unsealed is proposed, and nothing that was stored unsealed is given out.

pub mod counted;
pub mod wrapped;

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use pi_proto::admin::v1::SealStatus;
use pi_seal::health::Unavailable;
use pi_seal::kms::monitor::Monitor;
use pi_seal::{Keyring, OpenError, SealContext, SealError};
use pi_state::SealedPayload;
use pi_types::SeedId;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// Why a payload was not sealed or opened. Never shows any of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This node may not, or cannot at present; another one might. What to do is in the cause.
    #[error("{0}")]
    Unavailable(String),
    /// The stored bytes were sealed for something else, were changed, or are of another format. Stays so.
    #[error("{0}")]
    DoesNotOpen(OpenError),
}

impl From<Unavailable> for Error {
    fn from(unavailable: Unavailable) -> Self {
        Self::Unavailable(unavailable.to_string())
    }
}

/// Seals and opens the payloads that this node serves.
pub struct Sealing {
    monitor: Monitor,
    keyring: watch::Sender<Arc<Keyring>>,
    /// Why seeds of the region are not open on this node, as the last try found.
    trouble: Mutex<Option<String>>,
    /// What the leader could not do for the seeds; harms nothing yet.
    concern: Mutex<Option<String>>,
}

impl Sealing {
    /// With a KMS, not polled yet, and no seeds.
    pub fn new(monitor: Monitor) -> Self {
        let keyring = watch::Sender::new(Arc::new(Keyring::system()));
        Self { monitor, keyring, trouble: Mutex::new(None), concern: Mutex::new(None) }
    }

    /// The KMS and how it is.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// The seeds that are open now.
    pub fn keyring(&self) -> Arc<Keyring> {
        self.keyring.borrow().clone()
    }

    /// Replaces the seeds, and tells why others are not open.
    pub(crate) fn publish(&self, keyring: Keyring, trouble: Option<String>) {
        *self.trouble.lock() = trouble;
        self.keyring.send_replace(Arc::new(keyring));
    }

    /// Whether seeds of the region are known not to open.
    pub(crate) fn has_unopened_seeds(&self) -> bool {
        self.trouble.lock().is_some()
    }

    /// Seals with the active seed, which is told with the result. A node that just started, or a region that was just formed,
    /// has one in a moment: that is waited for until the deadline, unless it is known why there is none.
    pub async fn seal(
        &self,
        context: &SealContext<'_>,
        plaintext: &[u8],
        deadline: Instant,
    ) -> Result<(SeedId, Vec<u8>), Error> {
        self.monitor.may_write()?;
        let keyring = self.settled(deadline).await;
        let seed_id = keyring.active().ok_or_else(|| self.no_seed())?;
        match keyring.seal(context, plaintext) {
            Ok(sealed) => Ok((seed_id, sealed)),
            Err(SealError::NoActiveSeed) => Err(self.no_seed()),
            Err(error @ SealError::NoRandomness(_)) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// Opens a stored payload. A seed that this node is about to open is waited for until the deadline.
    pub async fn open(
        &self,
        context: &SealContext<'_>,
        payload: &SealedPayload,
        deadline: Instant,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let sealed = &payload.sealed;
        let seed_id = pi_seal::seed_id_of(sealed).map_err(Error::DoesNotOpen)?;
        if seed_id != payload.seed_id {
            // The state keeps every seed that it counts a payload for; another one would be waited for in vain.
            return Err(Error::DoesNotOpen(OpenError::DoesNotOpen));
        }
        self.monitor.may_read()?;
        let keyring = self.keyring_where(|keyring| keyring.contains(seed_id), deadline).await;
        keyring.open(context, sealed).map_err(|error| match error {
            OpenError::UnknownSeed { .. } => self.no_seed(),
            error => Error::DoesNotOpen(error),
        })
    }

    /// Waits until a seed other than `retired` is active, or is known not to open.
    pub async fn await_other_seed(&self, retired: SeedId, deadline: Instant) -> Result<(), Error> {
        self.keyring_where(|keyring| keyring.active().is_some_and(|it| it != retired), deadline).await;
        let cause = "the region's key was rotated, and this node has not opened the new seed yet";
        if Instant::now() < deadline { Ok(()) } else { Err(Error::Unavailable(cause.to_owned())) }
    }

    /// Whether payloads are sealed now, as far as is known without trying.
    pub fn can_seal(&self) -> bool {
        self.monitor.may_write().is_ok() && self.keyring.borrow().active().is_some()
    }

    /// Whether payloads are opened now.
    pub fn can_open(&self) -> bool {
        self.monitor.may_read().is_ok()
            && !self.has_unopened_seeds()
            && self.keyring.borrow().active().is_some()
    }

    /// How the KMS is, and a line for operators that also tells which seeds are not open and why.
    pub fn status(&self) -> SealStatus {
        let (state, line) = self.monitor.describe();
        let more = [self.trouble.lock().clone(), self.concern.lock().clone()];
        let detail = more.into_iter().flatten().fold(line, |line, more| format!("{line}; {more}"));
        let state = state.as_str().to_owned();
        SealStatus { state, detail, seals: self.can_seal(), opens: self.can_open() }
    }

    /// Notes what operators should see although nothing is refused for it yet.
    pub(crate) fn note(&self, concern: Option<String>) {
        *self.concern.lock() = concern;
    }

    /// Waits until this node seals, or it is known why not, or the deadline.
    pub async fn settled(&self, deadline: Instant) -> Arc<Keyring> {
        self.keyring_where(|keyring| keyring.active().is_some(), deadline).await
    }

    /// The keyring as soon as it is as wanted; as it is when that is not to be expected, or at the deadline.
    async fn keyring_where(&self, wanted: impl Fn(&Keyring) -> bool, deadline: Instant) -> Arc<Keyring> {
        let now = self.keyring();
        if wanted(&now) {
            return now;
        }
        let mut changes = self.keyring.subscribe();
        let settled = changes.wait_for(|keyring| wanted(keyring) || self.has_unopened_seeds());
        // At the deadline the caller finds what is missing.
        let _ = tokio::time::timeout_at(deadline.into(), settled).await;
        self.keyring()
    }

    fn no_seed(&self) -> Error {
        let not_yet = || "this node has not opened the region's seed yet".to_owned();
        Error::Unavailable(self.trouble.lock().clone().unwrap_or_else(not_yet))
    }
}

#[cfg(test)]
mod tests;
