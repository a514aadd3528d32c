//! The model test applies random commands to the state machine and to a reference model. This file
//! counts which cases occurred, and the test fails if a required one never did. So the generator
//! cannot silently miss a command, a role or a *log format* (the region's feature level). A new
//! command or role does not compile until it is listed here.

use std::collections::BTreeMap;
use std::fmt;

use pi_state::{
    CLOCKS_MAY_GO_BACK, Caller, Command, CommandKind, Outcome, PAYLOAD_HISTORY, Placement, Reject, Response,
    Return,
};
use pi_types::credential::{Grant, Role, Roles, Scope};

use super::NEWEST_FORMAT;
use super::naive::{AGE_MS_MAX, EVENTS_MAX, Model};
use super::step::Name;

/// Defines `COMMANDS` and `name_of` from one list, so that the exhaustive match covers both.
macro_rules! commands {
    ($($name:ident: [$($refusal:ident),*],)*) => {
        /// Every command, and the refusals that it must get in addition to `NotPermitted`.
        const COMMANDS: &[(Name, &[Name])] = &[$((stringify!($name), &[$(stringify!($refusal)),*])),*];

        fn name_of(kind: &CommandKind) -> Name {
            match kind {
                $(CommandKind::$name { .. } => stringify!($name),)*
            }
        }
    };
}

commands! {
    CreateSecret: [AlreadyExists, PayloadTooLarge, QuotaExceeded, SealAgain, CallerUnknown, CallerDisabled],
    UpdateSecret: [NotFound, PreconditionFailed, Reseal, PayloadTooLarge, SealAgain, RequestReused],
    DeleteSecret: [NotFound, PreconditionFailed, RequestTooOld, RequestLate, RequestFromFuture],
    RollbackSecret: [HistoryOff, NotFound, VersionNotFound, PreconditionFailed, QuotaExceeded, Reseal, SealAgain],
    DropVersion: [],
    SetHistory: [],
    SetQuota: [Invalid],
    PutCredential: [CredentialExists, CredentialWasDeleted, BeyondOwnRights],
    ApplyCredential: [CredentialExists],
    SetCredentialDisabled: [CredentialNotFound, LastOperator, BeyondOwnRights],
    SetCredentialRoles: [CredentialNotFound, Invalid, BeyondOwnRights],
    DeleteCredential: [CredentialNotFound, LastOperator],
    PutSeed: [SeedMoved],
    RetireSeed: [SeedNotFound, SeedInUse],
    Reseal: [ResealMissed, SealAgain],
    AuditHead: [AuditHeadNotAhead],
    CreatePod: [PodExists, Invalid, PodQuotaExceeded],
    DeletePod: [PodNotFound, PreconditionFailed],
    SetPodStatus: [MachineTaken],
    PlacePod: [NotPlaced],
    RegisterMachine: [Invalid, MachineTaken],
    DeleteMachine: [MachineNotFound],
    ReportBackup: [],
    ReserveNode: [],
    RaiseFormat: [],
}

/// Every command must succeed in each format from this one. Older formats have the same rules.
const OLDEST_RULES: u32 = CLOCKS_MAY_GO_BACK - 1;

/// A name, and whether an entry is an example of it.
type Situation = (Name, fn(&Seen<'_>) -> bool);

/// Situations that must occur, and that a command's name and answer do not show. A *feed* holds a
/// tenant's last changes, and a *version* is an earlier payload. The *window* is the range of
/// request id times that the region accepts, around its own *log time* (`src/apply/requests.rs`).
const SITUATIONS: &[Situation] = &[
    ("a retry gets the stored answer", |seen| seen.answer.replayed),
    ("a feed of secrets overflows", |seen| seen.after.tenants.values().any(|tenant| tenant.last_evicted > 0)),
    ("a feed of pods overflows", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.pods.last_evicted > 0)
    }),
    ("a pod has the maximum number of events", |seen| match (&seen.answer.outcome, &seen.command.tenant) {
        (Outcome::PodSet { pod, .. }, Some(id)) => {
            seen.after.tenants[id.as_str()].pods.events(pod).len() == EVENTS_MAX
        }
        _ => false,
    }),
    ("a pod is bound", |seen| matches!(seen.placement(), Some(Placement::Bind(_)))),
    ("a pod is unschedulable", |seen| matches!(seen.placement(), Some(Placement::Pending(_)))),
    ("a pod's machine is lost", |seen| matches!(seen.placement(), Some(Placement::Lost(_)))),
    ("a pod is released", |seen| matches!(seen.placement(), Some(Placement::Released(_)))),
    ("an operator's command runs", |seen| seen.ran() && seen.before.grant == Some(Grant::Operator)),
    // Log format 6.
    ("the log time follows clocks that are set back", |seen| {
        seen.before.format >= CLOCKS_MAY_GO_BACK && seen.log_time_moved_back()
    }),
    ("raising the format resets a log time in the future", |seen| {
        seen.before.format < CLOCKS_MAY_GO_BACK && seen.log_time_moved_back()
    }),
    ("a retry outside the window gets the stored answer", |seen| seen.answer.replayed && seen.is_late()),
    ("a command that is safe to repeat runs outside the window", |seen| seen.ran() && seen.is_late()),
    ("a request inside the window is refused as forgotten", |seen| {
        let Outcome::Rejected(Reject::RequestTooOld { age_ms }) = seen.answer.outcome else { return false };
        age_ms <= AGE_MS_MAX
    }),
    // Log format 7.
    ("a secret is created with an expiry time", |seen| match &seen.answer.outcome {
        Outcome::Created { secret, .. } => {
            secret.summary.as_ref().is_some_and(|summary| summary.expire_time_ms().is_some())
        }
        _ => false,
    }),
    ("a reseal adds a summary", |seen| {
        // No other reseal moves the region's revision.
        seen.answer.outcome == Outcome::Resealed && seen.answer.revision == seen.after.index
    }),
    ("an update stores a summary", |seen| match &seen.command.kind {
        CommandKind::UpdateSecret { payload: Some(payload), .. } => seen.ran() && payload.summary.is_some(),
        _ => false,
    }),
    ("an update without a payload keeps the summary", |seen| {
        match (&seen.command.kind, &seen.answer.outcome) {
            (CommandKind::UpdateSecret { payload: None, .. }, Outcome::Updated { secret, changed: true }) => {
                secret.summary.is_some()
            }
            _ => false,
        }
    }),
    // Log format 8.
    ("a credential writes in its namespace", |seen| seen.is_scoped_write() && seen.ran()),
    ("a write in another namespace is refused", |seen| {
        seen.is_scoped_write() && seen.answer.outcome == Outcome::Rejected(Reject::NotPermitted)
    }),
    ("an expired credential is refused", |seen| {
        matches!(seen.answer.outcome, Outcome::Rejected(Reject::CallerExpired { .. }))
    }),
    ("a tenant creates a credential", |seen| {
        matches!(seen.command.kind, CommandKind::PutCredential(_))
            && seen.command.tenant.is_some()
            && seen.ran()
    }),
    ("a tenant deletes a credential", |seen| {
        let deletes = matches!(seen.command.kind, CommandKind::DeleteCredential { .. });
        deletes && seen.command.tenant.is_some() && seen.ran()
    }),
    ("a rollback replaces a payload", |seen| seen.rolled_back(Return::Updated)),
    ("a rollback restores a secret", |seen| seen.rolled_back(Return::Restored)),
    ("a rollback names the current payload", |seen| seen.rolled_back(Return::Unchanged)),
    ("a retried rollback gets the stored answer", |seen| {
        seen.answer.replayed && matches!(seen.answer.outcome, Outcome::RolledBack { .. })
    }),
    ("a rollback comes too late", |seen| seen.after.tenants.values().any(|it| it.history.expired > 0)),
    ("a name has too many versions", |seen| {
        seen.after.tenants.values().any(|it| it.history.evicted_for_name > 0)
    }),
    ("a tenant has too many versions", |seen| {
        seen.after.tenants.values().any(|it| it.history.evicted_for_tenant > 0)
    }),
    ("a change evicts a version of a larger namespace", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.history.evicted_elsewhere > 0)
    }),
    ("a rollback ignores versions from before history was turned off", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.history.cleared > 0)
    }),
    ("a rollback is repeated with a new request id", |seen| match &seen.answer.outcome {
        Outcome::RolledBack { secret, source, how: Return::Unchanged } if seen.ran() => {
            let tenant = seen.command.tenant.as_ref().expect("a rollback has a tenant");
            *source < seen.after.origin(tenant.as_str(), secret).revision
        }
        _ => false,
    }),
    ("an update purges versions", |seen| {
        matches!(seen.command.kind, CommandKind::UpdateSecret { purge: true, .. }) && seen.erased_versions()
    }),
    ("a delete purges versions", |seen| {
        matches!(seen.command.kind, CommandKind::DeleteSecret { purge: true, .. }) && seen.erased_versions()
    }),
    ("an earlier payload is resealed", |seen| match &seen.command.kind {
        CommandKind::Reseal { payload, .. } if seen.ran() => {
            let mut versions = seen.after.tenants.values().flat_map(|it| &it.history.versions);
            versions.any(|it| (it.secret.uid, it.secret.generation) == (payload.uid, payload.generation))
        }
        _ => false,
    }),
    // Log format 9.
    ("a rollback marks a personal login again", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.history.marked_again > 0)
    }),
    // Log format 10.
    ("a credential records its creator", |seen| seen.creator().is_some_and(|it| it == seen.command.caller)),
    ("another caller's change keeps the creator", |seen| {
        seen.creator().is_some_and(|it| it != seen.command.caller)
    }),
    ("a name loses a redated version instead of its oldest", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.history.redated_for_name > 0)
    }),
    ("a full tenant loses a redated version", |seen| {
        seen.after.tenants.values().any(|tenant| tenant.history.redated_for_tenant > 0)
    }),
];

/// Something that a run must exercise at least once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Case {
    Ran {
        command: Name,
        format: u32,
    },
    Refused {
        command: Name,
        reason: String,
    },
    /// A command ran while the log had this format.
    FormatUsed(u32),
    /// A command raised the log from an older format to this one.
    FormatRaised(u32),
    RoleGranted {
        role: Name,
        command: Name,
    },
    /// A user with only this role changed a secret of the user's own tenant.
    RoleWrote {
        role: Name,
    },
    /// A user with only this role may not change a secret of the user's own tenant.
    RoleRefused {
        role: Name,
    },
    Situation(Name),
}

fn required() -> Vec<Case> {
    let mut cases = Vec::new();
    for &(command, refusals) in COMMANDS {
        let oldest = match command {
            "RollbackSecret" | "DropVersion" | "SetHistory" => PAYLOAD_HISTORY,
            "ApplyCredential" => pi_state::DECLARED_CREDENTIALS,
            "ReportBackup" => pi_state::BACKUP_REPORTS,
            _ => OLDEST_RULES,
        };
        cases.extend((oldest..=NEWEST_FORMAT).map(|format| Case::Ran { command, format }));
        let reasons = refusals.iter().chain(&["NotPermitted"]);
        cases.extend(reasons.map(|reason| Case::Refused { command, reason: (*reason).to_owned() }));
    }

    cases.extend((0..=NEWEST_FORMAT).map(Case::FormatUsed));
    cases.extend((OLDEST_RULES..=NEWEST_FORMAT).map(Case::FormatRaised));

    for role in Role::ALL {
        let name = role.as_str();
        cases.push(Case::RoleGranted { role: name, command: "PutCredential" });
        cases.push(Case::RoleGranted { role: name, command: "SetCredentialRoles" });
        cases.push(match role {
            Role::Admin | Role::Writer => Case::RoleWrote { role: name },
            Role::MetadataReader | Role::Accessor | Role::Puller | Role::Auditor | Role::Manager => {
                Case::RoleRefused { role: name }
            }
        });
    }

    cases.extend(SITUATIONS.iter().map(|(name, _)| Case::Situation(name)));
    cases
}

/// How often each case occurred.
#[derive(Default)]
pub struct Coverage {
    commands: u64,
    counts: BTreeMap<Case, u64>,
}

impl Coverage {
    /// Counts an entry on which the state machine and the model agreed.
    pub fn record(&mut self, before: &Before, command: &Command, answer: &Response, after: &Model) {
        self.commands += 1;
        for case in (Seen { before, command, answer, after }).cases() {
            *self.counts.entry(case).or_default() += 1;
        }
    }

    /// The required cases that have not occurred.
    pub fn missing(&self) -> Vec<Case> {
        required().into_iter().filter(|case| !self.counts.contains_key(case)).collect()
    }
}

/// Lists the required cases, rarest first, which helps to choose the generator's weights.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |case: &Case| self.counts.get(case).copied().unwrap_or(0);
        let mut cases = required();
        cases.sort_by_key(count);

        writeln!(f, "{} commands; {} required cases:", self.commands, cases.len())?;
        cases.iter().try_for_each(|case| writeln!(f, "{:>7} {case:?}", count(case)))
    }
}

/// The parts of the model that an entry may change, as they were before it.
pub struct Before {
    format: u32,
    log_time_ms: i64,
    versions: usize,
    /// The grant of the caller's credential, if the command has that credential's principal.
    grant: Option<Grant>,
}

impl Before {
    pub fn read(model: &Model, command: &Command) -> Self {
        let credential = match command.caller {
            Caller::Credential(id) => model.credentials.get(&id),
            Caller::Insecure | Caller::Node => None,
        };
        let credential = credential.filter(|credential| credential.principal == command.principal);
        Self {
            format: model.log_format,
            log_time_ms: model.requests.log_time_ms,
            versions: versions(model),
            grant: credential.map(|credential| credential.grant.clone()),
        }
    }
}

fn versions(model: &Model) -> usize {
    model.tenants.values().map(|tenant| tenant.history.versions.len()).sum()
}

/// One applied entry.
struct Seen<'a> {
    before: &'a Before,
    command: &'a Command,
    answer: &'a Response,
    after: &'a Model,
}

impl Seen<'_> {
    fn cases(&self) -> Vec<Case> {
        let command = name_of(&self.command.kind);
        let format = self.before.format;
        let situations = SITUATIONS.iter().filter(|(_, occurs)| occurs(self));
        let mut cases: Vec<_> = situations.map(|(name, _)| Case::Situation(name)).collect();

        cases.extend(self.refusal().map(|reason| Case::Refused { command, reason }));
        if self.ran() {
            cases.push(Case::Ran { command, format: format.max(OLDEST_RULES) });
            cases.push(Case::FormatUsed(format));
            let granted = Role::ALL.into_iter().filter(|role| self.granted_roles().contains(*role));
            cases.extend(granted.map(|role| Case::RoleGranted { role: role.as_str(), command }));
        }
        if self.after.log_format > format {
            cases.push(Case::FormatRaised(self.after.log_format));
        }

        if let Some(role) = self.only_role_of_writer().map(Role::as_str) {
            if self.ran() {
                cases.push(Case::RoleWrote { role });
            } else if self.answer.outcome == Outcome::Rejected(Reject::NotPermitted) {
                cases.push(Case::RoleRefused { role });
            }
        }
        cases
    }

    /// Whether the command succeeded in this entry, and not in an earlier one.
    fn ran(&self) -> bool {
        let is_refusal = matches!(
            self.answer.outcome,
            Outcome::Rejected(_) | Outcome::Reseal { .. } | Outcome::SealAgain { .. }
        );
        !is_refusal && !self.answer.replayed
    }

    /// The name of the variant that refused the command.
    fn refusal(&self) -> Option<String> {
        let text = match &self.answer.outcome {
            _ if self.ran() || self.answer.replayed => return None,
            Outcome::Rejected(reject) => format!("{reject:?}"),
            outcome => format!("{outcome:?}"),
        };
        Some(text.chars().take_while(char::is_ascii_alphabetic).collect())
    }

    fn granted_roles(&self) -> Roles {
        match (&self.command.kind, &self.answer.outcome) {
            (
                CommandKind::PutCredential(_) | CommandKind::SetCredentialRoles { .. },
                Outcome::CredentialSet { credential, changed: true },
            ) => credential.grant.roles(),
            _ => Roles::NONE,
        }
    }

    /// The creator of the credential that the command has added or changed.
    fn creator(&self) -> Option<Caller> {
        let Outcome::CredentialSet { credential, changed: true } = &self.answer.outcome else { return None };
        credential.creator.map(Caller::Credential)
    }

    /// The caller's role, if the caller has exactly one and changes a secret of its own tenant.
    fn only_role_of_writer(&self) -> Option<Role> {
        use CommandKind::{CreateSecret, DeleteSecret, UpdateSecret};
        let Some(Grant::Tenant { tenant, roles }) = &self.before.grant else { return None };
        let is_write =
            matches!(self.command.kind, CreateSecret { .. } | UpdateSecret { .. } | DeleteSecret { .. });
        if !is_write || self.command.tenant.as_ref() != Some(tenant) {
            return None;
        }
        Role::ALL.into_iter().find(|role| *roles == Roles::NONE.with(*role))
    }

    /// Whether a writer that is limited to namespaces changes a secret of its own tenant.
    fn is_scoped_write(&self) -> bool {
        use CommandKind::{CreateSecret, DeleteSecret, UpdateSecret};
        let Some(Grant::Restricted { tenant, roles, restrictions }) = &self.before.grant else {
            return false;
        };
        matches!(self.command.kind, CreateSecret { .. } | UpdateSecret { .. } | DeleteSecret { .. })
            && self.command.tenant.as_ref() == Some(tenant)
            && roles.contains(Role::Writer)
            && *restrictions.scope() != Scope::All
    }

    /// The scheduler's decision, if it changed a pod.
    fn placement(&self) -> Option<&Placement> {
        match (&self.command.kind, &self.answer.outcome) {
            (CommandKind::PlacePod { placement, .. }, Outcome::PodSet { changed: true, .. }) => {
                Some(placement)
            }
            _ => None,
        }
    }

    fn rolled_back(&self, wanted: Return) -> bool {
        self.ran() && matches!(self.answer.outcome, Outcome::RolledBack { how, .. } if how == wanted)
    }

    fn erased_versions(&self) -> bool {
        versions(self.after) < self.before.versions
    }

    fn log_time_moved_back(&self) -> bool {
        self.after.requests.log_time_ms < self.before.log_time_ms
    }

    /// Whether the request id is older than the window by the proposer's clock.
    fn is_late(&self) -> bool {
        self.command.time_ms - self.command.request_id.time_ms() > AGE_MS_MAX
    }
}
