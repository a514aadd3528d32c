//! The stored form of a secret: its metadata, followed by its sealed (encrypted) payload.
//!
//! Both share one key, so a create writes once, reading a payload takes one lookup, and they cannot
//! disagree. Readers of the metadata skip the payload, which has at most 4 KB.

use minicbor::{Decode, Decoder, Encode};
use pi_types::SeedId;

use super::SECRETS;
use crate::{Fatal, Origin, SealedPayload, SecretMeta, codec};

/// The record type of `SECRETS`. It has no values and cannot be decoded, because a stored secret is
/// two records in a row. So `Table::get` does not compile for that table, and callers must use the
/// functions of this module.
pub(crate) enum MetaAndPayload {}

/// A payload that decrypts only with its secret's uid and generation (its count of payloads).
/// `seed_id` names the encryption seed from which its key is derived.
#[derive(Encode, Decode)]
pub(crate) struct StoredPayload<'a> {
    #[cbor(b(0), with = "minicbor::bytes")]
    pub sealed: &'a [u8],
    #[cbor(n(1), with = "codec::optional", has_nil)]
    pub seed_id: SeedId,
    /// The payload's revision, time and author. Stored only while the region keeps history.
    #[n(2)]
    pub origin: Option<Origin>,
}

impl StoredPayload<'_> {
    /// Adds what decryption needs from the metadata. The summary (registries and expiry time) is
    /// left out: a reader finds it in `secret`.
    pub(crate) fn to_sealed(&self, secret: &SecretMeta) -> SealedPayload {
        SealedPayload {
            sealed: self.sealed.to_vec(),
            plaintext_bytes: secret.payload_bytes,
            uid: secret.uid,
            generation: secret.generation,
            seed_id: self.seed_id,
            summary: None,
        }
    }
}

pub(crate) fn encode(secret: &SecretMeta, payload: &StoredPayload<'_>) -> Vec<u8> {
    let mut value = Vec::with_capacity(size_of_val(secret) + payload.sealed.len());
    codec::append(secret, &mut value);
    codec::append(payload, &mut value);
    value
}

pub(crate) fn decode_meta(key: &[u8], value: &[u8]) -> Result<SecretMeta, Fatal> {
    minicbor::decode(value).map_err(|_| Fatal::corrupt(key, SECRETS.undecodable))
}

pub(crate) fn decode<'b>(key: &[u8], value: &'b [u8]) -> Result<(SecretMeta, StoredPayload<'b>), Fatal> {
    let mut decoder = Decoder::new(value);
    let secret = decoder.decode().map_err(|_| Fatal::corrupt(key, SECRETS.undecodable))?;
    let payload = codec::decode(&value[decoder.position()..]);
    Ok((secret, payload.ok_or_else(|| Fatal::corrupt(key, "cannot decode a secret's payload"))?))
}
