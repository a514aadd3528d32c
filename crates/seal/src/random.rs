//! Where randomness comes from: injected, so that a simulation draws its own.

use rand::TryRngCore as _;
use rand::rngs::OsRng;

/// A source of bytes that nobody can predict.
///
/// Two seals with the same bytes from here are the same key and nonce, so an implementation that repeats itself is for
/// tests and simulation alone.
pub trait Random: Send + Sync + 'static {
    /// Fills `bytes`.
    /// After an error, they must not be used.
    fn fill(&self, bytes: &mut [u8]) -> Result<(), NoRandomness>;
}

/// The source of randomness failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the operating system gave no randomness")]
pub struct NoRandomness;

/// The operating system's generator, asked each time. The only one in production.
///
/// A generator within the process would repeat itself in each copy of a machine that is resumed from one snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemRandom;

impl Random for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), NoRandomness> {
        OsRng.try_fill_bytes(bytes).map_err(|_| NoRandomness)
    }
}
