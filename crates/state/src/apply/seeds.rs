//! Adds and retires encryption seeds, and counts the payloads that are encrypted with each. A seed
//! is stored *wrapped*: encrypted by a KMS.
//!
//! A payload is accepted only if its seed exists, and a seed is retired only if no payload uses
//! it. So no race leaves a payload without its seed. Once the region has a seed, it accepts no
//! unencrypted payload.

use std::collections::btree_map::Entry;

use pi_types::SeedId;
use pi_types::limits::{SEEDS_MAX, WRAPPED_SEED_BYTES_MAX};

use super::{Handled, Txn, invalid, require};
use crate::keys::records::{Security, SeedUses, StoredSeed};
use crate::keys::{SECURITY, SEED_USES, SEEDS};
use crate::{Fatal, Outcome, Reject, WrappedSeed, codec};

/// A seed's number of payloads; `None` if it has no record. Counts bypass the write buffer until
/// the transaction ends, so no other code may touch their keys.
pub(crate) struct CachedUses {
    stored: Option<u64>,
    current: Option<u64>,
}

impl Txn<'_> {
    /// Adds a seed and activates it, or replaces the wrapped form of an existing seed.
    pub(super) fn put_seed(&mut self, id: SeedId, wrapped: WrappedSeed, expect_active: SeedId) -> Handled {
        if id == SeedId::NONE {
            return invalid("seed_id", "the encryption seed's id must not be all zeros");
        }
        let bytes = wrapped.0.len();
        let max = WRAPPED_SEED_BYTES_MAX;
        if !(1..=max).contains(&bytes) {
            return invalid(
                "wrapped",
                format!("the encryption seed must be 1 to {max} bytes, but is {bytes}"),
            );
        }

        // A known seed was only wrapped with another key. New payloads keep using the same seed.
        let security = self.security()?;
        let active = security.active_seed;
        if let Some(old) = self.overlay.get(SEEDS, id)? {
            if old.wrapped != wrapped {
                self.overlay.put(SEEDS, id, &StoredSeed { wrapped, ..old })?;
                self.seeds_changed = true;
            }
            return Ok(Outcome::SeedPut { active });
        }

        // Of two concurrent rotations, only the first may succeed.
        require(active == expect_active, Reject::SeedMoved { active })?;
        let has_room = self.overlay.has_room(&SEEDS.all(), SEEDS_MAX)?;
        require(has_room, Reject::SeedsFull { limit: SEEDS_MAX as u32 })?;

        self.overlay.insert(SEEDS, id, &StoredSeed { wrapped, created_ms: self.now_ms })?;
        *self.uses(id)? = Some(0);
        self.set_security(Security { active_seed: id, ..security })?;
        self.seeds_changed = true;
        Ok(Outcome::SeedPut { active: id })
    }

    pub(super) fn retire_seed(&mut self, id: SeedId) -> Handled {
        require(self.overlay.contains(SEEDS, id)?, Reject::SeedNotFound)?;
        let active = self.security()?.active_seed == id;
        let payloads = self.uses(id)?.unwrap_or(0);
        require(!active && payloads == 0, Reject::SeedInUse { payloads, active })?;
        self.overlay.delete(SEEDS, id)?;
        *self.uses(id)? = None;
        self.seeds_changed = true;
        Ok(Outcome::SeedRetired)
    }

    /// Returns [`Outcome::SealAgain`] if a payload with this seed cannot be accepted.
    pub(super) fn seal_again_if_unusable(&mut self, id: SeedId) -> Result<Option<Outcome>, Fatal> {
        let is_usable = match id {
            SeedId::NONE => self.security()?.active_seed == SeedId::NONE,
            _ => self.uses(id)?.is_some(),
        };
        Ok(if is_usable { None } else { Some(Outcome::SealAgain { active: self.security()?.active_seed }) })
    }

    pub(super) fn add_use(&mut self, id: SeedId) -> Result<(), Fatal> {
        let uses = self.uses(id)?;
        *uses = Some(uses.unwrap_or(0).saturating_add(1));
        Ok(())
    }

    pub(super) fn remove_use(&mut self, id: SeedId) -> Result<(), Fatal> {
        let uses = self.uses(id)?;
        let miscounted = || {
            SEED_USES.corrupt(
                id,
                "wrong usage count for an encryption seed: 0 is recorded, but a secret uses the seed",
            )
        };
        let left = uses.unwrap_or(0).checked_sub(1).ok_or_else(miscounted)?;
        // A seed keeps its record at 0, because the record shows that the seed exists. The count of
        // unencrypted payloads (`NONE`) has a record only while there are some.
        *uses = (left > 0 || id != SeedId::NONE).then_some(left);
        Ok(())
    }

    /// A seed's count, to be changed in place. It is written once per transaction.
    fn uses(&mut self, id: SeedId) -> Result<&mut Option<u64>, Fatal> {
        let uses = match self.seed_uses.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stored = SEED_USES.get(self.base, id)?.map(|uses| uses.0);
                entry.insert(CachedUses { stored, current: stored })
            }
        };
        Ok(&mut uses.current)
    }

    /// Writes the changed counts at the end of the transaction.
    pub(super) fn flush_uses(&mut self) -> Result<(), Fatal> {
        let encode = |uses: Option<u64>| uses.map(|count| codec::encode(&SeedUses(count)));
        for (id, uses) in self.seed_uses.iter().filter(|(_, uses)| uses.current != uses.stored) {
            self.overlay.write_known(SEED_USES.key(*id), encode(uses.stored), encode(uses.current))?;
        }
        Ok(())
    }

    /// The region's record with the active seed and the number of credentials.
    pub(super) fn security(&mut self) -> Result<Security, Fatal> {
        Ok(self.overlay.get(SECURITY, ())?.unwrap_or_default())
    }

    pub(super) fn set_security(&mut self, security: Security) -> Result<(), Fatal> {
        let value = (security != Security::default()).then(|| codec::encode(&security));
        self.overlay.write(SECURITY.key(()), value)
    }
}
