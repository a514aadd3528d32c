//! The stored form of a seed that the KMS has wrapped (encrypted).

use pi_proto::raft::v1 as pb;
use pi_seal::WrappedSeed;
use pi_state::query::Seed;
use prost::Message as _;

/// `None` if this version cannot read the bytes.
pub fn decode(seed: &Seed) -> Option<WrappedSeed> {
    let pb::WrappedSeed { provider, key_id, ciphertext, annotations, created_ms } =
        pb::WrappedSeed::decode(seed.wrapped.0.as_slice()).ok()?;
    let ciphertext = ciphertext.into();
    let annotations = annotations.into_iter().map(|(key, value)| (key, value.into())).collect();
    Some(WrappedSeed { seed_id: seed.id, provider, key_id, ciphertext, annotations, created_ms })
}

pub(crate) fn encode(seed: WrappedSeed) -> pi_state::WrappedSeed {
    let WrappedSeed { provider, key_id, ciphertext, annotations, created_ms, .. } = seed;
    let ciphertext = ciphertext.into();
    let annotations = annotations.into_iter().map(|(key, value)| (key, value.into())).collect();
    let message = pb::WrappedSeed { provider, key_id, ciphertext, annotations, created_ms };
    pi_state::WrappedSeed(message.encode_to_vec())
}
