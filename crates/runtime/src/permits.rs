//! A non-blocking semaphore per key, for example to limit the connections of each address.
//!
//! A key that holds no permit uses no memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// Limits how many permits each key holds concurrently.
pub struct Permits<K> {
    /// 0 disables both the limit and the counting.
    max: usize,
    taken: Taken<K>,
}

type Taken<K> = Arc<Mutex<HashMap<K, usize>>>;

/// Counts against its key's limit until it is dropped.
#[derive(Debug)]
pub struct Permit<K: Eq + Hash>(Option<(Taken<K>, K)>);

impl<K: Clone + Eq + Hash> Permits<K> {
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
    pub fn take(&self, key: K) -> Option<Permit<K>> {
        if self.max == 0 {
            return Some(Permit(None));
        }
        let mut taken = self.taken.lock();
        let count = taken.entry(key.clone()).or_default();
        if *count >= self.max {
            return None;
        }
        *count += 1;
        Some(Permit(Some((Arc::clone(&self.taken), key))))
    }
}

impl<K: Eq + Hash> Drop for Permit<K> {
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
    fn limits_are_per_key_and_idle_keys_are_removed() {
        let permits = Permits::new(2);
        let (first, second) = (permits.take("a"), permits.take("a"));
        assert!(first.is_some() && second.is_some() && permits.take("a").is_none());
        assert!(permits.take("b").is_some());
        drop(first);
        assert!(permits.take("a").is_some());
        drop(second);
        assert!(permits.taken.lock().is_empty());
    }

    #[test]
    fn zero_means_unlimited() {
        let permits = Permits::new(0);
        let all: Vec<_> = (0..1_000).map(|_| permits.take("a").unwrap()).collect();
        assert!(permits.taken.lock().is_empty(), "{} are not counted", all.len());
    }
}
