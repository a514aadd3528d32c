//! A seed is the secret from which payload keys are derived. This file defines it, its id, and its
//! wrapped (encrypted) form. `kms` does the wrapping, and `envelope` derives the keys.

use std::collections::BTreeMap;

use aws_lc_rs::hkdf;
use zeroize::Zeroizing;

pub use pi_types::SeedId;

use crate::random::{NoRandomness, Random};

/// The length of a seed.
pub(crate) const SEED_BYTES: usize = 32;

/// The HKDF info for a seed's id. Its length differs from a payload's info, so they cannot collide.
pub(crate) const ID_INFO: &[u8] = b"pi-secrets/seed-id/v1";

/// An unwrapped seed: 32 random bytes that can decrypt every payload sealed with them.
///
/// Boxed so that moves leave no copies, and wiped when dropped. Deliberately has no `Debug`,
/// `Clone` or `PartialEq`.
pub struct Seed(Box<Zeroizing<[u8; SEED_BYTES]>>);

impl Seed {
    /// Generates a random seed.
    pub fn generate(random: &dyn Random) -> Result<Self, NoRandomness> {
        let mut seed = Box::new(Zeroizing::new([0; SEED_BYTES]));
        random.fill(seed.as_mut_slice())?;
        Ok(Self(seed))
    }

    /// The seed with these bytes; `None` unless there are exactly 32.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut seed = Box::new(Zeroizing::new([0; SEED_BYTES]));
        if bytes.len() != SEED_BYTES {
            return None;
        }
        seed.copy_from_slice(bytes);
        Some(Self(seed))
    }

    /// The secret bytes. Only a KMS provider should need them, for wrapping.
    pub fn expose(&self) -> &[u8; SEED_BYTES] {
        &self.0
    }

    /// Derives the seed's id. Different seeds have different ids, which exposes a provider that
    /// returns the wrong seed.
    pub fn id(&self) -> SeedId {
        let mut id = [0; 16];
        self.expand(ID_INFO, &mut id);
        SeedId::from_bytes(id)
    }

    /// HKDF-SHA256-Expand(seed, info). There is no extract step: a seed is uniformly random
    /// already.
    pub(crate) fn expand(&self, info: &[u8], out: &mut [u8]) {
        struct Length(usize);
        impl hkdf::KeyType for Length {
            fn len(&self) -> usize {
                self.0
            }
        }
        hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, self.expose())
            .expand(&[info], Length(out.len()))
            .and_then(|derived| derived.fill(out))
            .expect("keys and ids are far shorter than the 8,160 bytes HKDF-SHA256 can give");
    }
}

/// A seed as the replicated state stores it: encrypted by a KMS, so it is safe in logs, snapshots
/// and backups. Its fields are within the size limits of KMS v2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedSeed {
    /// The seed's id, verified after unwrapping.
    pub seed_id: SeedId,
    /// The [`crate::kms::Kms::name`] of the only provider that can unwrap the seed.
    pub provider: String,
    /// The wrapping key. If it is not the provider's current key, the seed needs rewrapping.
    pub key_id: String,
    /// The wrapped seed.
    pub ciphertext: Vec<u8>,
    /// Unencrypted metadata that the provider needs for unwrapping.
    pub annotations: BTreeMap<String, Vec<u8>>,
    /// When the seed was generated, in milliseconds since 1970; for operators.
    pub created_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_a_function_of_the_seed_and_shows_nothing_of_it() {
        let one = Seed::from_bytes(&[1; 32]).unwrap();
        assert_eq!(one.id(), Seed::from_bytes(&[1; 32]).unwrap().id());
        assert_ne!(one.id(), Seed::from_bytes(&[2; 32]).unwrap().id());
        assert_ne!(one.id().as_bytes()[..], one.expose()[..16]);
    }

    /// The values are those of test case 1 in RFC 5869, whose PRK serves as the seed.
    #[test]
    fn derivation_is_hkdf_sha256_expand_of_rfc_5869() {
        let prk = hex("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5");
        let mut okm = [0; 42];
        Seed::from_bytes(&prk).unwrap().expand(&hex("f0f1f2f3f4f5f6f7f8f9"), &mut okm);
        let expected = "3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf34007208d5b887185865";
        assert_eq!(okm[..], hex(expected));
    }

    #[test]
    fn a_seed_has_32_bytes() {
        for bytes in [0, 31, 33] {
            assert!(Seed::from_bytes(&vec![1; bytes]).is_none(), "{bytes}");
        }
    }

    fn hex(digits: &str) -> Vec<u8> {
        (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
    }
}
