//! Seals (encrypts) payloads before they are proposed, and opens (decrypts) them after a read.
//!
//! The state machine, the log, snapshots, backups and peers see only sealed bytes. `pi-seal`
//! implements the encryption, with keys derived from the region's seeds. These random secrets are
//! stored wrapped (encrypted) by the KMS. `operations::keys` unwraps them into the keyring.
//!
//! **Invariant:** no unsealed payload is proposed, and no payload stored unsealed is returned.

mod check;
pub(crate) mod counted;
pub(crate) mod retries;
pub mod wrapped;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use pi_proto::admin::v1::SealStatus;
use pi_seal::health::{State, Unavailable};
use pi_seal::kms::monitor::Monitor;
use pi_seal::{Keyring, OpenError, SealContext, SealError};
use pi_state::SealedPayload;
use pi_types::SeedId;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// Why a payload was not sealed or opened. Never contains payload bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The KMS or a seed is unavailable on this node, but another node may succeed. The text
    /// includes the remedy.
    #[error("{0}")]
    Unavailable(String),
    /// Permanent: the stored bytes are corrupt, belong to another secret or have an unknown format.
    #[error("{0}")]
    DoesNotOpen(OpenError),
}

impl From<Unavailable> for Error {
    fn from(unavailable: Unavailable) -> Self {
        Self::Unavailable(unavailable.to_string())
    }
}

/// Seals and opens the payloads that this node serves.
pub(crate) struct Sealing {
    monitor: Monitor,
    keyring: watch::Sender<Arc<Keyring>>,
    /// Why the last attempt to unwrap the region's seeds failed.
    open_error: Mutex<Option<String>>,
    /// Why the leader failed to create or rewrap a seed. It is only reported in the status.
    leader_error: Mutex<Option<String>>,
    /// Why the KMS no longer unwraps a seed that is in the keyring. It is only reported, too.
    seed_refusal: Mutex<Option<String>>,
    has_all_seeds: AtomicBool,
}

impl Sealing {
    /// Starts without seeds.
    pub(crate) fn new(monitor: Monitor) -> Self {
        let keyring = watch::Sender::new(Arc::new(Keyring::system()));
        Self {
            monitor,
            keyring,
            open_error: Mutex::new(None),
            leader_error: Mutex::new(None),
            seed_refusal: Mutex::new(None),
            has_all_seeds: AtomicBool::new(false),
        }
    }

    /// The KMS and its health.
    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// The currently open seeds.
    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.borrow().clone()
    }

    /// Replaces the keyring. `open_error` explains why any stored seeds are missing from it.
    pub(crate) fn publish(&self, keyring: Keyring, open_error: Option<String>) {
        *self.open_error.lock() = open_error;
        self.keyring.send_replace(Arc::new(keyring));
    }

    pub(crate) fn has_unopened_seeds(&self) -> bool {
        self.open_error.lock().is_some()
    }

    /// Whether the last complete attempt to unwrap the stored seeds found some, and left none out.
    /// It stays true while the node unwraps the new seed of a rotation.
    pub(crate) fn has_all_seeds(&self) -> bool {
        self.has_all_seeds.load(Ordering::Relaxed)
    }

    /// Marks the end of an attempt to unwrap the stored seeds, whose result is published.
    pub(crate) fn finish_unwrapping(&self) {
        let has_all = !self.has_unopened_seeds() && self.keyring.borrow().active().is_some();
        self.has_all_seeds.store(has_all, Ordering::Relaxed);
    }

    /// Seals with the active seed, and returns that seed's id too. After a start or a bootstrap it
    /// waits until the deadline for the seed, unless unwrapping has already failed.
    pub(crate) async fn seal(
        &self,
        context: &SealContext<'_>,
        plaintext: &[u8],
        deadline: Instant,
    ) -> Result<(SeedId, Vec<u8>), Error> {
        self.monitor.may_write()?;
        let keyring = self.await_seed(deadline).await;
        let seed_id = keyring.active().ok_or_else(|| self.no_seed())?;
        match keyring.seal(context, plaintext) {
            Ok(sealed) => Ok((seed_id, sealed)),
            Err(SealError::NoActiveSeed) => Err(self.no_seed()),
            Err(error @ SealError::NoRandomness(_)) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// Opens a stored payload. Waits until the deadline if its seed is still being unwrapped.
    pub(crate) async fn open(
        &self,
        context: &SealContext<'_>,
        payload: &SealedPayload,
        deadline: Instant,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let sealed = &payload.sealed;
        let seed_id = pi_seal::seed_id_of(sealed).map_err(Error::DoesNotOpen)?;
        if seed_id != payload.seed_id {
            // The sealed bytes name another seed than their record does. Only the record's seed is
            // certain to exist, so do not wait for the other one.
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
    pub(crate) async fn await_other_seed(&self, retired: SeedId, deadline: Instant) -> Result<(), Error> {
        self.keyring_where(|keyring| keyring.active().is_some_and(|active| active != retired), deadline)
            .await;
        let cause = "the region's encryption seed was rotated, and this node has not loaded the new seed yet";
        if Instant::now() < deadline { Ok(()) } else { Err(Error::Unavailable(cause.to_owned())) }
    }

    pub(crate) fn can_seal(&self) -> bool {
        self.monitor.may_write().is_ok() && self.keyring.borrow().active().is_some()
    }

    pub(crate) fn can_open(&self) -> bool {
        self.monitor.may_read().is_ok()
            && !self.has_unopened_seeds()
            && self.keyring.borrow().active().is_some()
    }

    /// The KMS's health and any errors about seeds, for operators.
    pub(crate) fn status(&self) -> SealStatus {
        let (state, line) = self.monitor.describe();
        let more = [self.open_error.lock().clone(), self.leader_error.lock().clone()];
        let detail = more.into_iter().flatten().fold(line, |line, more| format!("{line}; {more}"));
        let loading =
            state == State::Healthy && !self.has_unopened_seeds() && self.keyring.borrow().active().is_none();
        let state = state.as_str().to_owned();
        let key_ids = self.monitor.kms().loaded_keys();
        let seed_refusal = self.seed_refusal.lock().clone().unwrap_or_default();
        SealStatus {
            state,
            detail,
            seals: self.can_seal(),
            opens: self.can_open(),
            loading,
            key_ids,
            seed_refusal,
        }
    }

    pub(crate) fn set_leader_error(&self, leader_error: Option<String>) {
        *self.leader_error.lock() = leader_error;
    }

    /// Waits until a seed is active, unwrapping has failed, or the deadline passes.
    pub(crate) async fn await_seed(&self, deadline: Instant) -> Arc<Keyring> {
        self.keyring_where(|keyring| keyring.active().is_some(), deadline).await
    }

    /// Returns the keyring once `wanted` holds, unwrapping has failed, or the deadline passes.
    async fn keyring_where(&self, wanted: impl Fn(&Keyring) -> bool, deadline: Instant) -> Arc<Keyring> {
        let now = self.keyring();
        if wanted(&now) {
            return now;
        }
        let mut changes = self.keyring.subscribe();
        let ready = changes.wait_for(|keyring| wanted(keyring) || self.has_unopened_seeds());
        // After a timeout, the caller detects the missing seed.
        let _ = tokio::time::timeout_at(deadline.into(), ready).await;
        self.keyring()
    }

    fn no_seed(&self) -> Error {
        let not_yet = || "this node has not loaded the region's encryption seed yet".to_owned();
        Error::Unavailable(self.open_error.lock().clone().unwrap_or_else(not_yet))
    }
}

#[cfg(test)]
mod tests;
