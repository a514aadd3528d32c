//! The input of the model test. A *history* is a random sequence of steps from `generate.rs`, and
//! `propose.rs` turns each step into a command. A step is relative to the state ("the current
//! uid"), so it stays meaningful when proptest shrinks a failure by removing earlier steps.

use std::fmt;

use pi_types::credential::{Role, Roles};
use pi_types::pod::Phase;

pub type Name = &'static str;
/// Labels or annotations.
pub type Pairs = &'static [(Name, Name)];

/// The life of one region.
pub struct History {
    /// The log format that the region starts with.
    pub format: u32,
    pub entries: Vec<Entry>,
    /// The sizes of one replica's transactions, which repeat until the log ends.
    pub batch_sizes: Vec<usize>,
}

/// One line per entry, even in proptest's `{:#?}`.
impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "log format {}, batches of {:?}", self.format, self.batch_sizes)?;
        (1..).zip(&self.entries).try_for_each(|(index, entry)| writeln!(f, "{index}: {entry:?}"))
    }
}

/// A step, and the parts that all commands have.
#[derive(Clone, Debug)]
pub struct Entry {
    pub step: Step,
    pub sender: Sender,
    pub request: Request,
    pub clock: Clock,
}

/// One variant per variant of [`pi_state::CommandKind`], which documents the fields. `back` counts
/// payloads backwards from the current one. `force` allows revoking the last enabled operator.
#[derive(Clone, Debug)]
pub enum Step {
    CreateSecret {
        secret: Path,
        labels: Pairs,
        annotations: Pairs,
        payload: Payload,
    },
    UpdateSecret {
        secret: Path,
        payload: PayloadUpdate,
        labels: Option<Pairs>,
        annotations: Option<Pairs>,
        expect_uid: Option<Guess>,
        expect_revision: Option<Guess>,
        purge: bool,
        /// Left out below log format 10, which cannot express it.
        changes_only_dates: bool,
    },
    DeleteSecret {
        secret: Path,
        expect_uid: Option<Guess>,
        expect_revision: Option<Guess>,
        purge: bool,
    },
    RollbackSecret {
        secret: Path,
        /// `None` asks for the last earlier payload. 0 names the current one, 1 the one before it.
        back: Option<usize>,
        expect_revision: Option<Guess>,
        /// Whether the proposer copied the version that the command selects.
        source: Guess,
        /// Whether the proposer sealed the copy for the secret as it is.
        generation: Guess,
        seed: Seed,
        /// Left out below log format 10, which cannot express it.
        changes_only_dates: bool,
    },
    DropVersion {
        secret: Path,
        back: usize,
    },
    SetHistory {
        enabled: bool,
    },
    SetQuota {
        tenant: Name,
        secrets_max: Option<u32>,
        pods_max: Option<u32>,
    },
    PutCredential {
        holder: Holder,
        public_key: u8,
    },
    /// Gives `holder` the grant of `like`.
    ApplyCredential {
        holder: Holder,
        like: Holder,
        replace: bool,
    },
    SetCredentialDisabled {
        holder: Holder,
        disabled: bool,
        force: bool,
    },
    SetCredentialRoles {
        holder: Holder,
        roles: Roles,
    },
    DeleteCredential {
        holder: Holder,
        force: bool,
    },
    PutSeed {
        seed: u8,
        wrapped: Vec<u8>,
        expect_active: Guess,
    },
    RetireSeed {
        seed: u8,
    },
    Reseal {
        secret: Path,
        /// 0 reseals the current payload, 1 the one before it.
        back: usize,
        expect_seed: Guess,
        seed: Seed,
        summary: Option<Contents>,
    },
    AuditHead {
        node_id: u64,
        sequence: u64,
        hash: u8,
    },
    CreatePod {
        pod: Path,
        labels: Pairs,
        node_selector: Pairs,
        containers: u32,
        manifest_bytes: usize,
    },
    DeletePod {
        pod: Path,
        expect_uid: Option<Guess>,
    },
    SetPodStatus {
        pod: Path,
        uid: Guess,
        report: Report,
    },
    PlacePod {
        pod: Path,
        uid: Guess,
        decision: Decision,
    },
    RegisterMachine {
        machine: Name,
        labels: Pairs,
        pods_max: u32,
        kubelet: Option<Kubelet>,
    },
    DeleteMachine {
        machine: Name,
    },
    ReportBackup {
        /// Negative for a time in the future.
        age_ms: i64,
    },
    ReserveNode {
        above: u64,
    },
    RaiseFormat {
        format: u32,
    },
}

/// The full name of a secret or pod.
#[derive(Clone, Copy)]
pub struct Path {
    pub tenant: Name,
    pub namespace: Name,
    pub name: Name,
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.tenant, self.namespace, self.name)
    }
}

/// Whether a value that the proposer read earlier, such as a uid, still matches the state.
#[derive(Clone, Copy, Debug)]
pub enum Guess {
    Right,
    Wrong,
}

impl Guess {
    pub fn pick<T>(self, right: T, wrong: T) -> T {
        match self {
            Self::Right => right,
            Self::Wrong => wrong,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Payload {
    pub bytes: u32,
    pub seed: Seed,
    /// Left out below log format 7, which cannot express it.
    pub summary: Option<Contents>,
}

#[derive(Clone, Copy, Debug)]
pub enum PayloadUpdate {
    Keep,
    /// The proposer found the requested payload equal to that of a generation.
    Equal {
        generation: Guess,
    },
    Replace {
        generation: Guess,
        payload: Payload,
    },
}

/// The seed that a payload is sealed with.
#[derive(Clone, Copy, Debug)]
pub enum Seed {
    Active,
    /// A seed that may not exist. Number 0 leaves the payload unencrypted.
    Number(u8),
}

/// What a payload's summary contains.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    pub registries: usize,
    pub expires_in_ms: Option<i64>,
}

/// A kubelet's report on a pod.
#[derive(Clone, Debug)]
pub struct Report {
    /// The reporting kubelet. Older versions send `None`.
    pub instance: Option<u64>,
    pub phase: Phase,
    pub message: Name,
    pub is_ready: bool,
    /// One event per number. Equal numbers are repetitions of one event.
    pub events: Vec<u8>,
}

/// A decision of the scheduler.
#[derive(Clone, Copy, Debug)]
pub enum Decision {
    Bind { machine: Name },
    Pending { why: Name },
    Lost { machine: Guess },
    Released { machine: Guess },
}

#[derive(Clone, Copy, Debug)]
pub struct Kubelet {
    pub instance: u64,
    pub version: u8,
    pub instead_of: Option<u64>,
}

/// The holder of a credential, named by the grant that the credential is created with.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Holder {
    /// A user of the tenant `acme` with one role.
    User(Role),
    UserWithAllRoles,
    UserWithoutRoles,
    AdminOfOtherTenant,
    /// A writer of `acme` that is limited to the namespace `prod`, and expires during a history.
    Restricted,
    /// A writer of `acme` with the role `manage`, which expires after [`Self::Restricted`].
    ExpiringManager,
    Operator(u8),
    Kubelet(Name),
}

impl Holder {
    pub fn all() -> Vec<Self> {
        let others = [
            Self::UserWithAllRoles,
            Self::UserWithoutRoles,
            Self::AdminOfOtherTenant,
            Self::Restricted,
            Self::ExpiringManager,
            Self::Operator(1),
            Self::Operator(2),
        ];
        Role::ALL.map(Self::User).into_iter().chain(others).chain(MACHINES.map(Self::Kubelet)).collect()
    }
}

pub const MACHINES: [Name; 2] = ["m1", "m2"];
pub const PRINCIPALS: [Name; 2] = ["alice", "alice-2"];

/// The caller of a command.
#[derive(Clone, Copy, Debug)]
pub enum Sender {
    /// The kind of caller that the command is meant for: a node, a kubelet or an unsigned token.
    Intended {
        principal: Name,
    },
    Insecure {
        principal: Name,
    },
    Node {
        principal: Name,
    },
    Credential {
        holder: Holder,
        principal: Guess,
    },
}

/// The request id of a command.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// A new id from a client whose clock is this far ahead of the proposer's.
    New { ahead_ms: i64 },
    /// The id of an earlier entry.
    Reuse { entries_ago: usize },
    /// The whole command of an earlier entry, which replaces this entry's step and sender.
    Retry { entries_ago: usize },
}

/// What happens to the proposer's clock before a command.
#[derive(Clone, Copy, Debug)]
pub enum Clock {
    Advance {
        ms: i64,
    },
    /// The clock is wrong for some entries, and is then corrected.
    Skew {
        ahead_ms: i64,
        entries: usize,
    },
}
