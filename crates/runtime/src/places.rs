//! A non-blocking semaphore per key, for example to limit the connections of each address.
//!
//! A key that holds no permit uses no memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// Limits how many permits each key holds concurrently.
pub struct Places<K> {
    /// 0 disables both the limit and the counting.
    max: usize,
    taken: Taken<K>,
}

type Taken<K> = Arc<Mutex<HashMap<K, usize>>>;

/// Counts against its key's limit until it is dropped.
#[derive(Debug)]
pub struct Place<K: Eq + Hash>(Option<(Taken<K>, K)>);

impl<K: Clone + Eq + Hash> Places<K> {
    /// Allows `max` permits per key. 0 means unlimited.
    pub fn new(max: usize) -> Self {
        Self { max, taken: Arc::default() }
    }

    /// The limit per key.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Takes a permit, or returns `None` if the key is at its limit.
    #[must_use]
    pub fn take(&self, key: K) -> Option<Place<K>> {
        if self.max == 0 {
            return Some(Place(None));
        }
        let mut taken = self.taken.lock();
        let count = taken.entry(key.clone()).or_default();
        if *count >= self.max {
            return None;
        }
        *count += 1;
        Some(Place(Some((Arc::clone(&self.taken), key))))
    }
}

impl<K: Eq + Hash> Drop for Place<K> {
    fn drop(&mut self) {
        let Some((taken, key)) = self.0.take() else { return };
        let mut taken = taken.lock();
        if let Some(count) = taken.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_places_of_its_own_and_nothing_is_kept_of_those_that_have_left() {
        let places = Places::new(2);
        let (first, second) = (places.take("a"), places.take("a"));
        assert!(first.is_some() && second.is_some() && places.take("a").is_none());
        assert!(places.take("b").is_some());
        drop(first);
        assert!(places.take("a").is_some());
        drop(second);
        assert!(places.taken.lock().is_empty());
    }

    #[test]
    fn zero_is_no_limit() {
        let places = Places::new(0);
        let all: Vec<_> = (0..1_000).map(|_| places.take("a").unwrap()).collect();
        assert!(places.taken.lock().is_empty(), "{} are not counted", all.len());
    }
}
