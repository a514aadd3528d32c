//! A write-back cache of the tenants' records, which hold their quotas and counts. One more record,
//! with the empty name, counts the requests of region-wide commands.
//!
//! The records bypass the transaction's write buffer ([`Overlay`]) until the transaction ends, so
//! no other code may touch their keys. They stay cached for the next transaction: every change
//! needs its tenant's record, and reading it from the state always reads a RocksDB file.

use std::collections::{BTreeMap, VecDeque};

use pi_types::TenantId;

use crate::digest::PairHash;
use crate::keys::tenant::Tenant;
use crate::keys::{TENANTS, scope};
use crate::overlay::Overlay;
use crate::{Fatal, Read, codec};

/// The cache is cleared when it has more than this many records. They take about 1 MB, plus up to 8
/// MB for [`CachedTenant::oldest`].
///
/// With more active tenants than this, writes get slower: clearing also discards what `feed.rs` has
/// read ahead into `oldest`, so it must repeat those scans.
const RECORDS_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct CachedTenant {
    /// The current record, to be changed in place.
    pub record: Tenant,
    /// A tenant has two *feeds*, which keep the last changes of its secrets and of its pods for
    /// watches. A full feed evicts its oldest change. These are the revisions and hashes of the
    /// next changes to evict, which `feed.rs` reads ahead so that most evictions need no scan. They
    /// stay valid, because changes are never rewritten.
    pub oldest: [VecDeque<(u64, PairHash)>; 2],
    key: Vec<u8>,
    /// The encoded record in the stored state; `None` if there is none. `flush` needs it to update
    /// the state's checksum without a read.
    stored: Option<Vec<u8>>,
    /// Whether it is in [`Tenants::in_use`].
    is_in_use: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Tenants {
    records: BTreeMap<Box<str>, CachedTenant>,
    /// The tenants that the current transaction uses, with their records before it. `flush`
    /// compares only these, and not the whole cache.
    in_use: Vec<(Box<str>, Tenant)>,
}

impl Tenants {
    /// Returns the record of `tenant`, or the region's for `None`. Reads `base` on a cache miss.
    pub(crate) fn load(
        &mut self,
        base: &dyn Read,
        tenant: Option<&TenantId>,
    ) -> Result<&mut CachedTenant, Fatal> {
        let name = scope(tenant);
        // Two lookups, because `entry` would copy the name on every call.
        if !self.records.contains_key(name) {
            let key = TENANTS.key(tenant);
            let stored = base.get(&key)?;
            let record =
                stored.as_ref().map_or(Ok(Tenant::default()), |value| TENANTS.decode(&key, value))?;
            let cached = CachedTenant { record, oldest: Default::default(), key, stored, is_in_use: false };
            self.records.insert(name.into(), cached);
        }
        let cached = self.records.get_mut(name).expect("the tenant's record was just inserted");
        if !cached.is_in_use {
            cached.is_in_use = true;
            self.in_use.push((name.into(), cached.record));
        }
        Ok(cached)
    }

    /// Writes the changed records. A record that equals the default is deleted.
    pub(crate) fn flush(&mut self, overlay: &mut Overlay<'_>) -> Result<(), Fatal> {
        for (name, before) in self.in_use.drain(..) {
            let cached =
                self.records.get_mut(&name).expect("a loaded tenant record stays cached until it is written");
            cached.is_in_use = false;
            if cached.record != before {
                let value = (cached.record != Tenant::default()).then(|| codec::encode(&cached.record));
                let stored = std::mem::replace(&mut cached.stored, value.clone());
                overlay.write_known(cached.key.clone(), stored, value)?;
            }
        }
        if self.records.len() > RECORDS_MAX {
            self.records.clear();
        }
        Ok(())
    }
}
