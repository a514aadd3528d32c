//! Classifies a failed attempt, and sums up the attempts of one call or watch.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::{Duration, Instant};

use pi_net::{Mismatch, Refused};
use pi_proto::problem::Kind;
use pi_proto::reason;
use pi_proto::status::{Details, decode};
use pi_runtime::causes;
use tonic::{Code, Status};

use crate::{Client, Unavailable};

/// The kind of a call, with its title for error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    /// A get or a list, for which a stale read is an alternative.
    Lookup(&'static str),
    Read(&'static str),
    Mutation(&'static str),
}

impl Operation {
    pub fn title(self) -> &'static str {
        let (Self::Lookup(title) | Self::Read(title) | Self::Mutation(title)) = self;
        title
    }
}

/// An attempt that was neither answered nor refused, and may be retried.
#[derive(Default)]
pub(crate) struct Undecided {
    pub cause: String,
    /// Replaces `cause` in an unknown outcome; see [`neutral_cause`].
    pub neutral_cause: Option<&'static str>,
    /// False only if the attempt certainly did not reach the log.
    pub may_have_happened: bool,
    pub retry_after: Duration,
    pub reason: Option<String>,
    pub no_connection: bool,
    /// The two sides disagree on TLS, so a retry at the same endpoint fails too.
    pub tls_refused: bool,
    pub mismatch: Option<Mismatch>,
}

impl Undecided {
    pub fn because(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), ..Self::default() }
    }
}

/// The attempts so far.
#[derive(Debug)]
pub(crate) struct Attempts {
    pub operation: Operation,
    pub region: String,
    pub started: Instant,
    pub count: u32,
    /// Indexes of the endpoints that disagree on TLS.
    pub tls_refused: BTreeSet<usize>,
}

impl Attempts {
    pub fn new(operation: Operation, region: String) -> Self {
        Self { operation, region, started: Instant::now(), count: 0, tls_refused: BTreeSet::new() }
    }

    pub fn is_permanent(&self, client: &Client) -> bool {
        self.tls_refused.len() == client.inner.endpoints.len()
    }

    pub fn unavailable(&self, client: &Client, last: Undecided) -> Unavailable {
        Unavailable {
            operation: self.operation,
            region: self.region.clone(),
            cause: last.cause,
            reason: last.reason,
            mismatch: last.mismatch,
            unreached: last.no_connection.then(|| client.inner.endpoints.join(",")),
            permanent: self.is_permanent(client),
            attempts: self.count,
            elapsed: self.started.elapsed(),
        }
    }
}

impl Client {
    /// Classifies a status. `Err` is a refusal, which must not be retried.
    pub(crate) fn classify(&self, status: &Status) -> Result<Undecided, Box<Details>> {
        let details = decode(status);
        let mismatch = Mismatch::of(status, self.inner.plaintext);
        let expects_tls = mismatch == Some(Mismatch::ExpectsTls);
        let tls_refused = expects_tls || Refused::is_cause(status);
        let no_connection = tls_refused || causes::chain(status).any(|it| it.is::<tonic::ConnectError>());
        let may_have_happened = match (details.reason.as_deref(), details.code) {
            (Some(reason::OUTCOME_UNKNOWN), _) => true,
            (Some(reason::OVERLOADED | reason::RATE_LIMITED), _)
            | (Some(reason::REGION_UNAVAILABLE | reason::NO_LEADER), _)
            | (Some(_), Code::Unavailable) => false,
            (None, _) if no_connection => false,
            // tonic reports a broken connection with any of these codes.
            (_, Code::DeadlineExceeded | Code::Cancelled | Code::Unknown)
            | (None, Code::Unavailable | Code::Internal) => true,
            (None, _) if status.source().is_some() => true,
            _ => {
                if let (Some(credential), Code::Unauthenticated) = (&self.credential, details.code) {
                    credential.forget_tokens();
                }
                return Err(Box::new(details));
            }
        };
        let cause = match &details.problem {
            Some(problem) => problem.cause(),
            None if expects_tls => format!("{} expects TLS", self.inner.endpoints.join(",")),
            None => with_root_cause(status),
        };
        Ok(Undecided {
            cause,
            neutral_cause: neutral_cause(&details),
            may_have_happened,
            retry_after: details.retry_after.unwrap_or_default(),
            reason: details.reason,
            no_connection,
            tls_refused,
            mismatch,
        })
    }
}

/// Words the cause from the reason if the server's text may claim that nothing changed. That claim
/// covers one attempt, so it must not appear in an outcome that an earlier attempt left unknown.
pub(crate) fn neutral_cause(details: &Details) -> Option<&'static str> {
    let kind = details.problem.as_ref().and_then(|problem| problem.kind.as_ref());
    Some(match (details.reason.as_deref()?, kind) {
        // For these, `Problem::cause` has more detail and makes no such claim.
        (reason::REGION_UNAVAILABLE, Some(_))
        | (_, Some(Kind::LeaderUnreachable(()) | Kind::RequestForgotten(_) | Kind::KeysUnusable(_))) => {
            return None;
        }
        (reason::REGION_UNAVAILABLE, _) => "the region is unavailable",
        (reason::NO_LEADER, _) => "the region has no leader that answers",
        (reason::OVERLOADED, _) => "the region or the gateway is overloaded",
        (reason::RATE_LIMITED, _) => "the rate limit was exceeded",
        (reason::SEAL_UNAVAILABLE, _) => "the region cannot use its encryption keys",
        (reason::STORAGE_FULL, _) => "the region's disks are full",
        (reason::UPGRADE_NOT_FINAL, _) => "the region's upgrade is not finalized",
        (reason::REQUEST_TOO_OLD, _) => "the request id is too old by the region's clock",
        _ => return None,
    })
}

/// The message of a status and its innermost cause, such as "connection refused".
fn with_root_cause(status: &Status) -> String {
    match causes::chain(status).skip(1).last().map(ToString::to_string) {
        Some(cause) if cause != status.message() => format!("{}: {cause}", status.message()),
        _ => status.message().to_owned(),
    }
}
