//! The earlier payloads of a secret (its *versions*), as they are stored. A region keeps a payload
//! after an update or a delete, so that a rollback can restore it. `apply/history.rs` has the
//! rules.

use minicbor::{Decode, Encode};
use pi_types::SeedId;
use pi_types::limits::VERSION_AGE_MS_MAX;

use crate::{SealedPayload, SecretMeta, codec};

/// The change that stored a payload.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Origin {
    /// The revision of the change.
    #[n(0)]
    pub revision: u64,
    /// The time of the change, in milliseconds since the Unix epoch.
    #[n(1)]
    pub time_ms: i64,
    /// The caller's name; empty if the region kept no history at that time.
    #[n(2)]
    pub author: String,
    /// If the change was a rollback: the first and the last revision that the secret had with the
    /// payload that was copied.
    #[n(3)]
    pub copy_of: Option<(u64, u64)>,
}

impl Origin {
    /// The origin to assume for a payload that was stored while history was off, and so has none:
    /// the secret's last change, by an unknown author.
    pub(crate) fn unknown(secret: &SecretMeta) -> Self {
        Self {
            revision: secret.revision,
            time_ms: secret.update_time_ms,
            author: String::new(),
            copy_of: None,
        }
    }

    /// Whether `secret`, whose payload has this origin, already had that payload at `revision`.
    pub(crate) fn covers(&self, secret: &SecretMeta, revision: u64) -> bool {
        (self.revision..=secret.revision).contains(&revision)
    }

    /// Detects that a rollback to `revision` has nothing to do. `self` is the origin of the current
    /// payload of `secret`. If the secret had that payload at `revision`, or an earlier rollback
    /// has copied it from there, returns the revision that stored the original.
    pub(crate) fn source_of(&self, secret: &SecretMeta, revision: u64) -> Option<u64> {
        if self.covers(secret, revision) {
            return Some(self.revision);
        }
        let (first, last) = self.copy_of?;
        (first..=last).contains(&revision).then_some(first)
    }
}

/// A payload that was replaced or deleted. It has no `Debug`, because it holds the ciphertext.
#[derive(Clone, Encode, Decode)]
pub struct Version {
    /// The secret as it last was with this payload. Its uid and generation identify the version.
    #[n(0)]
    pub secret: SecretMeta,
    /// The change that stored the payload.
    #[n(1)]
    pub origin: Origin,
    /// The revision of the change that replaced or deleted the payload.
    #[n(2)]
    pub end_revision: u64,
    /// The time of that change, in milliseconds since the Unix epoch.
    #[n(3)]
    pub end_ms: i64,
    /// Whether that change was a delete.
    #[n(4)]
    pub deleted: bool,
    /// The encrypted payload.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub(crate) sealed: Vec<u8>,
    /// The encryption seed from which the payload's key is derived.
    #[n(6)]
    pub(crate) seed_id: SeedId,
    /// Whether the payload that replaced this one differs only in the logins' dates. Evicting this
    /// version then loses no password.
    #[cbor(n(7), with = "codec::optional", has_nil)]
    pub is_redated: bool,
}

impl Version {
    /// Selects among a name's versions, which are ordered oldest first: the one that the secret had
    /// at `revision`, or the last.
    pub fn select(versions: &[Self], revision: Option<u64>) -> Option<&Self> {
        versions
            .iter()
            .rfind(|version| revision.is_none_or(|revision| version.origin.covers(&version.secret, revision)))
    }

    /// From this time on, the version cannot be used, even if the leader has not dropped it yet.
    pub const fn keep_until_ms(&self) -> i64 {
        self.end_ms.saturating_add(VERSION_AGE_MS_MAX)
    }

    /// The encrypted payload. It decrypts only with the uid and generation that its secret had.
    pub fn payload(&self) -> SealedPayload {
        SealedPayload {
            sealed: self.sealed.clone(),
            plaintext_bytes: self.secret.payload_bytes,
            uid: self.secret.uid,
            generation: self.secret.generation,
            seed_id: self.seed_id,
            summary: None,
        }
    }
}
