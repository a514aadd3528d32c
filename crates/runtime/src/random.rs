//! Random numbers for the clients' request ids and retry delays. Keys come from AWS-LC instead.
//!
//! In a static binary, `rand` seeds itself from `/dev/urandom`, and panics if that file is missing.
//! AWS-LC does not follow the simulation's seed. The standard library's `RandomState` has neither
//! fault, so this module hashes with that.

use std::hash::{BuildHasher as _, RandomState};

use rand::SeedableRng as _;
use rand::rngs::SmallRng;

/// 16 bytes that differ in each call and process: two hashes with a secret, random key.
pub fn bytes() -> [u8; 16] {
    let key = RandomState::new();
    (u128::from(key.hash_one(0)) << 64 | u128::from(key.hash_one(1))).to_le_bytes()
}

/// A fast generator with a random seed, for jitter.
pub fn generator() -> SmallRng {
    SmallRng::seed_from_u64(RandomState::new().hash_one(0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::RngExt as _;

    use super::*;

    #[test]
    fn no_value_repeats_within_a_thread_or_between_threads() {
        let draw = || {
            let halves = (0..1_000).map(|_| u128::from_le_bytes(bytes()));
            let values = halves.flat_map(|both| [(both >> 64) as u64, both as u64, generator().random()]);
            values.collect::<Vec<u64>>()
        };
        let other_thread = std::thread::spawn(draw).join().unwrap();

        assert_eq!(draw().into_iter().chain(other_thread).collect::<BTreeSet<_>>().len(), 6_000);
    }
}
