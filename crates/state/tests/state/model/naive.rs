//! A naive reference implementation of the state machine, with plain maps and no indexes or caches.
//! `replicas.rs` gives both the same random commands, and expects equal answers. The model shares
//! types with the real one, but has its own logic and its own copy of each limit.

mod authorize;
mod history;
mod pods;
mod region;
mod requests;
mod secrets;
mod self_service;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use pi_state::query::{AuditHead, Change};
use pi_state::{
    CREDENTIAL_CREATORS, Caller, Command, CommandKind, Outcome, Reject, Response, SealedPayload, SecretMeta,
    WrappedSeed,
};
use pi_types::credential::{AccessKeyId, CredentialRecord, NodeName};
use pi_types::{Namespace, SecretName, SeedId};

pub use pods::EVENTS_MAX;
pub use requests::AGE_MS_MAX;
use requests::{Admission, Requests};

const FEED_MAX: usize = 128;

/// The result of a command that passed the checks of caller and request id.
type Decided = Result<Outcome, Reject>;

#[derive(Default)]
pub struct Tenant {
    pub secrets: BTreeMap<(Namespace, SecretName), (SecretMeta, SealedPayload)>,
    quota: Option<u32>,
    pods_quota: Option<u32>,
    /// The last changes of the tenant's secrets, which watches read.
    pub feed: VecDeque<Change>,
    /// The revision of the last change that fell out of the feed.
    pub last_evicted: u64,
    pub pods: pods::Pods,
    pub history: history::History,
}

impl Tenant {
    pub fn quota(&self) -> u32 {
        self.quota.unwrap_or(8)
    }

    pub fn pods_quota(&self) -> u32 {
        self.pods_quota.unwrap_or(20)
    }

    pub fn used(&self) -> u32 {
        self.secrets.len() as u32
    }
}

pub struct Seed {
    pub wrapped: WrappedSeed,
    pub created_ms: i64,
}

/// The whole region.
#[derive(Default)]
pub struct Model {
    pub tenants: BTreeMap<String, Tenant>,
    pub credentials: BTreeMap<AccessKeyId, CredentialRecord>,
    pub deleted_operators: BTreeSet<AccessKeyId>,
    pub seeds: BTreeMap<SeedId, Seed>,
    pub active_seed: Option<SeedId>,
    pub heads: BTreeMap<u64, AuditHead>,
    pub machines: BTreeMap<NodeName, pods::Machine>,
    /// Every id that was reserved for a node, in order.
    pub nodes: Vec<u64>,
    pub requests: Requests,
    /// The newest format that the log may hold.
    pub log_format: u32,
    pub keeps_history: bool,
    pub reported_backup_ms: i64,
    /// The principal of the current entry.
    pub author: String,
    /// The creator of a credential that the current entry adds.
    pub creator: Option<AccessKeyId>,
    /// Whether the current entry replaces a payload with one that differs only in dates.
    pub changes_only_dates: bool,
    pub revision: u64,
    /// The index of the current entry, which becomes the revision if the entry changes something.
    pub index: u64,
    /// The timestamp for the current entry's changes.
    pub now_ms: i64,
}

impl Model {
    pub fn apply(&mut self, index: u64, command: &Command) -> Response {
        self.index = index;
        self.author = command.principal.to_string();
        self.creator = match command.caller {
            Caller::Credential(id) => (self.log_format >= CREDENTIAL_CREATORS).then_some(id),
            Caller::Insecure | Caller::Node => None,
        };
        self.changes_only_dates = match &command.kind {
            CommandKind::UpdateSecret { changes_only_dates, .. } => *changes_only_dates,
            CommandKind::RollbackSecret(rollback) => rollback.changes_only_dates,
            _ => false,
        };
        let admission = self.authorize(command).and_then(|()| self.requests.admit(command, self.log_format));
        match admission {
            Err(reject) => self.respond(Err(reject)),
            Ok(Admission::Replay(answer)) => *answer,
            Ok(Admission::Run { now_ms }) => {
                self.now_ms = now_ms;
                let decided = self.decide(command);
                let answer = self.respond(decided);
                self.requests.remember(command, &answer);
                answer
            }
        }
    }

    pub fn active_seed_or_none(&self) -> SeedId {
        self.active_seed.unwrap_or(SeedId::NONE)
    }

    /// How many payloads are sealed with a seed.
    pub fn uses(&self, seed: SeedId) -> u64 {
        let payloads = self.tenants.values().flat_map(|tenant| tenant.secrets.values());
        let earlier = self.tenants.values().flat_map(|tenant| &tenant.history.versions);
        let payloads = payloads.map(|(_, sealed)| sealed).chain(earlier.map(|version| &version.payload));
        payloads.filter(|sealed| sealed.seed_id == seed).count() as u64
    }

    fn decide(&mut self, command: &Command) -> Decided {
        use CommandKind::*;
        self.check_self_service(command)?;
        let tenant = || command.tenant.as_ref().expect("a tenant's command").as_str();
        match &command.kind {
            CreateSecret { namespace, name, labels, annotations, payload } => {
                let path = (tenant(), namespace, name);
                self.with_history(path, false, |model| {
                    model.create_secret(path, labels, annotations, payload)
                })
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
                purge,
                ..
            } => {
                let path = (tenant(), namespace, name);
                self.check_preconditions(path, *expect_uid, *expect_revision)?;
                self.with_history(path, *purge, |model| {
                    model.update_secret(
                        path,
                        payload.as_ref(),
                        *equal_to,
                        labels.as_ref(),
                        annotations.as_ref(),
                    )
                })
            }
            DeleteSecret { namespace, name, expect_uid, expect_revision, purge } => {
                let path = (tenant(), namespace, name);
                if *purge && self.secret(path).is_none() && expect_uid.is_none() && expect_revision.is_none()
                {
                    return self.purge_deleted(path);
                }
                self.check_preconditions(path, *expect_uid, *expect_revision)?;
                self.with_history(path, *purge, |model| Ok(model.delete_secret(path)))
            }
            RollbackSecret(rollback) => self.roll_back(tenant(), rollback),
            DropVersion { namespace, name, uid, generation } => {
                Ok(self.drop_version((tenant(), namespace, name), *uid, *generation))
            }
            SetHistory { enabled } => Ok(self.set_history(*enabled)),
            SetQuota { secrets_max, pods_max } => self.set_quota(tenant(), *secrets_max, *pods_max),
            Reseal { namespace, name, expect_seed, payload } => {
                let path = (tenant(), namespace, name);
                self.reseal(path, *expect_seed, payload)
                    .or_else(|_| self.reseal_version(path, *expect_seed, payload))
            }

            PutCredential(new) => self.put_credential(new),
            ApplyCredential { credential, replace } => self.apply_credential(credential, *replace),
            SetCredentialDisabled { access_key_id, disabled: true, keep_an_operator: true, .. }
            | DeleteCredential { access_key_id, keep_an_operator: true }
                if self.enabled_operators() == [*access_key_id] =>
            {
                Err(Reject::LastOperator { access_key: access_key_id.to_string() })
            }
            SetCredentialDisabled { access_key_id, disabled, .. } => {
                self.set_disabled(access_key_id, *disabled)
            }
            SetCredentialRoles { access_key_id, roles } => self.set_roles(access_key_id, *roles),
            DeleteCredential { access_key_id, .. } => self.delete_credential(access_key_id),
            PutSeed { seed_id, wrapped, expect_active } => self.put_seed(*seed_id, wrapped, *expect_active),
            RetireSeed { seed_id } => self.retire_seed(*seed_id),
            AuditHead { node_id, sequence, hash } => self.set_audit_head(*node_id, *sequence, *hash),
            ReportBackup { data_ms } => Ok(self.report_backup(*data_ms)),
            ReserveNode { above } => Ok(self.reserve_node(*above)),
            RaiseFormat { format } => Ok(self.raise_format(*format)),

            CreatePod(new) => self.create_pod(tenant(), new),
            DeletePod { namespace, name, expect_uid } => {
                self.delete_pod((tenant(), namespace, name), *expect_uid)
            }
            SetPodStatus { namespace, name, uid, report } => {
                self.set_pod_status((tenant(), namespace, name), *uid, report)
            }
            PlacePod { namespace, name, uid, placement } => {
                self.place_pod((tenant(), namespace, name), *uid, placement)
            }
            RegisterMachine { node_name, labels, pods_max, kubelet } => {
                self.register_machine(node_name, labels, *pods_max, kubelet.as_ref())
            }
            DeleteMachine { node_name } => self.delete_machine(node_name),
        }
    }

    fn tenant(&mut self, tenant: &str) -> &mut Tenant {
        self.tenants.entry(tenant.to_owned()).or_default()
    }

    fn move_revision(&mut self) {
        self.revision = self.index;
    }

    fn respond(&self, decided: Decided) -> Response {
        Response {
            revision: self.revision,
            replayed: false,
            outcome: decided.unwrap_or_else(Outcome::Rejected),
        }
    }
}

fn invalid(field: &str, reason: impl Into<String>) -> Reject {
    Reject::Invalid { field: field.to_owned(), reason: reason.into() }
}
