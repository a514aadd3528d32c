//! The digest of the state: one number that two replicas compare to find out whether they diverged.
//!
//! It is the sum (modulo 2^128) of a hash of every key-value pair but the header, so that its order does not matter
//! and a change costs only the pairs it touches. It finds divergence by accident (a bug, a flipped bit), not
//! tampering: the hash is not cryptographic, and a sum of hashes can be balanced on purpose.

use xxhash_rust::xxh3::xxh3_128;

use crate::keys::header::{self, Header};
use crate::keys::{END, FIRST, HEADER};
use crate::store::Fatal;

/// What one pair adds to the digest: all that must be known of it to take it away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PairHash(u128);

impl PairHash {
    /// The hash of a pair.
    pub(crate) fn of(key: &[u8], value: &[u8]) -> Self {
        PairHash(hash(&mut Vec::with_capacity(4 + key.len() + value.len()), key, value))
    }
}

/// A running digest, with the buffer that its hashing needs.
#[derive(Debug, Default)]
pub(crate) struct Digest {
    sum: u128,
    scratch: Vec<u8>,
}

impl Digest {
    /// Goes on from a stored digest; all zeros is the digest of the empty state.
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Digest { sum: u128::from_be_bytes(bytes), scratch: Vec::new() }
    }

    /// As it is stored.
    pub(crate) fn to_bytes(&self) -> [u8; 16] {
        self.sum.to_be_bytes()
    }

    /// A pair came to be.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_add(hash(&mut self.scratch, key, value));
    }

    /// A pair ceased to be.
    pub(crate) fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_sub(hash(&mut self.scratch, key, value));
    }

    /// A pair of this hash ceased to be.
    pub(crate) fn remove_hash(&mut self, hash: PairHash) {
        self.sum = self.sum.wrapping_sub(hash.0);
    }
}

/// The length of the key comes first, so that no byte can move from key to value unseen.
fn hash(scratch: &mut Vec<u8>, key: &[u8], value: &[u8]) -> u128 {
    scratch.clear();
    scratch.extend_from_slice(&(key.len() as u32).to_be_bytes());
    scratch.extend_from_slice(key);
    scratch.extend_from_slice(value);
    xxh3_128(scratch)
}

/// Proves a whole state of which each pair passes by once: the digest in its header must be theirs.
#[derive(Debug, Default)]
pub struct DigestCheck {
    digest: Digest,
    header: Header,
}

impl DigestCheck {
    /// Takes a pair.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fatal> {
        if key == header::KEY {
            self.header = HEADER.decode(key, value)?;
        } else if (FIRST..END).contains(&key) {
            self.digest.add(key, value);
        }
        Ok(())
    }

    /// The header, once it has passed: it is the first pair.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The digest of the pairs that have passed.
    pub(crate) fn digest(&self) -> [u8; 16] {
        self.digest.to_bytes()
    }

    /// Ends the state. The digest is not that of the pairs: [`Fatal::Corrupt`].
    pub fn finish(self) -> Result<Header, Fatal> {
        if self.digest() == self.header.digest {
            Ok(self.header)
        } else {
            Err(Fatal::corrupt(header::KEY, "the state's digest is not that of its keys"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, DigestCheck};
    use crate::Txn;
    use crate::memory::MemoryState;

    #[test]
    fn a_state_that_lacks_a_pair_or_has_another_is_not_proven() {
        let mut state = MemoryState::new();
        let mut txn = Txn::begin(&state).unwrap();
        txn.found_group(1, [1, 2, 3]).unwrap();
        let done = txn.finish().unwrap();
        state.apply_ops(&done.ops);
        let pairs: Vec<_> = done.ops.into_iter().map(|(key, value)| (key, value.unwrap())).collect();
        assert!(pairs.len() > 1);
        let check = |pairs: &[(Vec<u8>, Vec<u8>)]| {
            let mut check = DigestCheck::default();
            pairs.iter().for_each(|(key, value)| check.add(key, value).unwrap());
            check.finish().map(|header| header.revision)
        };
        assert_eq!(check(&pairs).unwrap(), (1 << 32) + 1);
        assert!(check(&pairs[..1]).is_err());
        let mut other = pairs.clone();
        other.last_mut().unwrap().1.push(0);
        assert!(check(&other).is_err());
    }

    #[test]
    fn order_does_not_matter_and_removal_undoes_addition() {
        let mut a = Digest::from_bytes([0; 16]);
        a.add(b"k1", b"v1");
        a.add(b"k2", b"v2");
        let mut b = Digest::from_bytes([0; 16]);
        b.add(b"k2", b"v2");
        b.add(b"k3", b"v3");
        b.add(b"k1", b"v1");
        assert_ne!(a.to_bytes(), b.to_bytes());
        b.remove(b"k3", b"v3");
        assert_eq!(a.to_bytes(), b.to_bytes());
    }

    #[test]
    fn a_byte_moved_from_key_to_value_changes_the_digest() {
        let mut a = Digest::from_bytes([0; 16]);
        a.add(b"ab", b"c");
        let mut b = Digest::from_bytes([0; 16]);
        b.add(b"a", b"bc");
        assert_ne!(a.to_bytes(), b.to_bytes());
    }
}
