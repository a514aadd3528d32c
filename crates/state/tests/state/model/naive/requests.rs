//! The reference model's copy of `src/apply/requests.rs`, which keeps a retry from running twice.
//!
//! A request id contains the time at which the client generated it (`made_ms`). That time must be
//! in a *window* around the *log time*, the latest accepted clock reading of a proposing node. The
//! answer is *remembered* for retries, and evicted when the id has left the window.
//!
//! From log format (feature level) 6 on, the log time moves back when fast clocks are corrected. An
//! evicted id could then be in the window again, so the times of evicted ids are recorded as
//! *forgotten*, and refused. The limit on a tenant's answers is left out: no random run reaches it.

use std::collections::{BTreeMap, BTreeSet};

use pi_state::{CLOCKS_MAY_GO_BACK, Caller, Command, CommandKind, Outcome, Reject, Response};
use pi_types::{PrincipalName, RequestId, TenantId};

/// The window reaches this far back.
pub const AGE_MS_MAX: i64 = 600_000;
/// The window reaches this far ahead.
const AHEAD_MS_MAX: i64 = 60_000;
const EVICTION_DELAY_MS: i64 = 1_000;
const EVICTED_PER_ENTRY: usize = 8;
/// Forgotten spans that are at most this far apart are merged.
const GAP_MS_MIN: i64 = 600_000;

/// Ordered by the time in the id first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub id: RequestId,
    pub tenant: Option<TenantId>,
    pub principal: PrincipalName,
}

impl Key {
    fn of(command: &Command) -> Self {
        Self { id: command.request_id, tenant: command.tenant.clone(), principal: command.principal.clone() }
    }
}

pub struct Remembered {
    target: String,
    pub answer: Response,
}

pub enum Admission {
    Run { now_ms: i64 },
    Replay(Box<Response>),
}

/// An inclusive span of times from which requests may have been evicted.
#[derive(Clone, Copy)]
struct Span {
    from_ms: i64,
    to_ms: i64,
}

#[derive(Default)]
pub struct Requests {
    pub log_time_ms: i64,
    pub remembered: BTreeMap<Key, Remembered>,
    /// Sorted and disjoint. Empty below log format 6.
    forgotten: Vec<Span>,
    /// Every request that ran. It decides no answer, and only shows that none runs twice.
    ran: BTreeSet<Key>,
}

impl Requests {
    /// Decides whether the command runs, gets its stored answer, or is refused.
    pub fn admit(&mut self, command: &Command, log_format: u32) -> Result<Admission, Reject> {
        let may_go_back = log_format >= CLOCKS_MAY_GO_BACK;
        let is_remembered = target(command).is_some();
        // From format 6 on, commands that are safe to repeat skip the window. So does the raise to
        // that format, because it must be able to repair a log time that is in the future.
        if !is_remembered && (may_go_back || lets_clocks_go_back(&command.kind)) {
            return Ok(Admission::Run { now_ms: command.time_ms });
        }

        let made_ms = command.request_id.time_ms();
        let latest_ms = self.log_time_ms.max(command.time_ms);
        self.log_time_ms = match check_window(made_ms, latest_ms) {
            Ok(()) => latest_ms,
            Err(reject) if !may_go_back => return Err(reject),
            Err(reject) => {
                // If the proposer's clock is far behind the log time, it may have been corrected.
                // The id is then checked against that clock, which becomes the log time on success.
                let was_set_back = self.log_time_ms - command.time_ms > AHEAD_MS_MAX;
                let verdict = if was_set_back { check_window(made_ms, command.time_ms) } else { Err(reject) };
                if let Err(reject) = verdict.and_then(|()| self.check_not_forgotten(made_ms, command.time_ms))
                {
                    return self.replay(command).ok_or_else(|| self.choose_refusal(reject, made_ms));
                }
                command.time_ms
            }
        };
        self.evict(may_go_back);

        if is_remembered {
            if self.remembered.contains_key(&Key::of(command)) {
                return self.replay(command).ok_or(Reject::RequestReused);
            }
            self.check_not_forgotten(made_ms, self.log_time_ms)?;
        }
        Ok(Admission::Run { now_ms: self.log_time_ms })
    }

    pub fn remember(&mut self, command: &Command, answer: &Response) {
        let Some(target) = target(command) else { return };
        if matches!(answer.outcome, Outcome::Reseal { .. } | Outcome::SealAgain { .. }) {
            return;
        }
        assert!(self.ran.insert(Key::of(command)), "a request ran twice: {command:?}");
        self.remembered.insert(Key::of(command), Remembered { target, answer: answer.clone() });
    }

    /// Starts the rules of log format 6, at the proposer time of the command that raises it.
    pub fn start_tracking_forgotten(&mut self, now_ms: i64) {
        let mut to_ms = self.log_time_ms - AGE_MS_MAX;
        if self.log_time_ms - now_ms > AHEAD_MS_MAX {
            self.log_time_ms = now_ms;
            to_ms = now_ms + AHEAD_MS_MAX;
            // Older formats do not record which requests of fast clocks they evicted, so these can
            // run again when their time arrives.
            self.ran.retain(|key| key.id.time_ms() <= to_ms || self.remembered.contains_key(key));
        }
        self.forgotten = vec![Span { from_ms: 0, to_ms }];
    }

    fn replay(&self, command: &Command) -> Option<Admission> {
        let first = self.remembered.get(&Key::of(command))?;
        let answer = Response { replayed: true, ..first.answer.clone() };
        (Some(&first.target) == target(command).as_ref()).then(|| Admission::Replay(Box::new(answer)))
    }

    /// Chooses the refusal for an id outside the window. From log format 6 on, it is
    /// `RequestTooOld` exactly if the request may have run, which is if its time is forgotten.
    fn choose_refusal(&self, reject: Reject, made_ms: i64) -> Reject {
        match (reject, self.is_forgotten(made_ms)) {
            (Reject::RequestTooOld { age_ms }, false) => Reject::RequestLate { age_ms },
            (Reject::RequestFromFuture { .. }, true) => Reject::RequestTooOld { age_ms: 0 },
            (reject, _) => reject,
        }
    }

    fn check_not_forgotten(&self, made_ms: i64, now_ms: i64) -> Result<(), Reject> {
        if self.is_forgotten(made_ms) {
            Err(Reject::RequestTooOld { age_ms: now_ms - made_ms })
        } else {
            Ok(())
        }
    }

    fn is_forgotten(&self, made_ms: i64) -> bool {
        self.forgotten.iter().any(|span| span.from_ms <= made_ms && made_ms <= span.to_ms)
    }

    fn evict(&mut self, is_tracked: bool) {
        let age_ms = |key: &Key| self.log_time_ms - key.id.time_ms();
        if self.remembered.keys().next().is_none_or(|oldest| age_ms(oldest) <= AGE_MS_MAX + EVICTION_DELAY_MS)
        {
            return;
        }

        let oldest = self.remembered.keys().take(EVICTED_PER_ENTRY);
        let expired: Vec<Key> = oldest.filter(|key| age_ms(key) > AGE_MS_MAX).cloned().collect();
        for key in expired {
            self.remembered.remove(&key);
            if is_tracked {
                self.forget(key.id.time_ms());
            }
        }
    }

    /// Adds a time to the spans. Short gaps close. A gap before that time also closes if the span
    /// after it is at least as long as the gap.
    fn forget(&mut self, made_ms: i64) {
        if self.is_forgotten(made_ms) {
            return;
        }
        self.forgotten.push(Span { from_ms: made_ms, to_ms: made_ms });
        self.forgotten.sort_by_key(|span| span.from_ms);

        for at in (1..self.forgotten.len()).rev() {
            let later = self.forgotten[at];
            let gap_ms = later.from_ms - self.forgotten[at - 1].to_ms;
            let is_outgrown = later.from_ms <= made_ms && gap_ms <= later.to_ms - later.from_ms;
            if gap_ms <= GAP_MS_MIN || is_outgrown {
                self.forgotten[at - 1].to_ms = later.to_ms;
                self.forgotten.remove(at);
            }
        }
    }
}

fn check_window(made_ms: i64, now_ms: i64) -> Result<(), Reject> {
    if now_ms - made_ms > AGE_MS_MAX {
        Err(Reject::RequestTooOld { age_ms: now_ms - made_ms })
    } else if made_ms - now_ms > AHEAD_MS_MAX {
        Err(Reject::RequestFromFuture { ahead_ms: made_ms - now_ms })
    } else {
        Ok(())
    }
}

fn lets_clocks_go_back(kind: &CommandKind) -> bool {
    matches!(kind, CommandKind::RaiseFormat { format } if *format >= CLOCKS_MAY_GO_BACK)
}

/// The request's method and object; `None` if its answer is not remembered.
fn target(command: &Command) -> Option<String> {
    use CommandKind::*;
    if command.caller == Caller::Node || lets_clocks_go_back(&command.kind) {
        return None;
    }
    Some(match &command.kind {
        CreateSecret { namespace, name, .. } => format!("create {namespace}/{name}"),
        UpdateSecret { namespace, name, .. } => format!("update {namespace}/{name}"),
        DeleteSecret { namespace, name, .. } => format!("delete {namespace}/{name}"),
        RollbackSecret(it) => format!("roll back {}/{}", it.namespace, it.name),
        SetHistory { enabled } => format!("history {enabled}"),
        DropVersion { .. } => return None,
        SetQuota { .. } => "quota".to_owned(),
        PutCredential(new) => format!("put credential {}", new.access_key_id),
        ApplyCredential { credential, .. } => format!("apply credential {}", credential.access_key_id),
        SetCredentialDisabled { access_key_id, disabled, .. } => {
            format!("disabled {disabled} {access_key_id}")
        }
        SetCredentialRoles { access_key_id, .. } => format!("roles {access_key_id}"),
        DeleteCredential { access_key_id, .. } => format!("delete credential {access_key_id}"),
        CreatePod(new) => format!("create pod {}/{}", new.namespace, new.name),
        DeletePod { namespace, name, .. } => format!("delete pod {namespace}/{name}"),
        DeleteMachine { node_name } => format!("delete machine {node_name}"),
        ReserveNode { .. } => "reserve node".to_owned(),
        RaiseFormat { .. } => "raise format".to_owned(),
        PutSeed { .. } | RetireSeed { .. } | Reseal { .. } | AuditHead { .. } => return None,
        SetPodStatus { .. } | PlacePod { .. } | RegisterMachine { .. } => return None,
        ReportBackup { .. } => return None,
    })
}
