//! A cache of verified tokens, keyed by SHA-256 so that no token is kept in memory.
//!
//! Two generations approximate LRU. A hit moves its entry to the young generation. When that is
//! full, it replaces the old one. Operations are O(1), and the size is at most twice the capacity.
//!
//! **Invariant:** a verifier inserts only validly signed tokens, so a client without a credential
//! cannot evict its entries.

use std::collections::HashMap;

use super::codec::Times;
use crate::{AccessKeyId, PublicKey};

/// SHA-256 of a token.
pub(crate) type Hash = [u8; 32];

/// The result of verifying a token's signature and audience.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    pub(crate) access_key_id: AccessKeyId,
    /// The key that verified the signature.
    pub(crate) public_key: PublicKey,
    pub(crate) times: Times,
}

pub(crate) struct Cache<T = Proof> {
    capacity: usize,
    young: HashMap<Hash, T>,
    old: HashMap<Hash, T>,
}

impl<T: Clone> Cache<T> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, young: HashMap::new(), old: HashMap::new() }
    }

    pub(crate) fn get(&mut self, hash: &Hash) -> Option<T> {
        if let Some(proof) = self.young.get(hash) {
            return Some(proof.clone());
        }
        let proof = self.old.remove(hash)?;
        self.insert(*hash, proof.clone());
        Some(proof)
    }

    pub(crate) fn insert(&mut self, hash: Hash, proof: T) {
        if self.capacity == 0 {
            return;
        }
        if self.young.len() >= self.capacity {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(hash, proof);
        assert!(self.len() <= 2 * self.capacity, "the token cache exceeded its size limit");
    }

    pub(crate) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> Hash {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_le_bytes());
        hash
    }

    fn proof(expires_s: i64) -> Proof {
        let access_key_id = "PIAKAAAAAAAAAAAAAAAAAAAA".parse().unwrap();
        Proof {
            access_key_id,
            public_key: PublicKey::from_bytes([1; 32]),
            times: Times { issued_s: 0, begins_s: 0, expires_s },
        }
    }

    #[test]
    fn recently_used_entries_survive_eviction() {
        let mut cache = Cache::new(8);
        cache.insert(hash(0), proof(7));
        for number in 1..=80 {
            cache.insert(hash(number), proof(1));
            assert_eq!(cache.get(&hash(0)), Some(proof(7)), "after {number}");
            assert!(cache.len() <= 16);
        }
        assert_eq!(cache.get(&hash(1)), None);
        assert_eq!(cache.get(&hash(80)), Some(proof(1)));
    }

    #[test]
    fn zero_capacity_disables_the_cache() {
        let mut cache = Cache::new(0);
        cache.insert(hash(0), proof(1));
        assert_eq!((cache.get(&hash(0)), cache.len()), (None, 0));
    }
}
