//! Buffers a transaction's writes on top of the stored state.
//!
//! Reads see earlier writes and are cached. The overlay keeps each written key's old value, so that
//! it can update the digest (the state's checksum: a sum of the hashes of all pairs) at the end.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use crate::codec::{self, Record};
use crate::digest::{Digest, PairHash};
use crate::keys::records::Empty;
use crate::keys::{Key, Range, Table};
use crate::store::{Fatal, Ops, Read};

/// A key and its value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A key that was read or written.
struct Slot {
    /// What a read sees.
    now: Option<Vec<u8>>,
    before: Before,
}

/// The key's value before the transaction, whose hash `finish` subtracts from the digest.
enum Before {
    /// The key was only read.
    Same,
    /// The key was written, and had this value.
    Was(Option<Vec<u8>>),
    /// The key was written, and only the old pair's hash is known.
    Hashed(PairHash),
}

impl Slot {
    fn write(&mut self, value: Option<Vec<u8>>) {
        let old = std::mem::replace(&mut self.now, value);
        if let Before::Same = self.before {
            self.before = Before::Was(old);
        }
    }
}

/// The overlay of one transaction.
///
/// Invariant: a key with a slot is answered from the slot, never from `base`.
pub(crate) struct Overlay<'a> {
    base: &'a dyn Read,
    slots: BTreeMap<Vec<u8>, Slot>,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(base: &'a dyn Read) -> Self {
        Overlay { base, slots: BTreeMap::new() }
    }

    pub(crate) fn get<K: Key, V: Record>(
        &mut self,
        table: Table<K, V>,
        key: K::Ref<'_>,
    ) -> Result<Option<V>, Fatal> {
        let Some(value) = self.read(table.key(key))? else { return Ok(None) };
        codec::decode(value).map(Some).ok_or_else(|| table.corrupt(key, table.undecodable))
    }

    pub(crate) fn contains<K: Key, V>(&mut self, table: Table<K, V>, key: K::Ref<'_>) -> Result<bool, Fatal> {
        Ok(self.read(table.key(key))?.is_some())
    }

    /// Adds or replaces a record.
    pub(crate) fn put<K: Key, V: Record>(
        &mut self,
        table: Table<K, V>,
        key: K::Ref<'_>,
        record: &V,
    ) -> Result<(), Fatal> {
        self.write(table.key(key), Some(codec::encode(record)))
    }

    /// Adds a record that is known to be absent, which saves a read.
    pub(crate) fn insert<K: Key, V: Record>(
        &mut self,
        table: Table<K, V>,
        key: K::Ref<'_>,
        record: &V,
    ) -> Result<(), Fatal> {
        self.write_known(table.key(key), None, Some(codec::encode(record)))
    }

    pub(crate) fn delete<K: Key, V>(&mut self, table: Table<K, V>, key: K::Ref<'_>) -> Result<(), Fatal> {
        self.write(table.key(key), None)
    }

    /// Deletes an index entry that is known to exist, which saves a read.
    pub(crate) fn unindex<K: Key>(&mut self, index: Table<K, Empty>, key: K::Ref<'_>) -> Result<(), Fatal> {
        self.write_known(index.key(key), Some(Vec::new()), None)
    }

    /// Whether the range has fewer than `limit` keys.
    pub(crate) fn has_room(&self, range: &Range, limit: usize) -> Result<bool, Fatal> {
        Ok(self.scan(range, limit)?.len() < limit)
    }

    /// The undecoded value at `key`.
    pub(crate) fn read(&mut self, key: Vec<u8>) -> Result<Option<&[u8]>, Fatal> {
        Ok(self.slot(key)?.now.as_deref())
    }

    /// Writes a value, or deletes with `None`. Reads the old value for the digest.
    pub(crate) fn write(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), Fatal> {
        self.slot(key)?.write(value);
        Ok(())
    }

    /// Writes a value, or deletes with `None`. The caller supplies the old value, which saves a
    /// read.
    pub(crate) fn write_known(
        &mut self,
        key: Vec<u8>,
        present: Option<Vec<u8>>,
        value: Option<Vec<u8>>,
    ) -> Result<(), Fatal> {
        debug_assert!(self.peek(&key)? == present, "the caller passes the value that is currently stored");
        self.slots.entry(key).or_insert(Slot { now: present, before: Before::Same }).write(value);
        Ok(())
    }

    /// Deletes a key whose present pair has this hash, which saves the read.
    pub(crate) fn delete_hashed(&mut self, key: Vec<u8>, hash: PairHash) -> Result<(), Fatal> {
        debug_assert_eq!(self.peek(&key)?.map(|value| PairHash::of(&key, &value)), Some(hash));
        self.slots.entry(key).or_insert(Slot { now: None, before: Before::Hashed(hash) }).write(None);
        Ok(())
    }

    /// Copies the first `limit` pairs of a range in key order. Use only with small limits.
    pub(crate) fn scan(&self, range: &Range, limit: usize) -> Result<Vec<Pair>, Fatal> {
        let Range { from, to } = range;
        if from >= to {
            return Ok(Vec::new());
        }
        let mut pairs = range.take(self.base, limit, |key, value| {
            Ok((!self.slots.contains_key(key)).then(|| (key.to_vec(), value.to_vec())))
        })?;
        let bounds = (Bound::Included(from.as_slice()), Bound::Excluded(to.as_slice()));
        let live =
            self.slots.range::<[u8], _>(bounds).filter_map(|(key, slot)| Some((key, slot.now.as_ref()?)));
        pairs.extend(live.take(limit).map(|(key, value)| (key.clone(), value.clone())));
        // `base` and `slots` each gave their first `limit` pairs, which include the first overall.
        pairs.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        pairs.truncate(limit);
        Ok(pairs)
    }

    /// Returns the effective writes, and updates the digest with them.
    pub(crate) fn finish(self, digest: &mut Digest) -> Ops {
        // Collecting in key order lets the map be bulk-built.
        let written = self.slots.into_iter().filter_map(|(key, Slot { now, before })| {
            match before {
                Before::Same => return None,
                Before::Was(old) if old == now => return None,
                Before::Was(None) => {}
                Before::Was(Some(old)) => digest.remove(&key, &old),
                Before::Hashed(hash) => digest.remove_hash(hash),
            }
            if let Some(new) = &now {
                digest.add(&key, new);
            }
            Some((key, now))
        });
        written.collect()
    }

    /// Reads without caching, so that assertions have no effect on the overlay.
    fn peek(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.slots.get(key).map_or_else(|| self.base.get(key), |slot| Ok(slot.now.clone()))
    }

    fn slot(&mut self, key: Vec<u8>) -> Result<&mut Slot, Fatal> {
        Ok(match self.slots.entry(key) {
            Entry::Occupied(slot) => slot.into_mut(),
            Entry::Vacant(vacant) => {
                let now = self.base.get(vacant.key())?;
                vacant.insert(Slot { now, before: Before::Same })
            }
        })
    }
}
