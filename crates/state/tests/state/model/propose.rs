//! Turns the model test's random steps into commands, as a leader (the *proposer*) would.
//!
//! A step has no concrete uid or revision, only a `Guess`. For `Right`, the command gets the
//! current value from the reference model. For `Wrong` it gets another, as if a concurrent change
//! had come first. Features that the region's *log format* (its feature level) lacks are left out.

use pi_state::{
    Caller, Command, CommandKind, DECLARED_CREDENTIALS, KEEPS_AN_OPERATOR, MARKED_DATE_CHANGES,
    NewCredential, NewKubelet, NewPod, PAYLOAD_HISTORY, Placement, PodMeta, PodReport,
    RESTRICTED_CREDENTIALS, Rollback, SUMMARIES_AND_PULLERS, SealedPayload, SecretMeta, WrappedSeed,
};
use pi_types::credential::{AccessKeyId, Grant, PublicKey, RawRestrictions, Role, Roles};
use pi_types::docker_config::Summary;
use pi_types::pod::{Condition, ConditionStatus, Event, EventKind, Status};
use pi_types::{Annotations, SeedId, Uid};

use super::naive::Model;
use super::step::{
    Clock, Contents, Decision, Entry, Guess, Holder, Kubelet, MACHINES, Name, PRINCIPALS, Pairs, Path,
    Payload, PayloadUpdate, Report, Request, Seed, Sender, Step,
};
use crate::support::{self, EPOCH_MS, labels, parse, request_id, seed_id, uid};

/// The bytes that sealing adds to a plaintext.
const SEAL_BYTES: usize = 28;
const HOUR_MS: i64 = 3_600_000;

/// A proposer's clock, and the commands that it has proposed.
#[derive(Default)]
pub struct Proposer {
    pub log: Vec<Command>,
    elapsed_ms: i64,
    skew_ms: i64,
    /// The length of the log at which the clock is corrected.
    skew_until: usize,
}

impl Proposer {
    /// Appends the entry's command to the log.
    pub fn propose(&mut self, entry: &Entry, model: &Model) -> &Command {
        let time_ms = self.read_clock(entry.clock);
        let index = self.log.len() as u64 + 1;
        let view = View { model, index, time_ms };
        let new = |ahead_ms| view.command(entry, ahead_ms);

        // Early in the log, "ago" can point before its start.
        let earlier = |entries_ago: usize| self.log.iter().rev().nth(entries_ago - 1);
        let command = match entry.request {
            Request::New { ahead_ms } => new(ahead_ms),
            Request::Reuse { entries_ago } => match earlier(entries_ago) {
                Some(earlier) => Command { request_id: earlier.request_id, ..new(0) },
                None => new(0),
            },
            Request::Retry { entries_ago } => match earlier(entries_ago) {
                Some(earlier) => Command { time_ms, ..earlier.clone() },
                None => new(0),
            },
        };

        self.log.push(command);
        self.log.last().expect("just pushed")
    }

    fn read_clock(&mut self, clock: Clock) -> i64 {
        match clock {
            Clock::Advance { ms } => self.elapsed_ms += ms,
            Clock::Skew { ahead_ms, entries } => {
                self.skew_ms = ahead_ms;
                self.skew_until = self.log.len() + entries;
            }
        }
        let skew_ms = if self.log.len() < self.skew_until { self.skew_ms } else { 0 };
        EPOCH_MS + self.elapsed_ms + skew_ms
    }
}

/// What the proposer knows when it builds one command.
struct View<'a> {
    model: &'a Model,
    index: u64,
    time_ms: i64,
}

/// A secret as the proposer reads it. A missing secret gets values that match nothing.
struct ObservedSecret {
    uid: Uid,
    generation: u64,
    revision: u64,
    bytes: u32,
    seed_id: SeedId,
    /// For an earlier payload, the revision that stored it.
    source: u64,
}

impl ObservedSecret {
    fn missing() -> Self {
        Self { uid: uid(0), generation: 0, revision: 0, bytes: 1, seed_id: SeedId::NONE, source: 0 }
    }

    fn of(secret: &SecretMeta, sealed: &SealedPayload, source: u64) -> Self {
        let SecretMeta { uid, generation, revision, payload_bytes: bytes, .. } = *secret;
        Self { uid, generation, revision, bytes, seed_id: sealed.seed_id, source }
    }
}

impl View<'_> {
    fn command(&self, entry: &Entry, client_ahead_ms: i64) -> Command {
        // This log format has no such command, so an unrelated one takes its place.
        if self.model.log_format < first_format(&entry.step) {
            let step = Step::ReserveNode { above: 0 };
            return self.command(&Entry { step, ..entry.clone() }, client_ahead_ms);
        }
        let (caller, principal) = self.caller(entry.sender, &entry.step);
        // A change of a credential names a tenant only if one of that tenant's users makes it.
        let own_tenant = match caller {
            Caller::Credential(id) if changes_credential(&entry.step) => {
                self.model.credentials.get(&id).and_then(|it| it.grant.tenant().cloned())
            }
            _ => None,
        };
        Command {
            time_ms: self.time_ms,
            tenant: tenant_of(&entry.step).map(parse).or(own_tenant),
            principal: parse(principal),
            caller,
            request_id: request_id(self.time_ms + client_ahead_ms, self.index),
            kind: self.kind(&entry.step),
        }
    }

    fn caller(&self, sender: Sender, step: &Step) -> (Caller, Name) {
        let credential = |holder| (Caller::Credential(access_key_of(holder)), principal_of(holder));
        match sender {
            Sender::Insecure { principal } => (Caller::Insecure, principal),
            Sender::Node { principal } => (Caller::Node, principal),
            Sender::Credential { holder, principal } => {
                let (caller, own) = credential(holder);
                let other = PRINCIPALS.into_iter().find(|name| *name != own).expect("two principals");
                (caller, principal.pick(own, other))
            }
            Sender::Intended { principal } => match step {
                Step::Reseal { .. }
                | Step::DropVersion { .. }
                | Step::AuditHead { .. }
                | Step::PlacePod { .. } => (Caller::Node, principal),
                Step::RegisterMachine { machine, .. } => credential(Holder::Kubelet(machine)),
                Step::SetPodStatus { pod, .. } => {
                    credential(Holder::Kubelet(self.machine_of(*pod, Guess::Right)))
                }
                // The random principal serves as a coin: half of these come from a tenant's
                // manager.
                _ if changes_credential(step) && principal == PRINCIPALS[1] => {
                    self.manager().map_or((Caller::Insecure, principal), credential)
                }
                _ => (Caller::Insecure, principal),
            },
        }
    }

    /// A holder that has the role `manage` now.
    fn manager(&self) -> Option<Holder> {
        let manages = |holder: &Holder| {
            let credential = self.model.credentials.get(&access_key_of(*holder));
            credential.is_some_and(|it| it.grant.roles().contains(Role::Manager))
        };
        [Holder::ExpiringManager, Holder::User(Role::Manager)].into_iter().find(manages)
    }

    /// One arm per step, so that each can be read on its own.
    fn kind(&self, step: &Step) -> CommandKind {
        match *step {
            Step::CreateSecret { secret, labels: pairs, annotations, payload } => CommandKind::CreateSecret {
                namespace: parse(secret.namespace),
                name: parse(secret.name),
                labels: labels(pairs),
                annotations: annotations_of(annotations),
                payload: self.seal(payload, uid(self.index), 1),
            },
            Step::UpdateSecret {
                secret,
                payload,
                labels: pairs,
                annotations,
                expect_uid,
                expect_revision,
                purge,
                changes_only_dates,
            } => {
                let stored = self.secret(secret);
                let (payload, equal_to) = self.update_payload(payload, &stored);
                CommandKind::UpdateSecret {
                    namespace: parse(secret.namespace),
                    name: parse(secret.name),
                    payload,
                    equal_to,
                    labels: pairs.map(labels),
                    annotations: annotations.map(annotations_of),
                    expect_uid: expect_uid.map(|guess| guess_uid(guess, stored.uid)),
                    expect_revision: expect_revision.map(|guess| guess_number(guess, stored.revision)),
                    purge,
                    changes_only_dates: changes_only_dates && self.model.log_format >= MARKED_DATE_CHANGES,
                }
            }
            Step::DeleteSecret { secret, expect_uid, expect_revision, purge } => {
                let stored = self.secret(secret);
                CommandKind::DeleteSecret {
                    namespace: parse(secret.namespace),
                    name: parse(secret.name),
                    expect_uid: expect_uid.map(|guess| guess_uid(guess, stored.uid)),
                    expect_revision: expect_revision.map(|guess| guess_number(guess, stored.revision)),
                    purge,
                }
            }
            Step::RollbackSecret {
                secret,
                back,
                expect_revision,
                source,
                generation,
                seed,
                changes_only_dates,
            } => {
                let (current, version) = (self.secret(secret), self.version(secret, back.unwrap_or(1)));
                // Generation 0 means that the secret does not exist, so it gets a new uid.
                let target = if current.generation == 0 { uid(self.index) } else { current.uid };
                let generation = generation.pick(current.generation + 1, current.generation + 2);
                let payload = Payload { bytes: version.bytes, seed, summary: None };
                // If a rollback stored the current payload, ask for its source again, as a user
                // does who repeats that rollback.
                let repeated = if back == Some(0) { self.copied_revision(secret) } else { None };
                CommandKind::RollbackSecret(Box::new(Rollback {
                    namespace: parse(secret.namespace),
                    name: parse(secret.name),
                    to_revision: back.map(|_| repeated.unwrap_or(version.revision)),
                    expect_revision: expect_revision.map(|guess| guess_number(guess, current.revision)),
                    source: guess_number(source, version.source),
                    payload: (version.generation > 0).then(|| self.seal(payload, target, generation)),
                    changes_only_dates: changes_only_dates && self.model.log_format >= MARKED_DATE_CHANGES,
                }))
            }
            Step::DropVersion { secret, back } => {
                let ObservedSecret { uid, generation, .. } = self.version(secret, back);
                let (namespace, name) = (parse(secret.namespace), parse(secret.name));
                CommandKind::DropVersion { namespace, name, uid, generation }
            }
            Step::SetHistory { enabled } => CommandKind::SetHistory { enabled },
            Step::SetQuota { secrets_max, pods_max, .. } => CommandKind::SetQuota { secrets_max, pods_max },

            Step::PutCredential { holder, public_key } => CommandKind::PutCredential(NewCredential {
                access_key_id: access_key_of(holder),
                public_key: PublicKey::from_bytes([public_key; 32]),
                principal: parse(principal_of(holder)),
                grant: self.grant_of(holder),
            }),
            Step::ApplyCredential { holder, .. } if self.model.log_format < DECLARED_CREDENTIALS => {
                self.kind(&Step::PutCredential { holder, public_key: 0 })
            }
            Step::ApplyCredential { holder, like, replace } => {
                let credential = NewCredential {
                    access_key_id: access_key_of(holder),
                    public_key: PublicKey::from_bytes([0; 32]),
                    principal: parse(principal_of(holder)),
                    grant: self.grant_of(like),
                };
                CommandKind::ApplyCredential { credential, replace }
            }
            Step::SetCredentialDisabled { holder, disabled, force } => CommandKind::SetCredentialDisabled {
                access_key_id: access_key_of(holder),
                disabled,
                keep_an_operator: !force && self.model.log_format >= KEEPS_AN_OPERATOR,
                signed: None,
            },
            Step::SetCredentialRoles { holder, roles } => CommandKind::SetCredentialRoles {
                access_key_id: access_key_of(holder),
                roles: self.expressible(roles),
            },
            Step::DeleteCredential { holder, force } => CommandKind::DeleteCredential {
                access_key_id: access_key_of(holder),
                keep_an_operator: !force && self.model.log_format >= KEEPS_AN_OPERATOR,
            },

            Step::PutSeed { seed, ref wrapped, expect_active } => CommandKind::PutSeed {
                seed_id: seed_id(seed),
                wrapped: WrappedSeed(wrapped.clone()),
                expect_active: guess_seed(expect_active, self.model.active_seed_or_none()),
            },
            Step::RetireSeed { seed } => CommandKind::RetireSeed { seed_id: seed_id(seed) },
            Step::Reseal { secret, back, expect_seed, seed, summary } => {
                // Without history, the step would always miss.
                let stored = self.version(secret, if self.model.keeps_history { back } else { 0 });
                let payload = Payload { bytes: stored.bytes, seed, summary };
                CommandKind::Reseal {
                    namespace: parse(secret.namespace),
                    name: parse(secret.name),
                    expect_seed: guess_seed(expect_seed, stored.seed_id),
                    payload: self.seal(payload, stored.uid, stored.generation),
                }
            }

            Step::CreatePod { pod, labels: pairs, node_selector, containers, manifest_bytes } => {
                CommandKind::CreatePod(Box::new(NewPod {
                    uid: uid(self.index),
                    namespace: parse(pod.namespace),
                    name: parse(pod.name),
                    labels: labels(pairs),
                    pull_secrets: vec![parse("s1")],
                    node_selector: labels(node_selector),
                    containers,
                    manifest: "x".repeat(manifest_bytes),
                }))
            }
            Step::DeletePod { pod, expect_uid } => CommandKind::DeletePod {
                namespace: parse(pod.namespace),
                name: parse(pod.name),
                expect_uid: expect_uid.map(|guess| self.pod_uid(pod, guess)),
            },
            Step::SetPodStatus { pod, uid, ref report } => CommandKind::SetPodStatus {
                namespace: parse(pod.namespace),
                name: parse(pod.name),
                uid: self.pod_uid(pod, uid),
                report: Box::new(self.report(report)),
            },
            Step::PlacePod { pod, uid, decision } => CommandKind::PlacePod {
                namespace: parse(pod.namespace),
                name: parse(pod.name),
                uid: self.pod_uid(pod, uid),
                placement: self.placement(pod, decision),
            },
            Step::RegisterMachine { machine, labels: pairs, pods_max, kubelet } => {
                CommandKind::RegisterMachine {
                    node_name: parse(machine),
                    labels: labels(pairs),
                    pods_max,
                    kubelet: kubelet.map(kubelet_of),
                }
            }
            Step::DeleteMachine { machine } => CommandKind::DeleteMachine { node_name: parse(machine) },

            Step::AuditHead { node_id, sequence, hash } => {
                CommandKind::AuditHead { node_id, sequence, hash: [hash; 32] }
            }
            Step::ReportBackup { age_ms } => {
                CommandKind::ReportBackup { data_ms: self.model.now_ms - age_ms }
            }
            Step::ReserveNode { above } => CommandKind::ReserveNode { above },
            Step::RaiseFormat { format } => CommandKind::RaiseFormat { format },
        }
    }

    fn secret(&self, path: Path) -> ObservedSecret {
        let place = (parse(path.namespace), parse(path.name));
        match self.model.tenants.get(path.tenant).and_then(|tenant| tenant.secrets.get(&place)) {
            Some((secret, sealed)) => ObservedSecret::of(secret, sealed, 0),
            None => ObservedSecret::missing(),
        }
    }

    /// If a rollback stored the current payload, the last revision of its source.
    fn copied_revision(&self, path: Path) -> Option<u64> {
        let place = (parse(path.namespace), parse(path.name));
        let (secret, _) = self.model.tenants.get(path.tenant)?.secrets.get(&place)?;
        self.model.origin(path.tenant, secret).copy_of.map(|(_, last)| last)
    }

    /// The payload `back` steps before the current one.
    fn version(&self, path: Path, back: usize) -> ObservedSecret {
        let Some(earlier) = back.checked_sub(1) else { return self.secret(path) };
        let versions = self.model.versions((path.tenant, &parse(path.namespace), &parse(path.name)));
        let version = versions.iter().rev().nth(earlier);
        version.map_or_else(ObservedSecret::missing, |it| {
            ObservedSecret::of(&it.secret, &it.payload, it.origin.revision)
        })
    }

    /// The fields `payload` and `equal_to` of an update.
    fn update_payload(
        &self,
        update: PayloadUpdate,
        stored: &ObservedSecret,
    ) -> (Option<SealedPayload>, Option<(Uid, u64)>) {
        match update {
            PayloadUpdate::Keep => (None, None),
            PayloadUpdate::Equal { generation } => {
                (None, Some((stored.uid, guess_number(generation, stored.generation))))
            }
            PayloadUpdate::Replace { generation, payload } => {
                let generation = guess_number(generation, stored.generation + 1);
                (Some(self.seal(payload, stored.uid, generation)), None)
            }
        }
    }

    fn seal(&self, payload: Payload, uid: Uid, generation: u64) -> SealedPayload {
        let seed_id = match payload.seed {
            Seed::Active => self.model.active_seed_or_none(),
            Seed::Number(number) => seed_id(number),
        };
        let summary = if self.model.log_format >= SUMMARIES_AND_PULLERS { payload.summary } else { None };
        let summary = summary.map(|contents| self.summary(contents));
        let sealed_bytes = payload.bytes as usize + SEAL_BYTES;
        SealedPayload { seed_id, summary, ..support::payload(uid, generation, payload.bytes, sealed_bytes) }
    }

    fn summary(&self, contents: Contents) -> Summary {
        let registries = (0..contents.registries).map(|number| format!("r{number}.example.com"));
        let expire_time_ms = contents.expires_in_ms.map(|ms| self.time_ms + ms);
        Summary::new(registries.collect(), expire_time_ms).expect("a valid summary")
    }

    fn grant_of(&self, holder: Holder) -> Grant {
        let user = |tenant, roles| Grant::Tenant { tenant: parse(tenant), roles: self.expressible(roles) };
        let restricted = |roles: &str, namespaces: &[&str], hours| {
            if self.model.log_format < RESTRICTED_CREDENTIALS {
                return user("acme", parse(roles));
            }
            let raw = RawRestrictions {
                namespaces: namespaces.iter().map(|it| (*it).to_owned()).collect(),
                expire_time_ms: Some(EPOCH_MS + hours * HOUR_MS),
                ..RawRestrictions::default()
            };
            Grant::for_tenant(parse("acme"), parse(roles), raw).expect("valid restrictions")
        };
        match holder {
            Holder::Restricted => restricted("write", &["prod"], 2),
            Holder::ExpiringManager => restricted("write,manage", &[], 3),
            Holder::User(role) => user("acme", Roles::NONE.with(role)),
            Holder::UserWithAllRoles => user("acme", Roles::ALL),
            Holder::UserWithoutRoles => user("acme", Roles::NONE),
            Holder::AdminOfOtherTenant => user("zeta", Roles::NONE.with(Role::Admin)),
            Holder::Operator(_) => Grant::Operator,
            Holder::Kubelet(machine) => Grant::Kubelet { node_name: parse(machine), region: parse("here") },
        }
    }

    /// Removes the roles that the log format does not have yet.
    fn expressible(&self, roles: Roles) -> Roles {
        let exists = |role: &Role| match role {
            Role::Puller => self.model.log_format >= SUMMARIES_AND_PULLERS,
            Role::Manager => self.model.log_format >= RESTRICTED_CREDENTIALS,
            Role::Auditor => self.model.log_format >= pi_state::AUDITORS,
            _ => true,
        };
        Role::ALL.into_iter().filter(|role| roles.contains(*role)).filter(exists).collect()
    }

    fn pod(&self, path: Path) -> Option<&PodMeta> {
        self.model.tenants.get(path.tenant)?.pods.get(&parse(path.namespace), &parse(path.name))
    }

    fn pod_uid(&self, path: Path, guess: Guess) -> Uid {
        guess_uid(guess, self.pod(path).map_or(uid(0), |pod| pod.uid))
    }

    /// The machine that a pod is bound to, or the other one. An unbound pod counts as on the first.
    fn machine_of(&self, path: Path, guess: Guess) -> Name {
        let [first, second] = MACHINES;
        let node = self.pod(path).and_then(|pod| pod.status.node.as_ref());
        if node == Some(&parse(second)) { guess.pick(second, first) } else { guess.pick(first, second) }
    }

    fn placement(&self, pod: Path, decision: Decision) -> Placement {
        match decision {
            Decision::Bind { machine } => Placement::Bind(parse(machine)),
            Decision::Pending { why } => Placement::Pending(why.to_owned()),
            Decision::Lost { machine } => Placement::Lost(parse(self.machine_of(pod, machine))),
            Decision::Released { machine } => Placement::Released(parse(self.machine_of(pod, machine))),
        }
    }

    fn report(&self, report: &Report) -> PodReport {
        let message = || report.message.to_owned();
        // The region must ignore a kubelet's `PodScheduled` and its transition times.
        let condition = |kind: &str, holds| Condition {
            kind: kind.to_owned(),
            status: if holds { ConditionStatus::True } else { ConditionStatus::False },
            reason: message(),
            message: String::new(),
            transition_ms: -7,
        };
        let status = Status {
            phase: report.phase,
            node: None,
            reason: message(),
            message: message(),
            conditions: vec![condition("PodScheduled", false), condition("Ready", report.is_ready)],
            containers: Vec::new(),
        };

        let events = report.events.iter().map(|number| Event {
            kind: EventKind::Warning,
            reason: format!("E{number}"),
            message: message(),
            source: "kubelet".to_owned(),
            first_ms: self.time_ms,
            last_ms: self.time_ms,
            count: 1,
        });
        PodReport { instance: report.instance.map(uid), status, events: events.collect() }
    }
}

/// The affected tenant, or `None` if the step is region-wide.
fn tenant_of(step: &Step) -> Option<Name> {
    match step {
        Step::CreateSecret { secret, .. }
        | Step::UpdateSecret { secret, .. }
        | Step::DeleteSecret { secret, .. }
        | Step::RollbackSecret { secret, .. }
        | Step::DropVersion { secret, .. }
        | Step::Reseal { secret, .. } => Some(secret.tenant),
        Step::CreatePod { pod, .. }
        | Step::DeletePod { pod, .. }
        | Step::SetPodStatus { pod, .. }
        | Step::PlacePod { pod, .. } => Some(pod.tenant),
        Step::SetQuota { tenant, .. } => Some(tenant),
        Step::PutCredential { .. }
        | Step::ApplyCredential { .. }
        | Step::SetCredentialDisabled { .. }
        | Step::SetCredentialRoles { .. }
        | Step::DeleteCredential { .. }
        | Step::PutSeed { .. }
        | Step::RetireSeed { .. }
        | Step::AuditHead { .. }
        | Step::RegisterMachine { .. }
        | Step::DeleteMachine { .. }
        | Step::ReportBackup { .. }
        | Step::ReserveNode { .. }
        | Step::SetHistory { .. }
        | Step::RaiseFormat { .. } => None,
    }
}

fn first_format(step: &Step) -> u32 {
    match step {
        Step::RollbackSecret { .. } | Step::DropVersion { .. } | Step::SetHistory { .. } => PAYLOAD_HISTORY,
        Step::ReportBackup { .. } => pi_state::BACKUP_REPORTS,
        _ => 0,
    }
}

fn changes_credential(step: &Step) -> bool {
    use Step::{ApplyCredential, DeleteCredential, PutCredential, SetCredentialDisabled, SetCredentialRoles};
    matches!(
        step,
        PutCredential { .. }
            | ApplyCredential { .. }
            | SetCredentialDisabled { .. }
            | SetCredentialRoles { .. }
            | DeleteCredential { .. }
    )
}

/// A tenant may register only access keys that contain a hash of its name (`marked_for`). One
/// holder's key lacks the hash of `acme`, so that the refusal is tested too.
fn access_key_of(holder: Holder) -> AccessKeyId {
    let number = Holder::all().iter().position(|known| *known == holder).expect("listed in Holder::all");
    let key = AccessKeyId::from_random([number as u8; 20]);
    if holder == Holder::UserWithoutRoles { key } else { key.marked_for(&parse("acme")) }
}

/// Holders share principals, so that one can retry or reuse another's request.
fn principal_of(holder: Holder) -> Name {
    match holder {
        Holder::User(Role::Writer) | Holder::AdminOfOtherTenant => PRINCIPALS[1],
        _ => PRINCIPALS[0],
    }
}

fn guess_uid(guess: Guess, current: Uid) -> Uid {
    guess.pick(current, uid(u64::MAX))
}

/// A wrong revision or generation is the previous one.
fn guess_number(guess: Guess, current: u64) -> u64 {
    guess.pick(current, current.saturating_sub(1))
}

fn guess_seed(guess: Guess, current: SeedId) -> SeedId {
    guess.pick(current, if current == SeedId::NONE { seed_id(1) } else { SeedId::NONE })
}

fn annotations_of(pairs: Pairs) -> Annotations {
    let map = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Annotations::from_map(map).expect("valid annotations")
}

fn kubelet_of(kubelet: Kubelet) -> NewKubelet {
    NewKubelet {
        instance: uid(kubelet.instance),
        place: "host".to_owned(),
        version: kubelet.version.to_string(),
        instead_of: kubelet.instead_of.map(uid),
    }
}
