//! Typed access to one kind of key ([`Table`]), and scans over a [`Range`] of keys.

use std::marker::PhantomData;
use std::ops::ControlFlow;

use super::key::{Key, Name};
use crate::codec::{self, Record};
use crate::store::{Fatal, Read};

/// All key-value pairs whose key begins with the same byte, the table's ordinal.
/// Keys have the type `K` and records the type `V`.
pub(crate) struct Table<K, V> {
    ordinal: u8,
    /// The error text for a record that does not decode.
    pub undecodable: &'static str,
    types: PhantomData<(K, V)>,
}

// Deriving these two would require `K` and `V` to be `Copy`.
impl<K, V> Copy for Table<K, V> {}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K: Key, V> Table<K, V> {
    pub(crate) const fn new(ordinal: u8, undecodable: &'static str) -> Self {
        Self { ordinal, undecodable, types: PhantomData }
    }

    pub(crate) fn key(&self, key: K::Ref<'_>) -> Vec<u8> {
        self.prefix::<K>(key)
    }

    pub(crate) fn decode_key(&self, key: &[u8]) -> Result<K, Fatal> {
        let corrupt = |why| Fatal::corrupt(key, why);
        let mut rest = key
            .strip_prefix(&[self.ordinal])
            .ok_or_else(|| corrupt("a database key has the wrong table prefix"))?;
        let decoded = K::read(&mut rest).map_err(corrupt)?;
        if rest.is_empty() { Ok(decoded) } else { Err(corrupt("a database key has trailing bytes")) }
    }

    pub(crate) fn contains(&self, state: &dyn Read, key: K::Ref<'_>) -> Result<bool, Fatal> {
        Ok(state.get(&self.key(key))?.is_some())
    }

    pub(crate) fn all(&self) -> Range {
        Range::with_prefix(vec![self.ordinal])
    }

    /// The keys greater than `key`, or all keys without one.
    pub(crate) fn after(&self, key: Option<K::Ref<'_>>) -> Range {
        self.all().after(key.map(|key| self.key(key)))
    }

    /// The error for a corrupt record at `key`.
    pub(crate) fn corrupt(&self, key: K::Ref<'_>, why: &'static str) -> Fatal {
        Fatal::corrupt(&self.key(key), why)
    }

    fn prefix<P: Key>(&self, parts: P::Ref<'_>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(1 + P::size(parts));
        bytes.push(self.ordinal);
        P::write(parts, &mut bytes);
        bytes
    }
}

impl<K: Key, V: Record> Table<K, V> {
    pub(crate) fn get(&self, state: &dyn Read, key: K::Ref<'_>) -> Result<Option<V>, Fatal> {
        let key = self.key(key);
        state.get(&key)?.map(|value| self.decode(&key, &value)).transpose()
    }

    /// Decodes a record. Only the error uses `key`.
    pub(crate) fn decode(&self, key: &[u8], value: &[u8]) -> Result<V, Fatal> {
        codec::decode(value).ok_or_else(|| Fatal::corrupt(key, self.undecodable))
    }

    /// Visits the raw key, decoded key and record of every pair. Returns the number of pairs.
    pub(crate) fn each(
        &self,
        state: &dyn Read,
        mut visit: impl FnMut(&[u8], K, V) -> Result<(), Fatal>,
    ) -> Result<u64, Fatal> {
        self.all().each(state, |key, value| visit(key, self.decode_key(key)?, self.decode(key, value)?))
    }
}

impl<A: Name, B: Key, V> Table<(A, B), V> {
    /// The keys that begin with `first`.
    pub(crate) fn under(&self, first: &A) -> Range {
        Range::with_prefix(self.prefix::<A>(first))
    }
}

impl<A: Name, B: Name, C: Key, V> Table<(A, B, C), V> {
    /// The keys that begin with `first` and, if it is given, `second`.
    pub(crate) fn under(&self, first: &A, second: Option<&B>) -> Range {
        Range::with_prefix(match second {
            Some(second) => self.prefix::<(A, B)>((first, second)),
            None => self.prefix::<A>(first),
        })
    }
}

/// A half-open range of keys.
pub(crate) struct Range {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl Range {
    /// All keys that start with `from`. The range ends at the same prefix with its last byte raised
    /// by 1. That byte is an ordinal or the 0x00 that ends a name, so it cannot overflow.
    fn with_prefix(from: Vec<u8>) -> Self {
        let mut to = from.clone();
        *to.last_mut().expect("a key starts with its table's prefix byte") += 1;
        Self { from, to }
    }

    /// Narrows the range to the keys greater than `key`, if one is given.
    pub(crate) fn after(self, key: Option<Vec<u8>>) -> Self {
        let Some(mut next) = key else { return self };
        // The smallest byte string that is greater than `key`.
        next.push(0x00);
        Self { from: self.from.max(next), to: self.to }
    }

    /// Visits every pair in key order. Returns the number of pairs.
    pub(crate) fn each(
        &self,
        state: &dyn Read,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Fatal>,
    ) -> Result<u64, Fatal> {
        let mut pairs = 0;
        state.scan(&self.from, &self.to, &mut |key, value| {
            pairs += 1;
            visit(key, value).map(ControlFlow::Continue)
        })?;
        Ok(pairs)
    }

    /// Collects the first `limit` items in key order. `item` returns `None` to skip a pair.
    pub(crate) fn take<T>(
        &self,
        state: &dyn Read,
        limit: usize,
        mut item: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, Fatal>,
    ) -> Result<Vec<T>, Fatal> {
        let mut items = Vec::new();
        if limit > 0 {
            state.scan(&self.from, &self.to, &mut |key, value| {
                items.extend(item(key, value)?);
                Ok(if items.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
        }
        Ok(items)
    }

    /// Like [`Self::take`], and also returns whether more items follow.
    pub(crate) fn page<T>(
        &self,
        state: &dyn Read,
        limit: usize,
        item: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, Fatal>,
    ) -> Result<(Vec<T>, bool), Fatal> {
        let mut items = self.take(state, limit.saturating_add(1), item)?;
        let more = items.len() > limit;
        items.truncate(limit);
        Ok((items, more))
    }
}
