//! The rule that gives each client a fair share of a concurrency limit: it gets a further permit
//! only while it holds fewer than are free.
//!
//! With a limit of 90, one busy client gets 45 permits. If a second one becomes busy, they settle
//! at 30 each as their requests end, and 30 stay free for other clients.
//!
//! The limit itself is a semaphore elsewhere. `service.rs` takes its permit first, and then asks
//! here whether the request may keep it. `spare` therefore already excludes that permit.
//!
//! The *holder* is what identifies a client: its address while a request arrives, its token while
//! the request is queued, and its connection while the request is at a node.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

use parking_lot::Mutex;

/// Whether a holder of `held` requests may have another one, after which `spare` remain free.
pub(crate) fn allows(held: usize, spare: usize) -> bool {
    held <= spare
}

/// Counts the requests of each holder, or is `None` if the rule is off. A holder without requests
/// uses no memory.
pub(crate) struct FairShares<K>(Option<Mutex<HashMap<K, usize>>>);

/// Counts a request against its holder's share until it is dropped.
pub(crate) struct SharePermit<'a, K: Copy + Eq + Hash> {
    shares: &'a FairShares<K>,
    holder: K,
}

impl<K: Copy + Eq + Hash> FairShares<K> {
    /// Allows everything if `setting` is 0.
    pub(crate) fn unless_zero(setting: usize) -> Self {
        Self((setting > 0).then(Mutex::default))
    }

    /// Counts a request if the rule [`allows`] it. The error is how many `holder` already has.
    pub(crate) fn take(&self, holder: K, spare: usize) -> Result<SharePermit<'_, K>, usize> {
        if let Some(holders) = &self.0 {
            let mut holders = holders.lock();
            let held = holders.entry(holder).or_default();
            if !allows(*held, spare) {
                return Err(*held);
            }
            *held += 1;
        }
        Ok(SharePermit { shares: self, holder })
    }
}

impl<K: Copy + Eq + Hash> Drop for SharePermit<'_, K> {
    fn drop(&mut self) {
        let Some(holders) = &self.shares.0 else { return };
        if let Entry::Occupied(mut held) = holders.lock().entry(self.holder) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const LIMIT: usize = 4_096;

    #[test]
    fn busy_holders_leave_a_part_free_even_if_the_first_ones_took_everything() {
        for holders in [1, 2, 8, 128, 1_000] {
            let shares = FairShares::unless_zero(1);
            let mut open = VecDeque::new();
            let take = |holder, taken: usize| shares.take(holder, LIMIT.checked_sub(taken + 1)?).ok();
            for holder in 0..holders {
                while let Some(share) = take(holder, open.len()) {
                    open.push_back(share);
                }
            }

            // Three requests arrive for each one that ends.
            let mut arrivals = (0..holders).cycle();
            for _ in 0..3 * LIMIT {
                open.pop_front();
                for holder in arrivals.by_ref().take(3) {
                    open.extend(take(holder, open.len()));
                }
            }

            let (free, part) = (LIMIT - open.len(), LIMIT / (holders + 1));
            assert!((part - 1..2 * part).contains(&free), "{holders} holders leave {free}");
            drop(open);
            assert!(shares.0.as_ref().unwrap().lock().is_empty());
        }
    }

    #[test]
    fn a_setting_of_zero_disables_the_rule() {
        let shares = FairShares::unless_zero(0);
        let _first = shares.take("proxy", 0);
        assert!(shares.take("proxy", 0).is_ok());
    }
}
