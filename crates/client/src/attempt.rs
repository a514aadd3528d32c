//! Makes one attempt, classifies its failure, and sums up the attempts of one call or watch.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt::Audience;
use pi_net::{Mismatch, Refused};
use pi_proto::problem::Kind;
use pi_proto::reason;
use pi_proto::status::{Details, decode, reason_of};
use pi_runtime::causes;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::clock::kind;
use crate::connection::{Connection, GatewayAddress};
use crate::gateways::ConnectFailure;
pub(crate) use crate::operation::Operation;
use crate::{Client, Credential, Unavailable};

/// How often one attempt sends its request again without a pause: over a new connection after an
/// idle one was closed, or with a token whose time is corrected for this machine's wrong clock.
const RESENDS_MAX: u32 = 3;
/// How long a caller with a fallback region waits for a connection to the next gateway.
const NEXT_GATEWAY_TIMEOUT: Duration = Duration::from_millis(500);
/// The least time that the last retry of a refused change gets. It covers a late timer.
const LAST_RETRY_MIN: Duration = Duration::from_millis(100);
/// The most such time. A refusal can take seconds, because the gateway first looks for a leader.
const LAST_RETRY_MAX: Duration = Duration::from_millis(300);
/// Replaces [`LAST_RETRY_MAX`] in a region that is down, where a retry rarely succeeds.
const LAST_RETRY_MAX_IF_DOWN: Duration = Duration::from_secs(1);
/// A gateway stops waiting for a node up to this much before the call's deadline.
const GATEWAY_DEADLINE_LEAD: Duration = Duration::from_millis(100);

/// An attempt that was neither answered nor refused, and may be retried.
#[derive(Default)]
pub(crate) struct Undecided {
    pub cause: String,
    /// Replaces `cause`, which may claim that nothing changed, if the call's outcome is unknown.
    pub neutral_cause: Option<&'static str>,
    /// False only if the request certainly did not reach the region's Raft log.
    pub may_have_happened: bool,
    pub retry_after: Duration,
    pub reason: Option<String>,
    pub no_connection: bool,
    /// The gateway reaches no node of the region.
    pub is_region_down: bool,
    /// A node has probed the members of a new region, and has not reached all of them.
    pub lacks_members: bool,
    /// The call's deadline ended the attempt, so an earlier failure may explain more.
    pub is_cut_short: bool,
    /// The gateway that the request was sent to.
    pub target: Option<GatewayAddress>,
    /// How long that gateway took to answer, without the time to connect.
    pub took: Duration,
    /// Set if the client and the server disagree on TLS.
    pub mismatch: Option<Mismatch>,
}

impl Undecided {
    pub(crate) fn because(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), ..Self::default() }
    }
}

/// An attempt without a successful answer.
pub(crate) enum Failed {
    /// A retry would get the same answer.
    Refused(Box<Details>),
    Undecided(Undecided),
}

/// The attempts so far.
pub(crate) struct Attempts {
    pub operation: Operation,
    pub region: String,
    pub started: Instant,
    pub count: u32,
    /// Indexes of the endpoints whose handshake cannot succeed, as with a wrong CA.
    pub tls_refused: BTreeSet<usize>,
    /// The failure that errors report.
    pub reported: Undecided,
    /// Whether the call is a change, and one of its attempts may have made it.
    pub may_have_happened: bool,
    /// The gateways that have failed since the last back-off. Another one is tried without a delay.
    tried: Vec<GatewayAddress>,
    /// How long those gateways took to answer, in total.
    round_took: Duration,
    /// Whether the last gateway that answered reaches no node of the region.
    is_reported_down: bool,
}

impl Attempts {
    pub(crate) fn new(operation: Operation, region: String) -> Self {
        Self {
            operation,
            region,
            started: Instant::now(),
            count: 0,
            tls_refused: BTreeSet::new(),
            reported: Undecided::because("timed out before the request could be sent"),
            may_have_happened: false,
            tried: Vec::new(),
            round_took: Duration::ZERO,
            is_reported_down: false,
        }
    }

    /// Starts the count and the time again, for a watch that has worked.
    pub(crate) fn restart(&mut self) {
        *self = Self::new(self.operation, std::mem::take(&mut self.region));
    }

    /// Records a failure. It becomes the reported one, unless an earlier answer explains more.
    pub(crate) fn record(&mut self, failure: Undecided) {
        self.may_have_happened |= self.operation.mutates() && failure.may_have_happened;
        self.tried.extend(failure.target);
        self.round_took += failure.took;
        if failure.reason.is_some() {
            self.is_reported_down = failure.is_region_down;
        }

        let earlier = &self.reported;
        let other_reaches_nodes =
            earlier.reason.as_deref() == Some(reason::NO_LEADER) && earlier.target != failure.target;
        let has_cause = earlier.reason.is_some() || (earlier.no_connection && failure.no_connection);
        let explains_less =
            (failure.is_cut_short && has_cause) || (failure.is_region_down && other_reaches_nodes);
        if !explains_less {
            self.reported = failure;
        }
    }

    /// Waits for `delay`, or until a gateway that has not failed yet is connected. Returns `false`
    /// as soon as it is clear that no further attempt can begin in time.
    ///
    /// If a gateway reports the region as down and `waits_for_regions` is false, the call only
    /// tries the other gateways, because that one gateway may be cut off from the region.
    pub(crate) async fn pause(&mut self, client: &Client, delay: Duration, deadline: Instant) -> bool {
        let gives_up = self.is_reported_down && !client.waits_for_regions;
        let retry_at = Instant::now() + if gives_up { NEXT_GATEWAY_TIMEOUT } else { delay };
        // The gateway that reports a region as down may be the only one that is cut off from it.
        let time_for_move = self.time_for_retry().min(2 * self.round_took);
        let moves_until = if self.is_reported_down { deadline } else { deadline - time_for_move };
        if !self.tried.is_empty() && Instant::now() < moves_until {
            let moving = client.inner.gateways.move_on(&self.tried);
            if timeout_at(retry_at.min(moves_until), moving).await == Ok(true) {
                return true;
            }
        }
        if gives_up || retry_at + self.time_for_retry() >= deadline {
            return false;
        }

        sleep_until(retry_at).await;
        self.tried.clear();
        self.round_took = Duration::ZERO;
        true
    }

    /// The time that must be left for asking the gateways again. After a refusal of a change, a
    /// retry that the deadline cuts off would only turn "nothing changed" into an unknown outcome.
    fn time_for_retry(&self) -> Duration {
        let was_refused = self.is_reported_down || self.reported.reason.is_some();
        if !self.operation.mutates() || !was_refused || self.may_have_happened {
            return Duration::ZERO;
        }
        let max = if self.is_reported_down { LAST_RETRY_MAX_IF_DOWN } else { LAST_RETRY_MAX };
        (2 * self.round_took).clamp(LAST_RETRY_MIN, max)
    }

    /// Whether no retry can help, because the handshake is refused with every endpoint.
    pub(crate) fn is_permanent(&self, client: &Client) -> bool {
        self.tls_refused.len() == client.inner.endpoints.len()
    }

    pub(crate) fn unavailable(&self, client: &Client) -> Unavailable {
        let reported = &self.reported;
        Unavailable {
            operation: self.operation,
            region: self.region.clone(),
            cause: reported.cause.clone(),
            reason: reported.reason.clone(),
            mismatch: reported.mismatch,
            is_region_down: reported.is_region_down,
            lacks_token: false,
            unreached: reported.no_connection.then(|| client.inner.endpoints.join(",")),
            proxy: client.inner.gateways.connector.proxy().map(ToString::to_string),
            dns_problem: client.inner.gateways.dns_problem(),
            permanent: self.is_permanent(client),
            attempts: self.count,
            elapsed: self.started.elapsed(),
        }
    }

    fn cut_short(&self) -> Undecided {
        let cause = format!("no response within {:.1} s", self.started.elapsed().as_secs_f64());
        Undecided { is_cut_short: true, ..Undecided::because(cause) }
    }
}

#[expect(clippy::result_large_err, reason = "moving 144 bytes costs nothing beside a network call")]
impl Client {
    /// Sends a request to one gateway. `send` must add the token each time that it is called.
    pub(crate) async fn attempt<T, Fut>(
        &self,
        attempts: &mut Attempts,
        audience: Option<&Audience>,
        deadline: Instant,
        send: impl Fn(Channel) -> Fut,
    ) -> Result<(T, Arc<Connection>), Failed>
    where
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        attempts.count += 1;
        let mut resends = 0;
        loop {
            let connection = self.connect(attempts, deadline).await.map_err(Failed::Undecided)?;
            let target = Some(connection.target);
            let lost = |failure| Failed::Undecided(Undecided { may_have_happened: true, target, ..failure });

            let sent = Instant::now();
            let status = tokio::select! {
                biased;
                answer = send(connection.channel.clone()) => match answer {
                    Ok(answer) => return Ok((answer.into_inner(), connection)),
                    // tonic's own timer for the deadline can fire first, and reports `Cancelled`.
                    Err(status) if status.code() == Code::Cancelled && Instant::now() >= deadline => {
                        return Err(lost(attempts.cut_short()));
                    }
                    Err(status) => status,
                },
                () = sleep_until(deadline) => return Err(lost(attempts.cut_short())),
                () = self.inner.gateways.until_replaced(&connection) => {
                    return Err(lost(self.abandoned(&connection)));
                }
            };

            let mismatch = connection.mismatch();
            let was_closed = mismatch.is_none() && was_not_sent(&status);
            if resends < RESENDS_MAX && (was_closed || self.corrects_token(audience, &status)) {
                resends += 1;
                continue;
            }

            let failure = self.classify(&status, mismatch).map_err(Failed::Refused)?;
            if mismatch.is_some() {
                attempts.tls_refused.insert(connection.target.server);
            }
            // Even a gateway's timeout shows that an earlier report of a down region is outdated.
            let is_cut_short = is_gateways_timeout(&status, deadline) && !attempts.is_reported_down;
            let took = sent.elapsed();
            return Err(Failed::Undecided(Undecided { is_cut_short, target, took, ..failure }));
        }
    }

    /// The failure of a request whose gateway has stopped answering.
    pub(crate) fn abandoned(&self, connection: &Connection) -> Undecided {
        let server = &self.inner.endpoints[connection.target.server];
        Undecided::because(format!("the gateway {server} stopped responding"))
    }

    async fn connect(
        &self,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<Arc<Connection>, Undecided> {
        let mut unreached = match timeout_at(deadline, self.inner.gateways.connect()).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(unreached)) => unreached,
            Err(_) => {
                let late = Undecided { no_connection: true, ..attempts.cut_short() };
                let cause = self.inner.gateways.dns_problem().unwrap_or(late.cause);
                return Err(Undecided { cause, ..late });
            }
        };

        // Keep one failure for each server, preferably a refused handshake, which explains most.
        unreached.sort_by_key(|failure| (failure.server, !Refused::is_cause(&*failure.error)));
        unreached.dedup_by_key(|failure| failure.server);
        let refused = unreached.iter().filter(|failure| Refused::is_cause(&*failure.error));
        attempts.tls_refused.extend(refused.map(|failure| failure.server));
        Err(Undecided { no_connection: true, ..Undecided::because(self.describe(&unreached)) })
    }

    /// The cause that all servers share, or else each server with its own.
    fn describe(&self, unreached: &[ConnectFailure]) -> String {
        let mut causes: BTreeSet<_> = unreached.iter().map(|failure| failure.error.to_string()).collect();
        if causes.len() <= 1 {
            return causes.pop_first().unwrap_or_default();
        }

        let each = unreached
            .iter()
            .map(|failure| format!("{} at {}", failure.error, self.inner.endpoints[failure.server]));
        each.collect::<Vec<_>>().join("; ")
    }

    /// Whether `status` refuses a token for its time, and the next token will have a corrected one.
    fn corrects_token(&self, audience: Option<&Audience>, status: &Status) -> bool {
        match (self.credential.as_deref(), audience) {
            (Some(Credential::Signer { signer, .. }), Some(audience)) => {
                self.inner.clocks.learn_from_token(signer, audience, &decode(status))
            }
            _ => false,
        }
    }

    /// Classifies a status. `Err` is a refusal, which must not be retried.
    pub(crate) fn classify(
        &self,
        status: &Status,
        mismatch: Option<Mismatch>,
    ) -> Result<Undecided, Box<Details>> {
        let details = decode(status);
        let expects_tls = mismatch == Some(Mismatch::ExpectsTls);
        let no_connection = mismatch.is_some() || was_not_sent(status);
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
                    return Err(Box::new(self.inner.origin.explain(details)));
                }
                return Err(Box::new(details));
            }
        };
        let cause = match (kind(&details), &details.problem) {
            // The full text of these two has advice that the client's own error would repeat.
            (Some(Kind::ChangeUnanswered(cause) | Kind::ChangeBrokenOff(cause)), _) => cause.clone(),
            (_, Some(problem)) => problem.cause(),
            (_, None) if expects_tls => format!("{} expects TLS", self.inner.endpoints.join(",")),
            (_, None) => with_root_cause(status),
        };
        // `kind` is `None` if the server has left out the typed problem for its size.
        let is_region_down = details.reason.as_deref() == Some(reason::REGION_UNAVAILABLE)
            && matches!(kind(&details), None | Some(Kind::RegionUnreachable(_)));
        Ok(Undecided {
            cause,
            neutral_cause: neutral_cause(&details),
            lacks_members: matches!(kind(&details), Some(Kind::MembersAbsent(_))),
            may_have_happened,
            retry_after: details.retry_after.unwrap_or_default(),
            reason: details.reason,
            no_connection,
            is_region_down,
            is_cut_short: false,
            target: None,
            took: Duration::ZERO,
            mismatch,
        })
    }
}

/// Whether the gateway has answered because the call's deadline is near. If it knows no leader, it
/// then reports NO_LEADER, even for a region whose nodes are empty.
fn is_gateways_timeout(status: &Status, deadline: Instant) -> bool {
    let is_timeout =
        status.code() == Code::DeadlineExceeded || reason_of(status).as_deref() == Some(reason::NO_LEADER);
    is_timeout && Instant::now() + GATEWAY_DEADLINE_LEAD >= deadline
}

/// Whether the connection had already been closed when the request was about to be sent.
fn was_not_sent(status: &Status) -> bool {
    causes::chain(status).any(|cause| cause.is::<tonic::ConnectError>())
}

/// A cause that does not claim that nothing changed, as the server's text may. That claim covers
/// one attempt only, so it is false if an earlier attempt may have made the change.
pub(crate) fn neutral_cause(details: &Details) -> Option<&'static str> {
    Some(match (details.reason.as_deref()?, kind(details)) {
        // For these, `Problem::cause` has more detail and makes no such claim.
        (reason::REGION_UNAVAILABLE, Some(_))
        | (_, Some(Kind::LeaderUnreachable(()) | Kind::RequestForgotten(_) | Kind::KeysUnusable(_))) => {
            return None;
        }
        (reason::REGION_UNAVAILABLE, _) => "the region is unavailable",
        (reason::NO_LEADER, _) => "the region has no reachable leader",
        (reason::OVERLOADED, _) => "the region or the gateway is overloaded",
        (reason::RATE_LIMITED, _) => "the rate limit was exceeded",
        (reason::SEAL_UNAVAILABLE, _) => "the region cannot use its encryption seeds",
        (reason::STORAGE_FULL, _) => "the region's disks are full",
        (reason::UPGRADE_NOT_FINAL, _) => "the region's upgrade is not finalized",
        (reason::REQUEST_TOO_OLD, _) => {
            "the timestamp in the request id is too old according to the region's clock"
        }
        (reason::REQUEST_FROM_FUTURE, _) => {
            "the timestamp in the request id is too far ahead of the region's clock"
        }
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
