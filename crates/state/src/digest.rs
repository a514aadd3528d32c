//! The state's digest, which replicas compare to detect divergence.
//!
//! It is the sum modulo 2^128 of the hashes of all key-value pairs except the header, which stores
//! it. So a transaction only hashes the pairs that it changes. It detects bugs and flipped bits,
//! but not tampering: neither the hash nor the sum is cryptographic.

use xxhash_rust::xxh3::xxh3_128;

use crate::keys::header::{self, Header};
use crate::keys::{END, FIRST, HEADER};
use crate::store::Fatal;

/// A pair's contribution to the digest. It allows removing the pair without reading its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PairHash(u128);

impl PairHash {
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
    /// Resumes from a stored digest. The empty state's digest is all zeros.
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Digest { sum: u128::from_be_bytes(bytes), scratch: Vec::new() }
    }

    pub(crate) fn to_bytes(&self) -> [u8; 16] {
        self.sum.to_be_bytes()
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_add(hash(&mut self.scratch, key, value));
    }

    pub(crate) fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.sum = self.sum.wrapping_sub(hash(&mut self.scratch, key, value));
    }

    pub(crate) fn remove_hash(&mut self, hash: PairHash) {
        self.sum = self.sum.wrapping_sub(hash.0);
    }
}

/// Includes the key's length, so that moving a byte from key to value changes the hash.
fn hash(scratch: &mut Vec<u8>, key: &[u8], value: &[u8]) -> u128 {
    scratch.clear();
    scratch.extend_from_slice(&(key.len() as u32).to_be_bytes());
    scratch.extend_from_slice(key);
    scratch.extend_from_slice(value);
    xxh3_128(scratch)
}

/// Verifies a stream of all of a state's pairs against the digest in its header.
#[derive(Debug, Default)]
pub struct DigestCheck {
    digest: Digest,
    header: Header,
}

impl DigestCheck {
    /// Adds the next pair.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fatal> {
        if key == header::KEY {
            self.header = HEADER.decode(key, value)?;
        } else if (FIRST..END).contains(&key) {
            self.digest.add(key, value);
        }
        Ok(())
    }

    /// The state's header, available after the first pair.
    pub fn header(&self) -> &Header {
        &self.header
    }

    pub(crate) fn digest(&self) -> [u8; 16] {
        self.digest.to_bytes()
    }

    /// Returns the header, or [`Fatal::Corrupt`] if its digest does not match the pairs.
    pub fn finish(self) -> Result<Header, Fatal> {
        if self.digest() == self.header.digest {
            Ok(self.header)
        } else {
            Err(Fatal::corrupt(header::KEY, "the stored digest does not match the data"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, DigestCheck};
    use crate::Txn;
    use crate::memory::MemoryState;

    #[test]
    fn a_missing_or_changed_pair_fails_the_digest_check() {
        let mut state = MemoryState::new();
        let mut txn = Txn::begin(&state).unwrap();
        txn.start_new_group(1, [1, 2, 3]).unwrap();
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
