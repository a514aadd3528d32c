//! Shared test helpers: numbered ids, commands with defaults, and one-line formatting of answers.

use pi_state::query::{Change, ChangeKind};
use pi_state::{
    Caller, Command, CommandKind, MachineMeta, Outcome, PodMeta, Reject, Response, SealedPayload, SecretMeta,
};
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant};
use pi_types::pod::Event;
use pi_types::{Labels, PrincipalName, RequestId, SeedId, TenantId, Uid};

/// The time that scripts count from.
pub const EPOCH_MS: i64 = 1_700_000_000_000;

pub fn request_id(time_ms: i64, number: u64) -> RequestId {
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
    bytes[6] = 0x70;
    bytes[8..].copy_from_slice(&number.to_be_bytes());
    bytes[8] = 0x80;
    RequestId::from_bytes(&bytes).expect("a UUIDv7")
}

pub fn uid(number: u64) -> Uid {
    let mut bytes = [0; 16];
    bytes[8..].copy_from_slice(&number.to_be_bytes());
    Uid::from_bytes(bytes)
}

/// The inverse of [`uid`].
pub fn uid_number(uid: Uid) -> u64 {
    let (_, low) = uid.as_bytes().split_last_chunk::<8>().expect("16 bytes");
    u64::from_be_bytes(*low)
}

/// A fake sealed payload, whose bytes depend on uid and generation.
pub fn payload(uid: Uid, generation: u64, plaintext_bytes: u32, sealed_bytes: usize) -> SealedPayload {
    let fill = (uid_number(uid) as u8) ^ (generation as u8);
    let sealed = vec![fill; sealed_bytes];
    SealedPayload { sealed, plaintext_bytes, uid, generation, seed_id: SeedId::NONE, summary: None }
}

pub fn access_key(number: u64) -> AccessKeyId {
    let mut random = [0; 20];
    let mut rest = number;
    for digit in random.iter_mut().rev() {
        *digit = (rest % 32) as u8;
        rest /= 32;
    }
    AccessKeyId::from_random(random)
}

/// The inverse of [`access_key`].
pub fn access_key_number(id: &AccessKeyId) -> u64 {
    let digit = |char: u8| b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".iter().position(|digit| *digit == char);
    id.as_str()[4..].bytes().fold(0, |number, char| number * 32 + digit(char).expect("base32") as u64)
}

/// Number 0 gives [`SeedId::NONE`].
pub fn seed_id(number: u8) -> SeedId {
    let mut bytes = [0; 16];
    bytes[15] = number;
    SeedId::from_bytes(bytes)
}

/// The inverse of [`seed_id`].
pub fn seed_number(id: SeedId) -> u8 {
    id.as_bytes()[15]
}

pub fn parse<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("not valid: {text:?}"))
}

pub fn labels(pairs: &[(&str, &str)]) -> Labels {
    let map = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Labels::from_map(map).expect("valid labels")
}

pub fn command(
    time_ms: i64,
    tenant: &str,
    principal: &str,
    request_id: RequestId,
    kind: CommandKind,
) -> Command {
    let (tenant, principal): (TenantId, PrincipalName) = (parse(tenant), parse(principal));
    Command { time_ms, tenant: Some(tenant), principal, caller: Caller::Insecure, request_id, kind }
}

pub fn show(response: &Response) -> String {
    let replayed = if response.replayed { " (replayed)" } else { "" };
    format!("@{} {}{replayed}", response.revision, show_outcome(&response.outcome))
}

fn show_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Blank => "blank".to_owned(),
        Outcome::Created { secret, used, quota } => {
            format!("created {} used={used}/{quota}", show_secret(secret))
        }
        Outcome::Updated { secret, changed: true } => format!("updated {}", show_secret(secret)),
        Outcome::Updated { secret, changed: false } => format!("unchanged {}", show_secret(secret)),
        Outcome::Deleted { secret, used, quota } => {
            format!("deleted {} used={used}/{quota}", show_secret(secret))
        }
        Outcome::QuotaSet { used, quota } => format!("quota set used={used}/{quota}"),
        Outcome::Reseal { uid, generation } => {
            format!("reseal uid={} generation={generation}", uid_number(*uid))
        }
        Outcome::Rejected(reject) => format!("refused: {}", show_reject(reject)),
        Outcome::CredentialSet { credential, changed: true } => {
            format!("credential set {}", show_credential(credential))
        }
        Outcome::CredentialSet { credential, changed: false } => {
            format!("credential unchanged {}", show_credential(credential))
        }
        Outcome::CredentialDeleted { credential } => {
            format!("credential deleted {}", show_credential(credential))
        }
        Outcome::SeedPut { active } => format!("seed put, active {}", seed_number(*active)),
        Outcome::SeedRetired => "seed retired".to_owned(),
        Outcome::Resealed => "resealed".to_owned(),
        Outcome::AuditHeadSet => "audit head set".to_owned(),
        Outcome::SealAgain { active } => format!("seal again, active {}", seed_number(*active)),
        Outcome::PodCreated { pod, used, quota } => {
            format!("pod created {} used={used}/{quota}", show_pod(pod))
        }
        Outcome::PodDeleted { pod, used, quota } => {
            format!("pod deleted {} used={used}/{quota}", show_pod(pod))
        }
        Outcome::PodSet { pod, changed: true } => format!("pod set {}", show_pod(pod)),
        Outcome::PodSet { pod, changed: false } => format!("pod unchanged {}", show_pod(pod)),
        Outcome::MachineSet { machine, changed: true } => format!("machine set {}", show_machine(machine)),
        Outcome::MachineSet { machine, changed: false } => {
            format!("machine unchanged {}", show_machine(machine))
        }
        Outcome::MachineDeleted { machine } => format!("machine deleted {}", show_machine(machine)),
        Outcome::NodeReserved { node_id } => format!("node {node_id} reserved"),
        Outcome::FormatRaised { format } => format!("log format {format}"),
        Outcome::RolledBack { secret, source, how } => {
            format!("{how:?} from {source} {}", show_secret(secret))
        }
        Outcome::VersionDropped => "version dropped".to_owned(),
        Outcome::HistorySet => "history set".to_owned(),
        Outcome::BackupReported => "backup reported".to_owned(),
    }
}

pub fn show_pod(pod: &PodMeta) -> String {
    let mut text = format!(
        "{}/{} uid={} revision={} bytes={} times={}..{} {}",
        pod.namespace,
        pod.name,
        uid_number(pod.uid),
        pod.revision,
        pod.manifest_bytes,
        pod.create_time_ms - EPOCH_MS,
        pod.update_time_ms - EPOCH_MS,
        pod.status.phase.as_str(),
    );
    if let Some(node) = &pod.status.node {
        text += &format!(" on {node}");
    }
    if !pod.status.reason.is_empty() {
        text += &format!(" {} {:?}", pod.status.reason, pod.status.message);
    }
    for condition in &pod.status.conditions {
        let (kind, holds, reason) = (&condition.kind, condition.status.as_str(), &condition.reason);
        text += &format!(" {kind}={holds}/{reason}@{}", condition.transition_ms - EPOCH_MS);
    }
    for container in &pod.status.containers {
        text += &format!(" {}:{}", container.name, container.reason);
    }
    text
}

pub fn show_machine(machine: &MachineMeta) -> String {
    let labels: Vec<String> = machine.labels.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    let (name, pods, room) = (&machine.name, machine.pods, machine.pods_max);
    let mut text = format!("{name} pods={pods}/{room} labels={}", labels.join(","));
    if let Some(kubelet) = &machine.kubelet {
        let (run, place) = (uid_number(kubelet.instance), &kubelet.place);
        text += &format!(" run={run} at {place} since {}", kubelet.since_ms - EPOCH_MS);
    }
    if machine.deleted_ms.is_some() {
        text += " being deleted";
    }
    text
}

pub fn show_event(event: &Event) -> String {
    format!(
        "{} {} {:?} from {} times={}..{} count={}",
        event.kind.as_str(),
        event.reason,
        event.message,
        event.source,
        event.first_ms - EPOCH_MS,
        event.last_ms - EPOCH_MS,
        event.count
    )
}

pub fn show_credential(credential: &CredentialRecord) -> String {
    let grant = match &credential.grant {
        Grant::Tenant { tenant, roles } => format!("tenant={tenant} roles={roles}"),
        Grant::Restricted { tenant, roles, restrictions } => {
            format!("tenant={tenant} roles={roles} {restrictions:?}")
        }
        Grant::Kubelet { node_name, region } => format!("kubelet={node_name} region={region}"),
        Grant::Operator => "operator".to_owned(),
    };
    let creator =
        credential.creator.map(|key| format!(" by={}", access_key_number(&key))).unwrap_or_default();
    format!(
        "key={} principal={} {grant} created={}{creator}{}",
        access_key_number(&credential.access_key_id),
        credential.principal,
        credential.created_ms - EPOCH_MS,
        if credential.disabled { " disabled" } else { "" },
    )
}

fn show_reject(reject: &Reject) -> String {
    match reject {
        Reject::PreconditionFailed { uid, revision } => {
            format!("PreconditionFailed uid={} revision={revision}", uid_number(*uid))
        }
        Reject::SeedMoved { active } => format!("SeedMoved active={}", seed_number(*active)),
        other => format!("{other:?}"),
    }
}

/// Times are relative to [`EPOCH_MS`].
pub fn show_secret(secret: &SecretMeta) -> String {
    let mut text = format!(
        "{}/{} uid={} revision={} generation={} bytes={} times={}..{}",
        secret.namespace,
        secret.name,
        uid_number(secret.uid),
        secret.revision,
        secret.generation,
        secret.payload_bytes,
        secret.create_time_ms - EPOCH_MS,
        secret.update_time_ms - EPOCH_MS,
    );
    for (kind, map) in [("labels", secret.labels.as_map()), ("annotations", secret.annotations.as_map())] {
        if !map.is_empty() {
            let pairs: Vec<String> = map.iter().map(|(key, value)| format!("{key}:{value}")).collect();
            text += &format!(" {kind}={}", pairs.join(","));
        }
    }
    if let Some(summary) = &secret.summary {
        text += &format!(" registries={}", summary.registries().join(","));
        if let Some(time_ms) = summary.expire_time_ms() {
            text += &format!(" ends={time_ms}");
        }
    }
    text
}

pub fn show_change(change: &Change) -> String {
    let kind = match change.kind {
        ChangeKind::Created => "created",
        ChangeKind::Updated => "updated",
        ChangeKind::Deleted => "deleted",
    };
    format!("@{} {kind} {}", change.revision, show_secret(&change.secret))
}
