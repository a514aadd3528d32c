//! Summarizes what a backup contains, for `pi-region`, without restoring it. A backup is a stream
//! of the state's key-value pairs. The builder copies the tables that it needs into a state in
//! memory, and runs the ordinary queries on that.

use pi_types::TenantId;
use pi_types::credential::CredentialRecord;

use super::{CredentialsQuery, Seeds, credentials, seeds};
use crate::keys::{CREDENTIALS, HEADER, Range, SECURITY, SEED_USES, SEEDS, TENANTS};
use crate::memory::MemoryState;
use crate::{Fatal, Header, Ops};

/// What a state holds, without its secrets and pods.
#[derive(Clone, Debug)]
pub struct Inventory {
    /// Whether the region keeps earlier payloads.
    pub keeps_history: bool,
    /// The tenants that have a secret or an earlier payload, ordered by name.
    pub holdings: Vec<Holding>,
    /// All credentials, ordered by access key.
    pub credentials: Vec<CredentialRecord>,
    /// The encryption seeds, from which the payloads' keys are derived.
    pub seeds: Seeds,
}

/// The payloads of one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The owner.
    pub tenant: TenantId,
    /// The number of secrets.
    pub secrets: u32,
    /// The number of earlier payloads, including expired ones that are not erased yet.
    pub versions: u32,
}

/// Collects an [`Inventory`]. It keeps only the pairs that it needs, and none with a payload.
pub struct InventoryBuilder {
    wanted: [Range; 6],
    kept: Ops,
}

impl Default for InventoryBuilder {
    fn default() -> Self {
        let wanted =
            [HEADER.all(), TENANTS.all(), CREDENTIALS.all(), SEEDS.all(), SEED_USES.all(), SECURITY.all()];
        Self { wanted, kept: Ops::new() }
    }
}

impl InventoryBuilder {
    /// Adds the next pair of the state.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if self.wanted.iter().any(|range| (range.from.as_slice()..range.to.as_slice()).contains(&key)) {
            self.kept.insert(key.to_vec(), Some(value.to_vec()));
        }
    }

    /// Decodes the pairs.
    pub fn finish(self) -> Result<Inventory, Fatal> {
        let mut state = MemoryState::new();
        state.absorb(self.kept);

        let mut holdings = Vec::new();
        TENANTS.each(&state, |_, tenant, record| {
            // `tenant` is `None` for the region's own record. `versions` counts earlier payloads.
            let owner = if record.secrets > 0 || record.versions > 0 { tenant } else { None };
            holdings.extend(owner.map(|tenant| Holding {
                tenant,
                secrets: record.secrets,
                versions: record.versions,
            }));
            Ok(())
        })?;

        let all = CredentialsQuery { tenant: None, after: None, limit: usize::MAX };
        Ok(Inventory {
            keeps_history: Header::read(&state)?.keeps_history,
            holdings,
            credentials: credentials(&state, &all)?.0,
            seeds: seeds(&state)?,
        })
    }
}
