//! Idempotency: remembers answers by request id, so that no request runs twice.
//!
//! A request id (UUIDv7) contains the client's time, and a command carries the time of the node
//! that proposed it (the *proposer*). The *log time* is the latest proposer time accepted so far.
//! The *window* reaches from [`REQUEST_AGE_MS_MAX`] before to [`REQUEST_AHEAD_MS_MAX`] after the
//! later of log time and proposer time.
//!
//! - A request inside the window runs once, and its answer is kept while it is inside. It does not
//!   run if an earlier answer may have been evicted ([`Forgotten`]).
//! - A request outside the window changes nothing, so one wrong proposer clock cannot move the log
//!   time. It gets its stored answer if there is one. Otherwise the refusal shows whether it may
//!   have run ([`Reject::RequestTooOld`]) or never ran.
//! - The log time moves back when fast clocks are corrected: client and proposer agree on a time
//!   more than [`REQUEST_AHEAD_MS_MAX`] earlier, and no request from that time was evicted.
//! - Commands that are safe to repeat ([`request::target`]) are not remembered or checked, and do
//!   not move the log time. That includes the commands that a node proposes by itself. Their
//!   request id and their proposer time come from the same clock, so they would pass the check
//!   even if that clock were wrong.
//!
//! These rules hold from the log format (the region's feature level) [`CLOCKS_MAY_GO_BACK`] on.
//! Below it, every command's time is checked, the log time never moves back, and every request
//! before the window counts as evicted. Raising the format has the one case in which a request can
//! run twice: see `start_tracking_forgotten`.
//!
//! Each tenant may have [`REQUESTS_PER_TENANT_MAX`] remembered requests. At that limit its table is
//! *full*, and new requests are refused, with the exceptions in `full_table.rs`.
//!
//! A log entry adds at most one request and evicts up to [`EVICTED_PER_ENTRY`] (8), oldest first
//! across all tenants, so idle tenants are cleaned up too. If its tenant's table is full, it evicts
//! up to 8 more expired requests and 8 dated by clocks that ran ahead, so at most 24. A full table
//! refuses nothing while either kind awaits eviction: they may be what fills it, and the total
//! shrinks with each entry.
//!
//! # Example
//!
//! At 12:00 a client creates a secret, with a request id dated 12:00. The leader's clock agrees, so
//! the window is 11:50 to 12:01. The request runs, its answer is stored, and the log time becomes
//! 12:00. The answer is lost in the network, and the client retries with the same id at 12:03. It
//! gets the stored answer, and not "already exists".
//!
//! Another request at 12:11 moves the log time on, and evicts that answer. A further retry is then
//! refused with [`Reject::RequestTooOld`]: the region cannot tell whether the request ran, and
//! running it again could bring back a secret that was deleted in the meantime.
//!
//! At 12:20 the leader's clock jumps to 15:20, so its commands have the window 15:10 to 15:21. A
//! request dated 12:20 is outside it. No request of that time was evicted, so this one never ran,
//! and is refused with [`Reject::RequestLate`]. The log time stays at 12:11, and a leader with a
//! correct clock accepts the retry.
//!
//! If a client's clock shows 15:20 too, its request runs, and the log time becomes 15:20. Both
//! clocks are corrected at 12:30. A request dated 12:30 is far before the window, but its proposer
//! agrees with it, and no request from 12:30 was evicted. So it runs, and the log time moves back
//! to 12:30. Without that rule, the region would refuse such writes until 15:10.

use pi_types::credential::AccessKeyId;
use pi_types::limits::{REQUEST_AGE_MS_MAX, REQUEST_AHEAD_MS_MAX, REQUESTS_PER_TENANT_MAX};
use pi_types::{RequestId, TenantId};

use super::{Stop, Txn, require};
use crate::forgotten::Forgotten;
use crate::keys::request::{self, Request, RequestTarget};
use crate::keys::{REQUESTS, Range, TENANTS};
use crate::overlay::Pair;
use crate::{CLOCKS_MAY_GO_BACK, Command, Fatal, Reject, Response};

/// The most requests that one eviction removes. An entry runs one, or three for a full table.
const EVICTED_PER_ENTRY: usize = 8;

/// How long the oldest request must have been expired before eviction starts. The delay lets a busy
/// region evict [`EVICTED_PER_ENTRY`] requests per scan instead of one.
const EVICTION_SLACK_MS: i64 = 1_000;

/// The value of `header.requests_from`, the lower bound of the stored ids, when none is stored. It
/// sorts after every real id, because a UUIDv7 is never all ones.
const NOTHING_REMEMBERED: [u8; 16] = [u8::MAX; 16];

const _: () = assert!(EVICTED_PER_ENTRY > 1, "eviction must remove requests faster than they are added");

/// A request that was not refused.
pub(super) enum Admitted {
    New(Allowance),
    /// It ran before, with this answer.
    Retry(Box<Response>),
}

/// Which limit the stored answer to a new request counts against.
#[derive(Clone, Copy)]
pub(super) enum Allowance {
    /// The tenant's ordinary limit. Commands whose answers are never stored get this too.
    Table,
    /// The few requests that this credential may add to a full table (`full_table.rs`).
    Reserve(AccessKeyId),
    /// No limit. The request only removes something, and its answer is stored only if it did.
    IfChanged,
}

impl Txn<'_> {
    /// Decides whether an authorized command runs, gets its stored answer, or is refused.
    /// `Txn::apply` calls it before the command's handler. It also sets `now_ms`, the timestamp of
    /// the handler's changes.
    pub(super) fn admit(&mut self, command: &Command) -> Result<Admitted, Stop> {
        let target = request::target(command);
        // The *target* is the method and the object that the request id is used for. A command that
        // is safe to repeat has none, and skips the time check from the format `CLOCKS_MAY_GO_BACK`
        // on. So does the command that raises the format that far. It repairs a log time that is in
        // the future (`start_tracking_forgotten`), and the check against that wrong time would
        // refuse it.
        if target.is_none() && (self.clocks_may_go_back() || command.kind.lets_clocks_go_back()) {
            self.now_ms = command.time_ms;
            return Ok(Admitted::New(Allowance::Table));
        }

        self.now_ms = match self.next_log_time(command) {
            Ok(time_ms) => time_ms,
            Err(reject) => {
                return self.answer_outside_window(command, reject).map(Box::new).map(Admitted::Retry);
            }
        };
        self.header.log_time_ms = self.now_ms;
        self.evict_old(EVICTION_SLACK_MS)?;

        // A retry gets its first answer. If that may be gone, the request must not run again.
        let Some(target) = target else { return Ok(Admitted::New(Allowance::Table)) };
        if let Some(first) = self.overlay.get(REQUESTS, command.request_key())? {
            return Ok(Admitted::Retry(Box::new(replay(first, target).ok_or(Reject::RequestReused)?)));
        }
        let age_ms = age_ms(self.now_ms, command.request_id.as_bytes());
        require(!self.may_be_forgotten(command), Reject::RequestTooOld { age_ms })?;

        // Before a full table refuses the request, evict what is no longer needed.
        let tenant = command.tenant.as_ref();
        if self.tenant(tenant)?.requests >= REQUESTS_PER_TENANT_MAX {
            self.evict_old(0)?;
            let more_in_future = self.clocks_may_go_back() && self.evict_future()?;
            // Eviction takes the oldest requests of all tenants, a few per entry, so this tenant
            // may be full only because its turn has not come. Its request therefore runs while more
            // may await eviction: future ones, or old ones if `requests_from`, the lower bound of
            // the stored ids, has expired.
            let has_backlog = more_in_future || self.is_too_old(&self.header.requests_from);
            let has_room = self.tenant(tenant)?.requests < REQUESTS_PER_TENANT_MAX;
            if !has_room && !has_backlog {
                return self.allowance_beyond_limit(command).map(Admitted::New);
            }
        }
        Ok(Admitted::New(Allowance::Table))
    }

    /// Stores the answer to a new request, if its kind is remembered.
    pub(super) fn remember(
        &mut self,
        command: &Command,
        response: &Response,
        allowance: Allowance,
    ) -> Result<(), Fatal> {
        let Some(target) = request::target(command) else { return Ok(()) };
        match allowance {
            Allowance::Reserve(id) => self.use_reserve(id)?,
            // An entry that changes something sets the header's revision to its own.
            Allowance::IfChanged if self.header.revision != self.entry_revision => return Ok(()),
            Allowance::Table | Allowance::IfChanged => {}
        }

        self.overlay.insert(REQUESTS, command.request_key(), &Request::new(target, response))?;
        self.tenant(command.tenant.as_ref())?.requests += 1;
        self.header.requests_from = self.header.requests_from.min(*command.request_id.as_bytes());
        Ok(())
    }

    /// The log's time after this command. The request must be inside the window at that time, so
    /// a proposer whose clock is far ahead does not affect later proposers.
    fn next_log_time(&self, command: &Command) -> Result<i64, Reject> {
        let id = command.request_id.as_bytes();
        let latest_ms = self.header.log_time_ms.max(command.time_ms);
        let Err(reject) = check_window(latest_ms, id) else { return Ok(latest_ms) };
        // The request is outside the window. If the proposer's clock is far behind the log time,
        // fast clocks may have been corrected, so check the request against the proposer's time.
        let was_set_back = latest_ms.saturating_sub(command.time_ms) > REQUEST_AHEAD_MS_MAX;
        if !(was_set_back && self.clocks_may_go_back()) {
            return Err(reject);
        }
        check_window(command.time_ms, id)?;
        if self.may_be_forgotten(command) {
            return Err(Reject::RequestTooOld { age_ms: age_ms(command.time_ms, id) });
        }
        Ok(command.time_ms)
    }

    /// Returns the first answer if it is remembered. Otherwise the refusal shows whether the
    /// request may have run.
    fn answer_outside_window(&mut self, command: &Command, reject: Reject) -> Result<Response, Stop> {
        if !self.clocks_may_go_back() {
            return Err(reject.into());
        }
        let first = self.overlay.get(REQUESTS, command.request_key())?;
        let answer = first.and_then(|first| replay(first, request::target(command)?));
        let may_have_run = self.may_be_forgotten(command);
        answer.ok_or(Stop::Refused(match reject {
            Reject::RequestTooOld { age_ms } if !may_have_run => Reject::RequestLate { age_ms },
            // It may have run while the clocks were ahead. `RequestTooOld` is the refusal that
            // reports an unknown outcome.
            Reject::RequestFromFuture { .. } if may_have_run => Reject::RequestTooOld { age_ms: 0 },
            reject => reject,
        }))
    }

    /// Initializes `header.forgotten`, the time spans whose requests may have been evicted.
    /// Stored data: log formats below 6 did not record them, so every time before the window is
    /// included.
    ///
    /// If fast clocks had advanced the log time, it is reset. Suppose it is 15:20, and the
    /// proposer's clock shows 12:30. The log time becomes 12:30. Every id up to 12:31, the end of
    /// the new window, counts as forgotten, because the wrong time may have evicted it. Later ids,
    /// from the fast clocks, may have been evicted too, but do not count as forgotten: that would
    /// refuse every new request until 15:10. So an evicted request dated 15:00 is refused as too
    /// far ahead until 14:59, and a retry in the 11 minutes after that runs a second time.
    pub(super) fn start_tracking_forgotten(&mut self) {
        let header = &mut self.header;
        let is_ahead = header.log_time_ms.saturating_sub(self.now_ms) > REQUEST_AHEAD_MS_MAX;
        let forgotten_ms = if is_ahead {
            header.log_time_ms = self.now_ms;
            self.now_ms.saturating_add(REQUEST_AHEAD_MS_MAX)
        } else {
            header.log_time_ms.saturating_sub(REQUEST_AGE_MS_MAX)
        };
        header.forgotten = Forgotten::up_to(forgotten_ms);
    }

    /// Evicts the oldest requests, once the first has been too old for `slack_ms`.
    fn evict_old(&mut self, slack_ms: i64) -> Result<(), Fatal> {
        if age_ms(self.header.log_time_ms, &self.header.requests_from) <= REQUEST_AGE_MS_MAX + slack_ms {
            return Ok(());
        }
        // Read one more than may be evicted, to learn the id at which the next eviction starts.
        let oldest = self.overlay.scan(&requests_from(&self.header.requests_from), EVICTED_PER_ENTRY + 1)?;
        let mut first_kept = NOTHING_REMEMBERED;
        for (position, pair) in oldest.into_iter().enumerate() {
            let (id, tenant, _) = REQUESTS.decode_key(&pair.0)?;
            if position == EVICTED_PER_ENTRY || !self.is_too_old(id.as_bytes()) {
                first_kept = *id.as_bytes();
                break;
            }
            self.evict(id, tenant.as_ref(), pair)?;
        }
        assert!(
            first_kept >= self.header.requests_from,
            "no stored request is older than the eviction cursor"
        );
        self.header.requests_from = first_kept;
        Ok(())
    }

    /// Evicts requests that fast clocks left beyond the window. Returns whether there may be more.
    fn evict_future(&mut self) -> Result<bool, Fatal> {
        let from_ms = self.header.log_time_ms.saturating_add(REQUEST_AHEAD_MS_MAX + 1).max(0);
        // A request id starts with its time in 6 big-endian bytes: the last 6 of the 8 of an `i64`.
        let found = self.overlay.scan(&requests_from(&from_ms.to_be_bytes()[2..]), EVICTED_PER_ENTRY)?;
        let count = found.len();
        for pair in found {
            let (id, tenant, _) = REQUESTS.decode_key(&pair.0)?;
            self.evict(id, tenant.as_ref(), pair)?;
        }
        Ok(count == EVICTED_PER_ENTRY)
    }

    fn evict(&mut self, id: RequestId, tenant: Option<&TenantId>, (key, value): Pair) -> Result<(), Fatal> {
        let record = self.tenant(tenant)?;
        let miscounted =
            || TENANTS.corrupt(tenant, "wrong count of cached responses for a tenant: the count is too low");
        record.requests = record.requests.checked_sub(1).ok_or_else(miscounted)?;
        if self.clocks_may_go_back() {
            self.header.forgotten.add(id.time_ms());
        }
        self.overlay.write_known(key, Some(value), None)
    }

    fn clocks_may_go_back(&self) -> bool {
        self.header.log_format >= CLOCKS_MAY_GO_BACK
    }

    fn may_be_forgotten(&self, command: &Command) -> bool {
        self.header.forgotten.contains(command.request_id.time_ms())
    }

    fn is_too_old(&self, id: &[u8; 16]) -> bool {
        age_ms(self.header.log_time_ms, id) > REQUEST_AGE_MS_MAX
    }
}

/// The first answer, unless the request id was used for another target.
fn replay(first: Request<'_>, target: RequestTarget<'_>) -> Option<Response> {
    (first.target() == target).then(|| first.replay())
}

/// The remembered requests whose ids are not below these leading bytes.
fn requests_from(id_prefix: &[u8]) -> Range {
    let mut range = REQUESTS.all();
    range.from.extend_from_slice(id_prefix);
    range
}

fn check_window(now_ms: i64, id: &[u8; 16]) -> Result<(), Reject> {
    match age_ms(now_ms, id) {
        age_ms if age_ms > REQUEST_AGE_MS_MAX => Err(Reject::RequestTooOld { age_ms }),
        age_ms if age_ms < -REQUEST_AHEAD_MS_MAX => {
            Err(Reject::RequestFromFuture { ahead_ms: age_ms.saturating_neg() })
        }
        _ => Ok(()),
    }
}

/// How far a request id lies behind `time_ms`, in milliseconds; negative when ahead.
fn age_ms(time_ms: i64, id: &[u8; 16]) -> i64 {
    // The first 6 bytes of a UUIDv7 are its time in milliseconds since the Unix epoch.
    let [a, b, c, d, e, f, ..] = *id;
    time_ms.saturating_sub(i64::from_be_bytes([0, 0, a, b, c, d, e, f]))
}
