//! The providers that wrap (encrypt) and unwrap a region's seeds, from which payload keys derive.
//!
//! There are two providers: a [`key_file`] on the node, and a Kubernetes KMS v2 plugin on a unix
//! socket. A node calls its provider at the start, when the region's seeds change, and for periodic
//! checks, but never for a payload. `health` decides how long a good status counts.
//!
//! **Invariant:** no error of this module shows a seed or a key.

#[cfg(any(test, feature = "testing"))]
pub mod fake;
pub mod key_file;
pub mod monitor;
pub(crate) mod plugin;
mod wire;

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::random::{NoRandomness, Random};
use crate::seed::{Seed, SeedId, WrappedSeed};

/// The status of a healthy provider. An unhealthy provider returns an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The current wrapping key. When it changes, the seeds must be rewrapped.
    pub key_id: String,
    /// The protocol's version, for operators.
    pub version: String,
}

/// The result of [`Kms::wrap`]. Stored as part of a [`WrappedSeed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrapped {
    /// The key that wrapped the seed.
    pub key_id: String,
    /// The wrapped seed.
    pub ciphertext: Vec<u8>,
    /// Metadata that the provider needs for unwrapping.
    pub annotations: BTreeMap<String, Vec<u8>>,
}

/// Wraps and unwraps seeds. Implementations enforce their own timeouts.
#[tonic::async_trait]
pub trait Kms: Send + Sync + 'static {
    /// The provider's name in the configuration and in wrapped seeds, such as "key-file".
    fn name(&self) -> &'static str;

    /// Checks the provider's health and returns its current key.
    async fn status(&self) -> Result<Status, Error>;

    /// The ids of the loaded keys, the current one first. Empty if the provider does not list them.
    fn loaded_keys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Wraps a seed with the current key.
    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, Error>;

    /// Unwraps a seed with the key that it names. Use [`unwrap_seed`], which checks the result.
    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, Error>;
}

/// Why a call to a provider failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The provider is unreachable, timed out, or returned an error. Worth retrying.
    #[error("KMS \"{provider}\" at {endpoint} is unavailable: {why}")]
    Unavailable {
        /// The provider's [`Kms::name`].
        provider: &'static str,
        /// The socket or file.
        endpoint: String,
        /// The cause.
        why: String,
        /// Whether the provider was too slow, so that its answer is unknown.
        is_timeout: bool,
    },
    /// The plugin at this endpoint reports that it cannot serve. Worth retrying.
    #[error("KMS \"kms-v2\" at {0} reports that it is unhealthy: {1}")]
    Unhealthy(String, String),
    /// The plugin at this endpoint broke the protocol. Nothing of its answer was used.
    #[error("KMS \"kms-v2\" at {0} sent an invalid response: {1}")]
    Invalid(String, String),
    /// The seed was wrapped by another kind of provider than this node is configured with.
    #[error(
        "wrong KMS provider: this node uses \"{2}\". Set seal.provider = \"{1}\", because that provider \
         encrypted encryption seed {0}"
    )]
    WrongProvider(SeedId, String, &'static str),
    /// The key file lacks the key that wrapped the seed.
    #[error(
        "key {1} is missing from the key file {2}. Restore that key: it is needed to decrypt \
         encryption seed {0}. Do not remove old keys while they are in use"
    )]
    UnknownKey(SeedId, String, PathBuf),
    /// Unwrapping failed, or returned another seed.
    #[error(
        "cannot decrypt encryption seed {0} with KMS key {1}. Either the KMS key \
         is wrong or the stored data was modified"
    )]
    DoesNotUnwrap(SeedId, String),
    /// The key file cannot be used.
    #[error(transparent)]
    KeyFile(#[from] key_file::Error),
    /// The configured endpoint is invalid.
    #[error("invalid seal.endpoint {0:?}: {1}. Expected unix:///absolute/path/of/the/socket")]
    Endpoint(String, &'static str),
    /// The random number generator failed.
    #[error(transparent)]
    NoRandomness(#[from] NoRandomness),
}

/// Generates and wraps a seed, for a new region or a seed rotation.
pub async fn new_seed(kms: &dyn Kms, random: &dyn Random, now_ms: i64) -> Result<(Seed, WrappedSeed), Error> {
    let seed = Seed::generate(random)?;
    let wrapped = wrap_seed(kms, &seed, now_ms).await?;
    Ok((seed, wrapped))
}

/// Wraps a seed with the provider's current key, and unwraps it once as a test: payloads under a
/// seed that does not unwrap would be lost.
pub async fn wrap_seed(kms: &dyn Kms, seed: &Seed, created_ms: i64) -> Result<WrappedSeed, Error> {
    let Wrapped { key_id, ciphertext, annotations } = kms.wrap(seed).await?;
    let provider = kms.name().to_owned();
    let wrapped = WrappedSeed { seed_id: seed.id(), provider, key_id, ciphertext, annotations, created_ms };
    unwrap_seed(kms, &wrapped).await?;
    Ok(wrapped)
}

/// Unwraps a seed and verifies its id. No other node could open payloads sealed with a wrong seed.
pub async fn unwrap_seed(kms: &dyn Kms, wrapped: &WrappedSeed) -> Result<Seed, Error> {
    if wrapped.provider != kms.name() {
        return Err(Error::WrongProvider(wrapped.seed_id, wrapped.provider.clone(), kms.name()));
    }
    let seed = kms.unwrap(wrapped).await?;
    if seed.id() != wrapped.seed_id {
        return Err(Error::DoesNotUnwrap(wrapped.seed_id, wrapped.key_id.clone()));
    }
    Ok(seed)
}
