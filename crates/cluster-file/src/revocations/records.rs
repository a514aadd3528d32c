//! The credentials of a backup or of a region, as the rules of a restore compare them.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use pi_types::credential::{AccessKeyId, CredentialRecord};

/// What a region knows about credentials at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// The credentials, by access key.
    pub credentials: BTreeMap<AccessKeyId, CredentialRecord>,
    /// The access keys of deleted operators. Only a backup shows them.
    pub deleted_operators: BTreeSet<AccessKeyId>,
}

/// Records from after the backup that is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Where they come from.
    pub origin: Origin,
    /// The records.
    pub records: Records,
}

/// How a [`Source`] relates to the backup that is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Origin {
    /// The backup's own Raft group, which has had every credential of the backup.
    #[n(0)]
    OwnGroup,
    /// The same region after it was formed again, restored or recovered. It may never have had a
    /// credential of the backup, or may have an older record of it.
    #[n(1)]
    OtherGroup,
    /// Another region of the cluster, whose records may rightly differ.
    #[n(2)]
    OtherRegion,
}

impl Records {
    /// Whether a credential has this access key, or a deleted operator has had it.
    pub fn has(&self, id: &AccessKeyId) -> bool {
        self.credentials.contains_key(id) || self.deleted_operators.contains(id)
    }
}

impl FromIterator<CredentialRecord> for Records {
    fn from_iter<I: IntoIterator<Item = CredentialRecord>>(records: I) -> Self {
        let credentials = records.into_iter().map(|it| (it.access_key_id, it)).collect();
        Self { credentials, deleted_operators: BTreeSet::new() }
    }
}
