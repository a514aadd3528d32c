//! A write-back cache of the tenants' records, which hold their quotas and counts. One more record,
//! with the empty name, counts the requests of region-wide commands.
//!
//! The records bypass the transaction's write buffer ([`Overlay`]) until the transaction ends, so
//! no other code may touch their keys. They stay cached for the next transaction: every change
//! needs its tenant's record, and reading it from the state always reads a RocksDB file.

use std::collections::VecDeque;

use indexmap::IndexMap;
use pi_types::TenantId;
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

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

impl CachedTenant {
    fn read(base: &dyn Read, tenant: Option<&TenantId>) -> Result<Self, Fatal> {
        let key = TENANTS.key(tenant);
        let stored = base.get(&key)?;
        let record = stored.as_ref().map_or(Ok(Tenant::default()), |value| TENANTS.decode(&key, value))?;
        Ok(Self { record, oldest: Default::default(), key, stored, is_in_use: false })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tenants {
    /// Deterministic: the hash has no random seed, and the order is that of insertion.
    records: IndexMap<Box<str>, CachedTenant, Xxh3DefaultBuilder>,
    /// The indexes of the records that the current transaction uses, with their values before it.
    /// `flush` compares only these, and not the whole cache.
    in_use: Vec<(usize, Tenant)>,
}

impl Tenants {
    /// Returns the record of `tenant`, or the region's for `None`. Reads `base` on a cache miss.
    pub(crate) fn load(
        &mut self,
        base: &dyn Read,
        tenant: Option<&TenantId>,
    ) -> Result<&mut CachedTenant, Fatal> {
        let name = scope(tenant);
        let index = match self.records.get_index_of(name) {
            Some(index) => index,
            None => self.records.insert_full(name.into(), CachedTenant::read(base, tenant)?).0,
        };

        let cached = &mut self.records[index];
        if !cached.is_in_use {
            cached.is_in_use = true;
            self.in_use.push((index, cached.record));
        }
        Ok(cached)
    }

    /// Writes the changed records. A record that equals the default is deleted.
    pub(crate) fn flush(&mut self, overlay: &mut Overlay<'_>) -> Result<(), Fatal> {
        for (index, before) in self.in_use.drain(..) {
            let cached = &mut self.records[index];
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
