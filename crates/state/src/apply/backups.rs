//! Records the time of the last backup that is stored outside the nodes. A new Raft group forgets
//! that time (`nodes.rs`).

use super::Txn;
use crate::Outcome;

impl Txn<'_> {
    /// Keeps the latest time, so a repeated or late report changes nothing. A time in the future
    /// would hide the next failures, so it is set back, also if an earlier report has stored it.
    pub(super) fn report_backup(&mut self, data_ms: i64) -> Outcome {
        self.header.reported_backup_ms = self.header.reported_backup_ms.max(data_ms).min(self.now_ms);
        Outcome::BackupReported
    }
}
