//! An in-memory copy of the region's API credentials, so that verifying a token needs no disk read.
//!
//! The state machine updates the copy after it commits a batch, and before it answers a proposer or
//! releases a reader. So once a caller learns that a credential is disabled, this node refuses it.
//!
//! The copy is only as current as this node's applied state. It holds at most
//! [`CREDENTIALS_MAX`](pi_types::limits::CREDENTIALS_MAX) records of about 300 bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use pi_state::query::{self, CredentialsQuery};
use pi_state::{Fatal, Read};
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant};

/// The page size for loading all credentials.
const PAGE: usize = 1_000;

/// The credentials of this node's applied state, in memory.
#[derive(Default)]
pub struct Credentials {
    records: RwLock<BTreeMap<AccessKeyId, Arc<CredentialRecord>>>,
    /// A seqlock counter. It is odd from before the state changes until `records` has the change.
    changes: AtomicU64,
}

/// Identifies a period in which [`Credentials`] equalled the credentials in the state.
///
/// A request notes the version when it is authenticated. While that version is current, it need not
/// read its credential from the state again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CredentialsVersion(u64);

impl Credentials {
    /// Looks up a credential. Never returns an older record than an earlier call did.
    pub fn get(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        self.records.read().get(id).map(Arc::clone)
    }

    /// The access keys of the operators that are not disabled.
    pub fn enabled_operators(&self) -> Vec<AccessKeyId> {
        let records = self.records.read();
        let operators = records.values().filter(|record| record.grant == Grant::Operator && !record.disabled);
        operators.map(|record| record.access_key_id).collect()
    }

    /// Counts the enabled credentials for which `matches` holds.
    pub fn count_enabled(&self, matches: impl Fn(&CredentialRecord) -> bool) -> u64 {
        self.records.read().values().filter(|record| !record.disabled && matches(record)).count() as u64
    }

    /// The current version; `None` while a change is in progress.
    pub fn version(&self) -> Option<CredentialsVersion> {
        let changes = self.changes.load(Ordering::Acquire);
        changes.is_multiple_of(2).then_some(CredentialsVersion(changes))
    }

    /// A number that rises with each change of a credential or of its revocation.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Whether no credential has changed since `then`. If so, any view of the state taken in
    /// between has the same credentials as this copy.
    pub fn unchanged_since(&self, then: CredentialsVersion) -> bool {
        self.changes.load(Ordering::Acquire) == then.0
    }

    /// Must be called before a credential changes in the state, and be followed by [`Self::load`]
    /// or [`Self::update`]. Until then there is no version, so readers look into the state.
    pub(crate) fn begin_change(&self) {
        self.changes.fetch_or(1, Ordering::AcqRel);
    }

    fn end_change(&self) {
        // Advance to the next even number. The counter may be even already, at startup.
        _ = self.changes.try_update(Ordering::AcqRel, Ordering::Acquire, |changes| Some((changes | 1) + 1));
    }

    /// Replaces all records by those in `state`.
    pub(crate) fn load(&self, state: &dyn Read) -> Result<(), Fatal> {
        let mut records = BTreeMap::new();
        let mut more = true;
        let mut after = None;
        while more {
            let query = CredentialsQuery { tenant: None, after: after.as_ref(), limit: PAGE };
            let (page, has_more) = query::credentials(state, &query)?;
            (after, more) = (page.last().map(|record| record.access_key_id), has_more);
            records.extend(page.into_iter().map(|record| (record.access_key_id, Arc::new(record))));
        }
        *self.records.write() = records;
        self.end_change();
        Ok(())
    }

    /// Reloads the `changed` credentials from `state`.
    pub(crate) fn update(&self, state: &dyn Read, changed: &[AccessKeyId]) -> Result<(), Fatal> {
        for id in changed {
            match query::credential(state, id)? {
                Some(record) => self.records.write().insert(*id, Arc::new(record)),
                None => self.records.write().remove(id),
            };
        }
        self.end_change();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pi_state::memory::MemoryState;
    use pi_state::{Caller, Command, CommandKind, NewCredential, Txn};
    use pi_types::credential::{Grant, PublicKey};

    use super::*;

    fn key(number: usize) -> AccessKeyId {
        let [.., high, low] = number.to_be_bytes();
        let mut random = [0; 20];
        random[..4].copy_from_slice(&[high >> 4, high & 15, low >> 4, low & 15]);
        AccessKeyId::from_random(random)
    }

    fn put(number: usize) -> CommandKind {
        CommandKind::PutCredential(NewCredential {
            access_key_id: key(number),
            public_key: PublicKey::from_bytes([1; 32]),
            principal: "olga".parse().unwrap(),
            grant: Grant::Operator,
        })
    }

    /// Applies commands as one batch, and returns the ids of the changed credentials.
    fn apply(state: &mut MemoryState, first: u64, kinds: Vec<CommandKind>) -> Vec<AccessKeyId> {
        let mut txn = Txn::begin(state).unwrap();
        for (kind, index) in kinds.into_iter().zip(first..) {
            let mut id = [0; 16];
            (id[6], id[8]) = (0x70, 0x80);
            id[9..].copy_from_slice(&index.to_be_bytes()[1..]);
            let command = Command {
                time_ms: 0,
                tenant: None,
                principal: "olga".parse().unwrap(),
                caller: Caller::Insecure,
                request_id: pi_types::RequestId::from_bytes(&id).unwrap(),
                kind,
            };
            txn.apply(index, &command).unwrap();
        }
        let applied = txn.finish().unwrap();
        state.apply_ops(&applied.ops);
        applied.credentials
    }

    #[test]
    fn load_reads_all_pages_and_update_applies_changes() {
        let mut state = MemoryState::new();
        let credentials = Credentials::default();
        apply(&mut state, 1, (0..2 * PAGE + 1).map(put).collect());
        credentials.load(&state).unwrap();
        assert_eq!(credentials.records.read().len(), 2 * PAGE + 1);
        assert!(!credentials.get(&key(7)).unwrap().disabled);

        let disable = CommandKind::SetCredentialDisabled {
            access_key_id: key(7),
            disabled: true,
            keep_an_operator: false,
            signed: None,
        };
        let delete = CommandKind::DeleteCredential { access_key_id: key(8), keep_an_operator: false };
        let changed = apply(&mut state, 10_000, vec![disable, delete, put(9), put(5_000)]);
        assert_eq!(changed.len(), 3, "putting an identical credential is not a change");
        credentials.update(&state, &changed).unwrap();
        assert!(credentials.get(&key(7)).unwrap().disabled);
        assert_eq!(credentials.get(&key(8)), None);
        assert!(credentials.get(&key(5_000)).is_some());
        assert_eq!(credentials.records.read().len(), 2 * PAGE + 1);

        credentials.load(&MemoryState::new()).unwrap();
        assert!(credentials.records.read().is_empty());
    }

    #[test]
    fn a_version_is_valid_only_between_changes() {
        let credentials = Credentials::default();
        let first = credentials.version().unwrap();
        assert!(credentials.unchanged_since(first));
        credentials.begin_change();
        assert!(credentials.version().is_none());
        assert!(!credentials.unchanged_since(first), "the state may already have the change");
        credentials.update(&MemoryState::new(), &[key(1)]).unwrap();
        let second = credentials.version().unwrap();
        assert!(credentials.unchanged_since(second) && !credentials.unchanged_since(first));
        // At startup, `load` runs without `begin_change`.
        credentials.load(&MemoryState::new()).unwrap();
        assert!(credentials.version().is_some() && !credentials.unchanged_since(second));
    }
}
