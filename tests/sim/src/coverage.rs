//! Counts the situations that the worlds are built to reach. They depend on timing, so a change can
//! make them disappear although all faults are still injected. `crate::totals` has their minimums.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

static REACHED: Mutex<BTreeMap<Situation, usize>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Situation {
    /// A fault ended while another one of its region continued.
    Overlap,
    /// A machine lost power while its log was being synced.
    PowerCutInSync,
    /// A region that had grown to five nodes was back at three before its last fault ended.
    ResizedAmidFaults,
    /// A new credential was listed with its creator.
    CreatorChecked,
    /// A secret still had its previous password after changes of its date.
    DatesChecked,
    /// A pod waited for a secret that did not exist.
    SecretMissing,
    /// A pod's pull failed because its secret had a wrong password.
    PullRefused,
    /// The machine of a pod exceeded the heartbeat timeout.
    MachineLost,
    /// After the faults, a pod waited because every machine that it selects was full.
    MachinesFull,
    /// A tenant's watch delivered a change after it had reconnected.
    WatchResumed,
}

impl Situation {
    /// Counts one occurrence.
    pub fn note(self) {
        *REACHED.lock().entry(self).or_default() += 1;
    }
}

/// How often this process has reached each situation.
#[must_use]
pub fn reached() -> BTreeMap<Situation, usize> {
    REACHED.lock().clone()
}
