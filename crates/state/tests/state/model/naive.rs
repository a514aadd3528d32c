//! A naive reference implementation of the state machine, with plain maps and no indexes or caches.
//! It shares types with the real one, but no logic.

mod model_pods;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use pi_state::query::{Change, ChangeKind};
use pi_state::{Caller, Command, CommandKind, Outcome, Reject, Response, SealedPayload, SecretMeta};
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, NodeName, Role};
use pi_types::{Namespace, RequestId, SecretName, SeedId, TenantId};

type Name = (Namespace, SecretName);

#[derive(Default)]
pub struct Tenant {
    pub secrets: BTreeMap<Name, (SecretMeta, SealedPayload)>,
    pub quota: Option<u32>,
    pub pods_quota: Option<u32>,
    pub feed: VecDeque<Change>,
    /// The revision of the last change that fell out of the feed.
    pub forgotten: u64,
    pub pods: model_pods::Pods,
    /// The target and answer of each request, by id and principal.
    pub requests: BTreeMap<(RequestId, String), (String, Response)>,
}

impl Tenant {
    pub fn quota(&self) -> u32 {
        self.quota.unwrap_or(8)
    }

    fn used(&self) -> u32 {
        self.secrets.len() as u32
    }
}

/// The whole region. The tenant with the empty name holds the region-wide requests.
#[derive(Default)]
pub struct Model {
    pub tenants: BTreeMap<String, Tenant>,
    pub credentials: BTreeMap<AccessKeyId, CredentialRecord>,
    pub deleted: BTreeSet<AccessKeyId>,
    /// The wrapped form and creation time of each seed.
    pub seeds: BTreeMap<SeedId, (Vec<u8>, i64)>,
    pub active_seed: Option<SeedId>,
    /// Sequence, hash and time by node.
    pub heads: BTreeMap<u64, (u64, [u8; 32], i64)>,
    pub machines: BTreeMap<NodeName, model_pods::Machine>,
    /// Every id that was given out to a node, in order.
    pub nodes: Vec<u64>,
    /// The latest format that the log may hold.
    pub log_format: u32,
    pub revision: u64,
    pub time_ms: i64,
}

impl Model {
    pub fn tenant(&mut self, tenant: &str) -> &mut Tenant {
        self.tenants.entry(tenant.to_owned()).or_default()
    }

    /// How many payloads are sealed with a seed.
    pub fn uses(&self, seed: SeedId) -> u64 {
        let payloads = self.tenants.values().flat_map(|tenant| tenant.secrets.values());
        payloads.filter(|(_, sealed)| sealed.seed_id == seed).count() as u64
    }

    pub fn apply(&mut self, index: u64, command: &Command) -> Response {
        if let Some(reject) = self.refuse_caller(command) {
            return self.refuse(reject);
        }
        let time_ms = self.time_ms.max(command.time_ms);
        let age_ms = time_ms - command.request_id.time_ms();
        if age_ms > 600_000 {
            return self.refuse(Reject::RequestTooOld { age_ms });
        }
        if age_ms < -60_000 {
            return self.refuse(Reject::RequestFromFuture { ahead_ms: -age_ms });
        }
        self.time_ms = time_ms;
        let target = target(&command.kind);
        let scope = command.tenant.as_ref().map_or("", TenantId::as_str).to_owned();
        let remembered = command.caller != Caller::Node && target.is_some();
        let target = target.unwrap_or_default();
        let request = (command.request_id, command.principal.to_string());
        if remembered && let Some((before, answer)) = self.tenant(&scope).requests.get(&request) {
            if *before == target {
                return Response { replayed: true, ..answer.clone() };
            }
            return self.refuse(Reject::RequestReused);
        }
        let outcome = match &command.tenant {
            Some(tenant) => self.decide(index, tenant, &command.kind),
            None => self.decide_for_region(index, &command.kind),
        };
        let response = Response { revision: self.revision, replayed: false, outcome };
        if remembered && !matches!(response.outcome, Outcome::Reseal { .. } | Outcome::SealAgain { .. }) {
            self.tenant(&scope).requests.insert(request, (target, response.clone()));
        }
        response
    }

    fn refuse(&self, reject: Reject) -> Response {
        Response { revision: self.revision, replayed: false, outcome: Outcome::Rejected(reject) }
    }

    fn refuse_caller(&self, command: &Command) -> Option<Reject> {
        use CommandKind as Kind;
        let kind = &command.kind;
        let of_pods = matches!(kind, Kind::CreatePod(_) | Kind::DeletePod { .. });
        let kubelets = matches!(kind, Kind::SetPodStatus { .. } | Kind::RegisterMachine { .. });
        let allowed = match &command.caller {
            Caller::Insecure => {
                !kubelets
                    && !matches!(kind, Kind::Reseal { .. } | Kind::AuditHead { .. } | Kind::PlacePod { .. })
            }
            Caller::Node => match kind {
                Kind::PutCredential(new) => new.grant == Grant::Operator,
                Kind::PutSeed { .. } | Kind::RetireSeed { .. } => true,
                Kind::Reseal { .. } | Kind::AuditHead { .. } | Kind::PlacePod { .. } => true,
                _ => false,
            },
            Caller::Credential(id) => {
                let Some(credential) = self.credentials.get(id) else { return Some(Reject::CallerUnknown) };
                if credential.disabled {
                    return Some(Reject::CallerDisabled);
                }
                let secrets = matches!(
                    kind,
                    Kind::CreateSecret { .. } | Kind::UpdateSecret { .. } | Kind::DeleteSecret { .. }
                );
                let nodes =
                    matches!(kind, Kind::Reseal { .. } | Kind::AuditHead { .. } | Kind::PlacePod { .. });
                credential.principal == command.principal
                    && match &credential.grant {
                        Grant::Operator => !secrets && !nodes && !of_pods && !kubelets,
                        Grant::Kubelet { node_name, .. } => self.kubelet_may(node_name, command),
                        Grant::Tenant { tenant, roles } => {
                            let writes = roles.contains(Role::Admin) || roles.contains(Role::Writer);
                            if !(secrets || of_pods) || !writes {
                                return Some(Reject::NotPermitted);
                            }
                            let own = command.tenant.as_ref() == Some(tenant);
                            if !own && matches!(kind, Kind::DeletePod { .. }) {
                                return Some(Reject::PodNotFound);
                            }
                            if !own && !matches!(kind, Kind::CreateSecret { .. } | Kind::CreatePod(_)) {
                                return Some(Reject::NotFound);
                            }
                            own
                        }
                    }
            }
        };
        (!allowed).then_some(Reject::NotPermitted)
    }

    fn seal_again(&self, payload: &SealedPayload) -> Option<Outcome> {
        let is_usable = if payload.seed_id == SeedId::NONE {
            self.active_seed.is_none()
        } else {
            self.seeds.contains_key(&payload.seed_id)
        };
        (!is_usable).then(|| Outcome::SealAgain { active: self.active_seed.unwrap_or(SeedId::NONE) })
    }

    fn set_credential(&mut self, index: u64, credential: CredentialRecord) -> Outcome {
        let before = self.credentials.insert(credential.access_key_id, credential.clone());
        let changed = before.as_ref() != Some(&credential);
        if changed {
            self.revision = index;
        }
        Outcome::CredentialSet { credential, changed }
    }

    fn decide_for_region(&mut self, index: u64, kind: &CommandKind) -> Outcome {
        let not_found = Outcome::Rejected(Reject::CredentialNotFound);
        match kind {
            CommandKind::PutCredential(new) => {
                let id = new.access_key_id;
                if self.deleted.contains(&id) {
                    return Outcome::Rejected(Reject::CredentialWasDeleted);
                }
                let present = self.credentials.get(&id);
                let credential = CredentialRecord {
                    access_key_id: id,
                    public_key: new.public_key,
                    principal: new.principal.clone(),
                    grant: new.grant.clone(),
                    disabled: present.is_some_and(|present| present.disabled),
                    created_ms: present.map_or(self.time_ms, |present| present.created_ms),
                };
                if present.is_some_and(|present| *present != credential) {
                    return Outcome::Rejected(Reject::CredentialExists);
                }
                self.set_credential(index, credential)
            }
            CommandKind::SetCredentialDisabled { access_key_id, disabled } => {
                let Some(present) = self.credentials.get(access_key_id) else { return not_found };
                self.set_credential(index, CredentialRecord { disabled: *disabled, ..present.clone() })
            }
            CommandKind::SetCredentialRoles { access_key_id, roles } => {
                let Some(present) = self.credentials.get(access_key_id) else { return not_found };
                let Grant::Tenant { tenant, .. } = &present.grant else {
                    let (field, reason) = ("roles", "only a tenant's credential has roles");
                    let (field, reason) = (field.to_owned(), reason.to_owned());
                    return Outcome::Rejected(Reject::Invalid { field, reason });
                };
                let grant = Grant::Tenant { tenant: tenant.clone(), roles: *roles };
                self.set_credential(index, CredentialRecord { grant, ..present.clone() })
            }
            CommandKind::DeleteCredential { access_key_id } => {
                let Some(credential) = self.credentials.remove(access_key_id) else { return not_found };
                if credential.grant == Grant::Operator {
                    self.deleted.insert(*access_key_id);
                }
                self.revision = index;
                Outcome::CredentialDeleted { credential }
            }
            CommandKind::PutSeed { seed_id, wrapped, expect_active } => {
                let active = self.active_seed.unwrap_or(SeedId::NONE);
                if let Some((present, _)) = self.seeds.get_mut(seed_id) {
                    present.clone_from(&wrapped.0);
                    return Outcome::SeedPut { active };
                }
                if active != *expect_active {
                    return Outcome::Rejected(Reject::SeedMoved { active });
                }
                self.seeds.insert(*seed_id, (wrapped.0.clone(), self.time_ms));
                self.active_seed = Some(*seed_id);
                Outcome::SeedPut { active: *seed_id }
            }
            CommandKind::RetireSeed { seed_id } => {
                if !self.seeds.contains_key(seed_id) {
                    return Outcome::Rejected(Reject::SeedNotFound);
                }
                let (payloads, active) = (self.uses(*seed_id), self.active_seed == Some(*seed_id));
                if payloads > 0 || active {
                    return Outcome::Rejected(Reject::SeedInUse { payloads, active });
                }
                self.seeds.remove(seed_id);
                Outcome::SeedRetired
            }
            CommandKind::AuditHead { node_id, sequence, hash } => {
                if let Some((at, known, _)) = self.heads.get(node_id)
                    && *at >= *sequence
                {
                    return if (at, known) == (sequence, hash) {
                        Outcome::AuditHeadSet
                    } else {
                        Outcome::Rejected(Reject::AuditHeadNotAhead { sequence: *at })
                    };
                }
                self.heads.insert(*node_id, (*sequence, *hash, self.time_ms));
                Outcome::AuditHeadSet
            }
            CommandKind::RegisterMachine { .. } => self.register_machine(index, kind),
            CommandKind::DeleteMachine { node_name } => self.delete_machine(index, node_name),
            CommandKind::ReserveNode { above } => {
                let node_id = 1 + self.nodes.last().copied().unwrap_or(0).max(*above);
                self.nodes.push(node_id);
                Outcome::NodeReserved { node_id }
            }
            CommandKind::RaiseFormat { format } => {
                self.log_format = self.log_format.max(*format);
                Outcome::FormatRaised { format: self.log_format }
            }
            _ => panic!("a tenant's command"),
        }
    }

    fn decide(&mut self, index: u64, tenant: &TenantId, kind: &CommandKind) -> Outcome {
        let time_ms = self.time_ms;
        if let Some(outcome) = self.decide_pods(index, tenant, kind) {
            return outcome;
        }
        let seal_again = match kind {
            CommandKind::CreateSecret { payload, .. }
            | CommandKind::UpdateSecret { payload: Some(payload), .. }
            | CommandKind::Reseal { payload, .. } => self.seal_again(payload),
            _ => None,
        };
        let tenant = self.tenants.entry(tenant.to_string()).or_default();
        let (used, quota) = (tenant.used(), tenant.quota());
        let (outcome, changed) = match kind {
            CommandKind::CreateSecret { namespace, name, labels, annotations, payload } => {
                let place = (namespace.clone(), name.clone());
                if tenant.secrets.contains_key(&place) {
                    return Outcome::Rejected(Reject::AlreadyExists);
                }
                if let Some(reject) = refuse_payload(payload) {
                    return Outcome::Rejected(reject);
                }
                if used >= quota {
                    return Outcome::Rejected(Reject::QuotaExceeded { used, quota });
                }
                if let Some(outcome) = seal_again {
                    return outcome;
                }
                let secret = SecretMeta {
                    namespace: namespace.clone(),
                    name: name.clone(),
                    uid: payload.uid,
                    labels: labels.clone(),
                    annotations: annotations.clone(),
                    revision: index,
                    generation: 1,
                    create_time_ms: time_ms,
                    update_time_ms: time_ms,
                    payload_bytes: payload.plaintext_bytes,
                    summary: payload.summary.clone(),
                };
                tenant.secrets.insert(place, (secret.clone(), payload.clone()));
                (Outcome::Created { secret, used: used + 1, quota }, true)
            }
            CommandKind::UpdateSecret {
                namespace,
                name,
                payload,
                equal_to,
                labels,
                annotations,
                expect_uid,
                expect_revision,
            } => {
                let Some((secret, sealed)) = tenant.secrets.get_mut(&(namespace.clone(), name.clone()))
                else {
                    return Outcome::Rejected(Reject::NotFound);
                };
                if expect_uid.is_some_and(|uid| uid != secret.uid)
                    || expect_revision.is_some_and(|revision| revision != secret.revision)
                {
                    return Outcome::Rejected(Reject::PreconditionFailed {
                        uid: secret.uid,
                        revision: secret.revision,
                    });
                }
                if let Some(payload) = payload {
                    if (payload.uid, payload.generation) != (secret.uid, secret.generation + 1) {
                        return Outcome::Reseal { uid: secret.uid, generation: secret.generation };
                    }
                    if let Some(reject) = refuse_payload(payload) {
                        return Outcome::Rejected(reject);
                    }
                    if let Some(outcome) = seal_again {
                        return outcome;
                    }
                }
                if equal_to.is_some_and(|seen| seen != (secret.uid, secret.generation)) {
                    return Outcome::Reseal { uid: secret.uid, generation: secret.generation };
                }
                let before = secret.clone();
                if let Some(labels) = labels {
                    secret.labels = labels.clone();
                }
                if let Some(annotations) = annotations {
                    secret.annotations = annotations.clone();
                }
                if let Some(payload) = payload {
                    secret.generation += 1;
                    secret.payload_bytes = payload.plaintext_bytes;
                    secret.summary = payload.summary.clone();
                    *sealed = payload.clone();
                }
                let changed = *secret != before || payload.is_some();
                if changed {
                    secret.revision = index;
                    secret.update_time_ms = time_ms;
                }
                (Outcome::Updated { secret: secret.clone(), changed }, changed)
            }
            CommandKind::DeleteSecret { namespace, name, expect_uid, expect_revision } => {
                let place = (namespace.clone(), name.clone());
                let Some((secret, _)) = tenant.secrets.get(&place) else {
                    return Outcome::Rejected(Reject::NotFound);
                };
                let (uid, revision) = (secret.uid, secret.revision);
                if expect_uid.is_some_and(|expected| expected != uid)
                    || expect_revision.is_some_and(|expected| expected != revision)
                {
                    return Outcome::Rejected(Reject::PreconditionFailed { uid, revision });
                }
                let (secret, _) = tenant.secrets.remove(&place).expect("checked above");
                (Outcome::Deleted { secret, used: used - 1, quota }, true)
            }
            CommandKind::SetQuota { secrets_max, pods_max } => {
                let too_much = |field: &str, wanted: u32, most: u32| {
                    let reason = format!("{wanted} is more than {most}, the most a quota can be");
                    Outcome::Rejected(Reject::Invalid { field: field.to_owned(), reason })
                };
                if let Some(wanted @ 1_000_001..) = *secrets_max {
                    return too_much("secrets_max", wanted, 1_000_000);
                }
                if let Some(wanted @ 10_001..) = *pods_max {
                    return too_much("pods_max", wanted, 10_000);
                }
                let pods_quota = tenant.pods_quota.unwrap_or(20);
                if secrets_max.is_some() {
                    tenant.quota = *secrets_max;
                }
                if pods_max.is_some() {
                    tenant.pods_quota = *pods_max;
                }
                let changed = (tenant.quota(), tenant.pods_quota.unwrap_or(20)) != (quota, pods_quota);
                (Outcome::QuotaSet { used, quota: tenant.quota() }, changed)
            }
            CommandKind::Reseal { namespace, name, expect_seed, payload } => {
                let missed = Outcome::Rejected(Reject::ResealMissed);
                let Some((secret, sealed)) = tenant.secrets.get_mut(&(namespace.clone(), name.clone()))
                else {
                    return missed;
                };
                let same = (payload.uid, payload.generation) == (secret.uid, secret.generation);
                if !same || sealed.seed_id != *expect_seed {
                    return missed;
                }
                if let Some(outcome) = seal_again {
                    return outcome;
                }
                *sealed = payload.clone();
                (Outcome::Resealed, false)
            }
            _ => panic!("the region's command"),
        };
        if changed {
            self.revision = index;
            remember_change(tenant, index, &outcome);
        }
        outcome
    }
}

fn remember_change(tenant: &mut Tenant, revision: u64, outcome: &Outcome) {
    let (kind, secret) = match outcome {
        Outcome::Created { secret, .. } => (ChangeKind::Created, secret),
        Outcome::Updated { secret, .. } => (ChangeKind::Updated, secret),
        Outcome::Deleted { secret, .. } => (ChangeKind::Deleted, secret),
        _ => return,
    };
    tenant.feed.push_back(Change { revision, kind, secret: secret.clone() });
    if tenant.feed.len() > 128 {
        tenant.forgotten = tenant.feed.pop_front().expect("129 changes").revision;
    }
}

fn refuse_payload(payload: &SealedPayload) -> Option<Reject> {
    let bytes = payload.plaintext_bytes;
    // The only invalid payloads that the test generates are oversized ones.
    assert!(bytes > 0 && payload.sealed.len() <= bytes as usize + 512);
    (bytes > 4_096).then_some(Reject::PayloadTooLarge { bytes })
}

/// The request's method and object; `None` if its answer is not remembered.
fn target(kind: &CommandKind) -> Option<String> {
    Some(match kind {
        CommandKind::CreateSecret { namespace, name, .. } => format!("create {namespace}/{name}"),
        CommandKind::UpdateSecret { namespace, name, .. } => format!("update {namespace}/{name}"),
        CommandKind::DeleteSecret { namespace, name, .. } => format!("delete {namespace}/{name}"),
        CommandKind::SetQuota { .. } => "quota".to_owned(),
        CommandKind::PutCredential(new) => format!("put credential {}", new.access_key_id),
        CommandKind::SetCredentialDisabled { access_key_id, disabled } => {
            format!("disabled {disabled} {access_key_id}")
        }
        CommandKind::SetCredentialRoles { access_key_id, .. } => format!("roles {access_key_id}"),
        CommandKind::DeleteCredential { access_key_id } => format!("delete credential {access_key_id}"),
        CommandKind::CreatePod(new) => format!("create pod {}/{}", new.namespace, new.name),
        CommandKind::DeletePod { namespace, name, .. } => format!("delete pod {namespace}/{name}"),
        CommandKind::DeleteMachine { node_name } => format!("delete machine {node_name}"),
        CommandKind::ReserveNode { .. } => "reserve node".to_owned(),
        CommandKind::RaiseFormat { .. } => "raise format".to_owned(),
        _ => return None,
    })
}
