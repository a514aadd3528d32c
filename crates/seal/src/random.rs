//! The source of randomness for keys and nonces. A trait, so that simulations can replace it.

use rand::TryRng as _;
use rand::rngs::SysRng;

/// A cryptographically secure random number generator.
///
/// Repeated output would reuse a key and nonce, so deterministic implementations are for tests
/// only.
pub trait Random: Send + Sync + 'static {
    /// Fills `bytes`. After an error, they must not be used.
    fn fill(&self, bytes: &mut [u8]) -> Result<(), NoRandomness>;
}

/// The source of randomness failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot get random bytes from the operating system")]
pub struct NoRandomness;

/// Calls the operating system's generator every time. The only implementation used in production.
///
/// An in-process generator would repeat its output in machines resumed from the same snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemRandom;

impl Random for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), NoRandomness> {
        SysRng.try_fill_bytes(bytes).map_err(|_| NoRandomness)
    }
}
