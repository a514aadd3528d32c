//! The digest of a snapshot's pairs, which sender and receiver compute and compare.
//!
//! It detects flipped bits and lost or repeated pairs, but not tampering. Unlike the digest that
//! `pi-state` keeps in its header record, it covers that record too and depends on the order.

use std::io;

use pi_raft::store::{StateView, TotalsMismatch};
use xxhash_rust::xxh3::Xxh3;

use crate::position::Refused;

/// The number of pairs in a view, and their digest.
pub(crate) fn totals(view: &impl StateView) -> io::Result<(u64, [u8; 16])> {
    let mut digest = PairsDigest::default();
    view.visit(&mut |key, value| {
        digest.add(key, value);
        Ok(())
    })?;
    Ok(digest.totals())
}

/// A running digest and count of pairs in key order.
#[derive(Default)]
pub struct PairsDigest {
    hash: Xxh3,
    keys: u64,
}

impl PairsDigest {
    /// Adds a pair. The lengths are hashed too, to cover the boundary between key and value.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.hash.update(&(key.len() as u64).to_be_bytes());
        self.hash.update(&(value.len() as u64).to_be_bytes());
        self.hash.update(key);
        self.hash.update(value);
        self.keys += 1;
    }

    /// The number of pairs so far, and their digest.
    pub fn totals(&self) -> (u64, [u8; 16]) {
        (self.keys, self.hash.digest128().to_be_bytes())
    }
}

/// Verifies an incoming snapshot: ascending keys, and finally count and digest.
#[derive(Default)]
pub(crate) struct StreamCheck {
    digest: PairsDigest,
    last_key: Option<Vec<u8>>,
}

impl StreamCheck {
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Refused> {
        if self.last_key.as_deref().is_some_and(|last| last >= key) {
            return Err(Refused("a snapshot's keys must be in ascending order".into()));
        }
        self.digest.add(key, value);
        key.clone_into(self.last_key.get_or_insert_default());
        Ok(())
    }

    pub(crate) fn finish(&self, keys: u64, digest: [u8; 16]) -> Result<(), TotalsMismatch> {
        match self.digest.totals() {
            (received, _) if received != keys => Err(TotalsMismatch::Keys { announced: keys, received }),
            (_, received) if received != digest => Err(TotalsMismatch::Digest),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PairsDigest;

    fn of(pairs: &[(&[u8], &[u8])]) -> (u64, [u8; 16]) {
        let mut digest = PairsDigest::default();
        pairs.iter().for_each(|(key, value)| digest.add(key, value));
        digest.totals()
    }

    #[test]
    fn the_digest_covers_content_boundaries_and_order() {
        let whole = of(&[(b"ab", b"c"), (b"d", b"e")]);
        assert_eq!(whole, of(&[(b"ab", b"c"), (b"d", b"e")]));
        assert_ne!(whole, of(&[(b"a", b"bc"), (b"d", b"e")]));
        assert_ne!(whole, of(&[(b"d", b"e"), (b"ab", b"c")]));
        assert_ne!(whole, of(&[(b"ab", b"c"), (b"d", b"f")]));
        assert_ne!(whole, of(&[(b"ab", b"c")]));
        assert_eq!(of(&[]).0, 0);
    }
}
