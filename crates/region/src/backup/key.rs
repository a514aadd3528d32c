//! Checks whether a key file or a KMS decrypts a backup's seeds.

use pi_node::parsers::wrapped;
use pi_seal::config::OpenError;
use pi_seal::kms::{self, Kms, key_file};
use pi_seal::{Keyring, SystemRandom};
use pi_state::query::{Seed, Seeds};

/// Why a key was not shown to open a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The key file or the KMS works, but lacks the key.
    #[error("the key cannot open {unreadable} of the backup's {payloads} payload(s): {cause}")]
    Wrong { unreadable: u64, payloads: u64, cause: String },
    /// The key file cannot be read, or the KMS is down. The key may still be right.
    #[error("cannot check whether the key opens the backup: {0}")]
    Unavailable(String),
    /// The KMS works, but is too slow with the backup's key. That key may still be right.
    #[error("the KMS works, but decrypting with key {key_id} timed out ({cause}). {RAISE_TIMEOUT}")]
    TimedOut { key_id: String, cause: String },
}

const RAISE_TIMEOUT: &str = "If the KMS is slow, raise the setting seal.timeout_ms";

/// The active seed and every seed that has payloads.
pub(crate) fn needed(seeds: &Seeds) -> impl Iterator<Item = &Seed> {
    seeds.seeds.iter().filter(|seed| seed.payloads > 0 || Some(seed.id) == seeds.active)
}

/// Decrypts (unwraps) the [`needed`] seeds, and returns them. Blocks.
pub(crate) fn check(seal: &pi_seal::Config, seeds: &Seeds) -> Result<Keyring, Error> {
    let runtime = pi_runtime::build(Some(1)).map_err(|error| Error::Unavailable(error.to_string()))?;
    runtime.block_on(async {
        let payloads = seeds.seeds.iter().map(|seed| seed.payloads).sum();
        let kms = seal.open().map_err(|error| match error {
            OpenError::Kms(kms::Error::KeyFile(key_file::Error::Content(..))) => {
                Error::Wrong { unreadable: payloads, payloads, cause: error.to_string() }
            }
            _ => Error::Unavailable(error.to_string()),
        })?;

        let mut keyring = Keyring::system();
        let mut unreadable = 0;
        let mut wrong = None;
        for seed in needed(seeds) {
            match decrypt(&*kms, seed).await {
                Ok(Ok(seed)) => _ = keyring.insert(seed),
                Ok(Err(cause)) => {
                    unreadable += seed.payloads;
                    wrong.get_or_insert(cause);
                }
                // The provider is down now, but an earlier seed has already shown a wrong key.
                Err(_) if wrong.is_some() => break,
                Err(error) => return Err(error),
            }
        }
        wrong.map_or(Ok(keyring), |cause| Err(Error::Wrong { unreadable, payloads, cause }))
    })
}

/// The decrypted `seed`, or why the provider refuses it. Fails if the provider is down or slow.
async fn decrypt(kms: &dyn Kms, seed: &Seed) -> Result<Result<pi_seal::Seed, String>, Error> {
    let Some(wrapped) = wrapped::decode(seed) else {
        return Ok(Err(format!("this version of pi-region cannot read encryption seed {}", seed.id)));
    };

    match kms::unwrap_seed(kms, &wrapped).await {
        Ok(seed) => Ok(Ok(seed)),
        // A KMS plugin reports a wrong key like an outage. If it can wrap and unwrap a new seed,
        // and then still fails for this one, the key is the cause.
        Err(kms::Error::Unavailable { .. }) => {
            kms::new_seed(kms, &SystemRandom, 0).await.map_err(|error| unavailable(&error))?;
            let key_id = wrapped.key_id.clone();
            match kms::unwrap_seed(kms, &wrapped).await {
                Ok(seed) => Ok(Ok(seed)),
                Err(kms::Error::Unavailable { is_timeout: true, why, .. }) => {
                    Err(Error::TimedOut { key_id, cause: why })
                }
                Err(error) => Ok(Err(format!("the KMS works, but not with key {key_id} ({error})"))),
            }
        }
        Err(error) => Ok(Err(error.to_string())),
    }
}

fn unavailable(error: &kms::Error) -> Error {
    Error::Unavailable(match error {
        kms::Error::Unavailable { is_timeout: true, .. } => format!("{error}. {RAISE_TIMEOUT}"),
        _ => error.to_string(),
    })
}
