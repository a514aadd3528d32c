//! A node's decrypted ("unwrapped") seeds. The active seed seals (encrypts) new payloads, and each
//! seed opens (decrypts) those that it sealed.

use std::collections::BTreeMap;
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::context::SealContext;
use crate::envelope::{self, OpenError, Parts, SealError};
use crate::random::{Random, SystemRandom};
use crate::seed::{Seed, SeedId};

/// Unwrapped seeds by id. Cloning is cheap and copies no seed, so a node can modify a clone and
/// swap it in while requests still use the old keyring.
///
/// The active seed is always in the keyring. An id is derived from its seed, so it cannot name
/// another one.
#[derive(Clone)]
pub struct Keyring {
    seeds: BTreeMap<SeedId, Arc<Seed>>,
    active: Option<SeedId>,
    random: Arc<dyn Random>,
}

impl Keyring {
    /// An empty keyring with the given source of randomness.
    pub fn new(random: Arc<dyn Random>) -> Self {
        Self { seeds: BTreeMap::new(), active: None, random }
    }

    /// An empty keyring that uses the operating system's randomness.
    pub fn system() -> Self {
        Self::new(Arc::new(SystemRandom))
    }

    /// Adds a seed without activating it, and returns its id.
    pub fn insert(&mut self, seed: Seed) -> SeedId {
        let id = seed.id();
        self.seeds.entry(id).or_insert_with(|| Arc::new(seed));
        id
    }

    /// Seals with this seed from now on.
    /// Fails, and changes nothing, if the seed was not inserted.
    pub fn activate(&mut self, seed_id: SeedId) -> Result<(), OpenError> {
        if !self.seeds.contains_key(&seed_id) {
            return Err(OpenError::UnknownSeed { seed_id });
        }
        self.active = Some(seed_id);
        Ok(())
    }

    /// Removes a seed, so that its payloads cannot be opened. If it was active, sealing stops.
    pub fn remove(&mut self, seed_id: SeedId) {
        self.seeds.remove(&seed_id);
        self.active.take_if(|active| *active == seed_id);
    }

    /// Stops sealing. Existing payloads can still be opened.
    pub fn deactivate(&mut self) {
        self.active = None;
    }

    /// Returns a seed, so that it can be encrypted with a new KMS key.
    pub fn get(&self, seed_id: SeedId) -> Option<Arc<Seed>> {
        self.seeds.get(&seed_id).cloned()
    }

    /// The id of the seed that seals new payloads.
    pub fn active(&self) -> Option<SeedId> {
        self.active
    }

    /// Whether the keyring holds this seed.
    pub fn contains(&self, seed_id: SeedId) -> bool {
        self.seeds.contains_key(&seed_id)
    }

    /// The ids of all seeds, in ascending order.
    pub fn seed_ids(&self) -> impl Iterator<Item = SeedId> {
        self.seeds.keys().copied()
    }

    /// Seals a payload with the active seed. Adds [`envelope::OVERHEAD_BYTES`] to its length.
    pub fn seal(&self, context: &SealContext<'_>, plaintext: &[u8]) -> Result<Vec<u8>, SealError> {
        let active = self.active.and_then(|id| self.seeds.get(&id).map(|seed| (id, seed)));
        let (id, seed) = active.ok_or(SealError::NoActiveSeed)?;
        envelope::seal((id, seed), self.random.as_ref(), context, plaintext)
    }

    /// Opens a payload that was sealed for the same context with any seed of this keyring.
    pub fn open(&self, context: &SealContext<'_>, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        let parts = Parts::of(sealed)?;
        let seed_id = parts.seed_id;
        parts.open(self.seeds.get(&seed_id).ok_or(OpenError::UnknownSeed { seed_id })?, context)
    }
}

/// Reads a sealed payload's seed id without authenticating it. Used to find payloads to reseal.
pub fn seed_id_of(sealed: &[u8]) -> Result<SeedId, OpenError> {
    Parts::of(sealed).map(|parts| parts.seed_id)
}
