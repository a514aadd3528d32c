//! Applies committed entries: the only place where the state changes.
//!
//! A [`Txn`] takes any number of entries in log order, each of which sees the ones before it, and ends as one batch of
//! writes. What an entry does is a function of the state and the entry, and so is the answer; how entries are grouped
//! into transactions makes no difference to either.
//!
//! The way of a command, and what each step leaves to the next:
//! 1. `enter`: the index moves on.
//! 2. [`authorize`]: whether the caller may, by what the state says of its credential.
//! 3. [`requests`]: refuse what is too old or from the future; then the log's time moves, what is old is evicted, and
//!    it is decided whether the request may run or was answered before.
//! 4. `execute`: the command's handler makes the change, or refuses it ([`refusal`]).
//! 5. [`requests`] again: remember the answer.

mod audit;
mod authorize;
mod credentials;
mod feed;
mod machines;
mod nodes;
mod placement;
mod pods;
mod quota;
mod refusal;
mod requests;
mod secrets;
mod seeds;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};

use pi_types::credential::{AccessKeyId, NodeName};
use pi_types::{SeedId, TenantId};

use crate::digest::Digest;
use crate::keys::header;
use crate::keys::tenant::Tenant;
use crate::overlay::Overlay;
use crate::{Command, Fatal, Header, Ops, Outcome, Read, Response, codec};
use authorize::CachedCaller;
use refusal::{Handled, Stop, invalid, require};
use tenants::Tenants;

/// What one transaction hands to the next on the same state, so that it reads less: never part of the state, and of no
/// effect on it. Begin with [`Cache::default`] after the state was replaced or changed by other means.
#[derive(Debug, Default)]
pub struct Cache {
    tenants: Tenants,
    callers: BTreeMap<AccessKeyId, CachedCaller>,
}

/// A batch of committed entries on its way into the state.
pub struct Txn<'a> {
    base: &'a dyn Read,
    overlay: Overlay<'a>,
    cache: Cache,
    seed_uses: BTreeMap<SeedId, seeds::CachedUses>,
    header: Header,
    header_before: Header,
    /// The revision that the current entry gets if it changes something.
    entry_revision: u64,
    /// The time that this entry's changes are dated with.
    now_ms: i64,
    /// The last index that was applied or skipped here.
    last_index: Option<u64>,
    touched: BTreeSet<TenantId>,
    credentials_changed: BTreeSet<AccessKeyId>,
    seeds_changed: bool,
    machines_touched: BTreeSet<NodeName>,
    pods_changed: bool,
}

/// The end of a transaction.
#[derive(Debug)]
pub struct Applied {
    /// The writes, the header among them.
    pub ops: Ops,
    /// Tenants whose feeds, of secrets or of pods, have new events, each once, in order.
    pub touched: Vec<TenantId>,
    /// Credentials that were added, changed or deleted, each once, in order.
    pub credentials: Vec<AccessKeyId>,
    /// Whether seeds were added, removed or wrapped anew.
    pub seeds_changed: bool,
    /// Machines that have a pod more, less or otherwise, each once, in order.
    pub machines: Vec<NodeName>,
    /// Whether any pod or machine changed.
    pub pods_changed: bool,
    /// The header as the writes leave it.
    pub header: Header,
    /// For the next transaction, once the writes are committed.
    pub cache: Cache,
}

impl<'a> Txn<'a> {
    /// Begins a transaction on a state that must not change until its writes are committed.
    pub fn begin(base: &'a dyn Read) -> Result<Txn<'a>, Fatal> {
        Self::begin_with(base, Cache::default())
    }

    /// The same with what the transaction before it left; between the two the state must have changed by its writes only.
    pub fn begin_with(base: &'a dyn Read, cache: Cache) -> Result<Txn<'a>, Fatal> {
        let header = Header::read(base)?;
        Ok(Txn {
            base,
            overlay: Overlay::new(base),
            cache,
            seed_uses: BTreeMap::new(),
            entry_revision: header.revision,
            header_before: header.clone(),
            now_ms: header.log_time_ms,
            header,
            last_index: None,
            touched: BTreeSet::new(),
            credentials_changed: BTreeSet::new(),
            seeds_changed: false,
            machines_touched: BTreeSet::new(),
            pods_changed: false,
        })
    }

    /// Applies the command at a log index. A command that is refused is an answer; an error means that this replica
    /// must stop, and that the transaction must not be committed.
    pub fn apply(&mut self, index: u64, command: &Command) -> Result<Response, Fatal> {
        self.enter(index)?;
        if self.entry_revision == self.header.revision {
            return Err(Fatal::Command { index, why: "it was applied before".to_owned() });
        }
        let outcome = match self.authorize(command).and_then(|()| self.admit(command)) {
            Ok(Some(first_answer)) => return Ok(first_answer),
            // These refusals are not remembered.
            Err(stop) => return Ok(self.respond(stop.into_outcome()?)),
            Ok(None) => self.execute(index, command).or_else(Stop::into_outcome)?,
        };
        let response = self.respond(outcome);
        if response.outcome.is_final() {
            self.remember(command, &response)?;
        }
        Ok(response)
    }

    /// Passes over a blank entry, which changes nothing here. For a membership: [`Txn::members`].
    pub fn skip(&mut self, index: u64) -> Result<Response, Fatal> {
        self.enter(index)?;
        Ok(self.respond(Outcome::Blank))
    }

    /// The region's revision after the entries so far.
    pub fn revision(&self) -> u64 {
        self.header.revision
    }

    /// Ends the transaction.
    pub fn finish(mut self) -> Result<Applied, Fatal> {
        self.cache.tenants.flush(&mut self.overlay)?;
        self.flush_uses()?;
        let mut digest = Digest::from_bytes(self.header.digest);
        let mut ops = self.overlay.finish(&mut digest);
        self.header.digest = digest.to_bytes();
        if self.header != self.header_before {
            ops.insert(header::KEY.to_vec(), Some(codec::encode(&self.header)));
        }
        Ok(Applied {
            ops,
            touched: self.touched.into_iter().collect(),
            credentials: self.credentials_changed.into_iter().collect(),
            seeds_changed: self.seeds_changed,
            machines: self.machines_touched.into_iter().collect(),
            pods_changed: self.pods_changed,
            header: self.header,
            cache: self.cache,
        })
    }

    /// Moves on to the entry at `index`.
    ///
    /// An entry from before the last change was applied before, or the log was exchanged under the state: applying it
    /// would break every promise made with a revision.
    fn enter(&mut self, index: u64) -> Result<(), Fatal> {
        let error = |why: &str| Fatal::Command { index, why: why.to_owned() };
        if self.last_index.is_some_and(|last| index <= last) {
            return Err(error("its index is not above the one before it"));
        }
        let revision = self.header.revision_base.checked_add(index);
        let revision = revision.ok_or_else(|| error("its revision exceeds 64 bits"))?;
        if revision < self.header.revision {
            return Err(error("its revision is below the state's"));
        }
        self.last_index = Some(index);
        self.entry_revision = revision;
        Ok(())
    }

    fn execute(&mut self, index: u64, command: &Command) -> Handled {
        use crate::CommandKind::*;
        // `authorize` has already refused a command that lacks its tenant.
        let missing = || Fatal::Command { index, why: "it names no tenant".to_owned() };
        let tenant = || command.tenant.as_ref().ok_or_else(missing);
        match &command.kind {
            CreateSecret { namespace, name, labels, annotations, payload } => {
                self.create_secret((tenant()?, namespace, name), labels, annotations, payload)
            }
            UpdateSecret {
                namespace,
                name,
                payload,
                equal_to,
                labels,
                annotations,
                expect_uid,
                expect_revision,
            } => {
                let update = secrets::Update { payload, equal_to, labels, annotations };
                self.update_secret((tenant()?, namespace, name), (*expect_uid, *expect_revision), update)
            }
            DeleteSecret { namespace, name, expect_uid, expect_revision } => {
                self.delete_secret((tenant()?, namespace, name), (*expect_uid, *expect_revision))
            }
            Reseal { namespace, name, expect_seed, payload } => {
                self.reseal((tenant()?, namespace, name), *expect_seed, payload)
            }
            SetQuota { secrets_max, pods_max } => self.set_quota(tenant()?, *secrets_max, *pods_max),
            CreatePod(new) => self.create_pod(tenant()?, new),
            DeletePod { namespace, name, expect_uid } => {
                self.delete_pod((tenant()?, namespace, name), *expect_uid)
            }
            SetPodStatus { namespace, name, uid, report } => {
                self.set_pod_status((tenant()?, namespace, name), *uid, report)
            }
            PlacePod { namespace, name, uid, placement } => {
                self.place_pod((tenant()?, namespace, name), *uid, placement)
            }
            PutCredential(new) => self.put_credential(new),
            SetCredentialDisabled { access_key_id, disabled } => {
                self.set_credential_disabled(*access_key_id, *disabled)
            }
            SetCredentialRoles { access_key_id, roles } => self.set_credential_roles(*access_key_id, *roles),
            DeleteCredential { access_key_id } => self.delete_credential(*access_key_id),
            PutSeed { seed_id, wrapped, expect_active } => {
                self.put_seed(*seed_id, wrapped.clone(), *expect_active)
            }
            RetireSeed { seed_id } => self.retire_seed(*seed_id),
            AuditHead { node_id, sequence, hash } => self.set_audit_head(*node_id, *sequence, *hash),
            RegisterMachine { node_name, labels, pods_max, kubelet } => {
                self.register_machine(node_name, labels, *pods_max, kubelet.as_ref())
            }
            DeleteMachine { node_name } => self.delete_machine(node_name),
            ReserveNode { above } => self.reserve_node(*above),
            RaiseFormat { format } => Ok(self.raise_format(*format)),
        }
    }

    /// A tenant's record, or the region's own, to be changed in place.
    fn tenant(&mut self, tenant: Option<&TenantId>) -> Result<&mut Tenant, Fatal> {
        Ok(&mut self.cache.tenants.load(self.base, tenant)?.record)
    }

    /// Marks that this entry changed something a user sees.
    fn move_revision(&mut self) {
        assert!(self.entry_revision > self.header.revision, "the revision only moves up");
        self.header.revision = self.entry_revision;
    }

    fn respond(&self, outcome: Outcome) -> Response {
        Response { revision: self.header.revision, replayed: false, outcome }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryState;
    use crate::query::{self, TooOld};

    /// A restored region counts log indexes from the start again and revisions from its base: they go on upwards, and
    /// a watch from before must list anew.
    #[test]
    fn a_base_lifts_revisions_above_those_of_an_earlier_life() {
        let base = Header { revision: 1_000, revision_base: 1_000, ..Header::default() };
        let state: MemoryState = [(header::KEY.to_vec(), codec::encode(&base))].into_iter().collect();
        let tenant: TenantId = "acme".parse().unwrap();
        let mut txn = Txn::begin(&state).unwrap();
        assert_eq!(txn.skip(0).unwrap().revision, 1_000);
        let mut id = [0; 16];
        (id[6], id[8]) = (0x70, 0x80);
        let set_quota = Command {
            time_ms: 0,
            tenant: Some(tenant.clone()),
            principal: "olga".parse().unwrap(),
            caller: crate::Caller::Insecure,
            request_id: pi_types::RequestId::from_bytes(&id).unwrap(),
            kind: crate::CommandKind::SetQuota { secrets_max: Some(3), pods_max: None },
        };
        assert_eq!(txn.apply(1, &set_quota).unwrap().revision, 1_001);
        assert_eq!(txn.finish().unwrap().header.revision, 1_001);
        assert_eq!(query::changes(&state, &tenant, 70, 10).unwrap(), Err(TooOld { oldest: 1_000 }));
        assert_eq!(query::changes(&state, &tenant, 1_000, 10).unwrap(), Ok(vec![]));
    }

    #[test]
    fn a_revision_beyond_64_bits_stops_the_node() {
        let base = Header { revision_base: u64::MAX, ..Header::default() };
        let state: MemoryState = [(header::KEY.to_vec(), codec::encode(&base))].into_iter().collect();
        assert!(matches!(Txn::begin(&state).unwrap().skip(1), Err(Fatal::Command { index: 1, .. })));
    }
}
