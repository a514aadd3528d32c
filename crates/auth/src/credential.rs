//! The secret key of an API credential, and the generation of new credentials.
//!
//! A region stores only the public key, in a record defined by [`pi_types::credential`].
//!
//! **Invariant:** a [`SecretKey`] has no `Debug`, `Display`, `Serialize` or `==`, and is wiped when
//! dropped. No error quotes one.

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_types::ClusterName;
use pi_types::revocation::Revocation;
use zeroize::Zeroizing;

use crate::{AccessKeyId, PublicKey};

/// Lets secret scanners find leaked keys in repositories and logs.
const SECRET_PREFIX: &str = "pisk_";
const KEY_BYTES: usize = 32;

/// An Ed25519 private key. Its text form is `pisk_` and the 32-byte seed in unpadded base64url.
#[derive(Clone)]
pub struct SecretKey(Box<Zeroizing<[u8; KEY_BYTES]>>);

/// The text is not a valid secret key. The error does not quote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a secret key must be {SECRET_PREFIX} followed by 43 characters of base64url, as printed by `pi \
     credential create`"
)]
pub struct InvalidSecretKey;

/// The operating system's random number generator failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot get random bytes from the operating system")]
pub struct NoRandomness;

impl SecretKey {
    /// Parses the text form.
    pub fn parse(text: &str) -> Result<Self, InvalidSecretKey> {
        let encoded = text.strip_prefix(SECRET_PREFIX).ok_or(InvalidSecretKey)?;
        let mut seed = Box::new(Zeroizing::new([0_u8; KEY_BYTES]));
        match URL_SAFE_NO_PAD.decode_slice(encoded, seed.as_mut_slice()) {
            Ok(KEY_BYTES) => Ok(Self(seed)),
            Ok(_) | Err(_) => Err(InvalidSecretKey),
        }
    }

    /// The text form, to show once and to write into a file of mode 0600; do not log it.
    pub fn to_text(&self) -> Zeroizing<String> {
        // Preallocated, because growing would leave a copy in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(SECRET_PREFIX.len() + 44));
        text.push_str(SECRET_PREFIX);
        URL_SAFE_NO_PAD.encode_string(self.0.as_slice(), &mut text);
        text
    }

    /// The public key, which a region stores.
    pub fn public_key(&self) -> PublicKey {
        let pair = self.key_pair();
        let bytes = pair.public_key().as_ref().try_into();
        PublicKey::from_bytes(bytes.expect("an Ed25519 public key has 32 bytes"))
    }

    /// The signing key pair. It holds a copy of the key, which aws-lc wipes on drop.
    pub(crate) fn key_pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(self.0.as_slice()).expect("any 32 bytes are a seed of Ed25519")
    }
}

/// Generates a random access key id and secret key.
pub fn generate() -> Result<(AccessKeyId, SecretKey), NoRandomness> {
    let mut random = [0_u8; 20];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| NoRandomness)?;
    let mut seed = Box::new(Zeroizing::new([0_u8; KEY_BYTES]));
    aws_lc_rs::rand::fill(seed.as_mut_slice()).map_err(|_| NoRandomness)?;
    Ok((AccessKeyId::from_random(random), SecretKey(seed)))
}

/// Whether the holder of `key` has signed `revocation` for `cluster`.
pub fn has_signed(key: &PublicKey, revocation: &Revocation, cluster: &ClusterName) -> bool {
    let verifier = UnparsedPublicKey::new(&ED25519, key.as_bytes());
    verifier.verify(&revocation.message(cluster), &revocation.signature).is_ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_revocation_is_valid_only_unchanged_with_its_authors_key_in_its_cluster() {
        let ((author, secret), (target, other)) = (generate().unwrap(), generate().unwrap());
        let cluster = "prod".parse().unwrap();
        let signed = crate::jwt::Signer::new(author, &secret).revoke(&cluster, target, 7, false);

        assert!(has_signed(&secret.public_key(), &signed, &cluster));
        assert!(!has_signed(&other.public_key(), &signed, &cluster));
        assert!(!has_signed(&secret.public_key(), &signed, &"test".parse().unwrap()));

        let bytes = signed.to_bytes();
        assert_eq!((bytes.len(), Revocation::from_bytes(&bytes)), (121, Some(signed)));
        for position in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[position] ^= 1;
            let changed = Revocation::from_bytes(&changed);
            assert!(!changed.is_some_and(|it| has_signed(&secret.public_key(), &it, &cluster)), "{position}");
            assert_eq!(Revocation::from_bytes(&bytes[..position]), None);
        }
    }

    #[test]
    fn generated_credentials_are_distinct_and_round_trip_as_text() {
        let (access, secret) = generate().unwrap();
        assert_eq!(access.to_string().parse(), Ok(access));
        let text = secret.to_text();
        assert_eq!((text.len(), text.capacity()), (48, 49), "growing would have left a copy");
        assert_eq!(SecretKey::parse(&text).unwrap().public_key(), secret.public_key());
        assert_eq!(secret.public_key().to_string().parse(), Ok(secret.public_key()));
        let (other_access, other_secret) = generate().unwrap();
        assert_ne!(access, other_access);
        assert_ne!(secret.public_key(), other_secret.public_key());
    }

    #[test]
    fn the_public_key_matches_rfc_8032() {
        // Section 7.1, test 1: 9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60.
        let secret = SecretKey::parse("pisk_nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").unwrap();
        let public = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo".parse().unwrap();
        assert_eq!(secret.public_key(), public);
    }

    #[test]
    fn invalid_keys_are_refused_without_being_quoted() {
        let body = "A".repeat(43);
        let secrets = [
            String::new(),
            "pisk_".to_owned(),
            body.clone(),
            format!("PISK_{body}"),
            format!("pisk_{body}="),
            format!("pisk_{}", "A".repeat(42)),
            format!("pisk_{}", "A".repeat(44)),
            format!("pisk_{}B", "A".repeat(42)),
            format!("pisk_{}+", "A".repeat(42)),
            format!(" pisk_{body}"),
        ];
        for text in secrets {
            let error = SecretKey::parse(&text).err().expect(&text);
            assert!(!error.to_string().contains("AAAA"));
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics_and_valid_keys_round_trip(text in "(pisk_)?[A-Za-z2-7_=\u{e9}-]{0,60}|.*") {
            if let Ok(secret) = SecretKey::parse(&text) {
                prop_assert!(*secret.to_text() == text);
            }
        }
    }
}
