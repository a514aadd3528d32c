//! Checks and lists this region's signed revocations, and applies those that gateways carry here
//! from other regions (`docs/adr/0027`).
//!
//! **Invariants:**
//! - A carried revocation does only what its author could do here with a request. It becomes the
//!   same command, with the author as the caller.
//! - A refused one does not reach the log, because gateways offer it repeatedly.

mod deliveries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use pi_auth::credential::has_signed;
use pi_auth::{AccessKeyId, CredentialRecord};
use pi_proto::admin::v1::RevocationObstacle as Obstacle;
use pi_proto::raft::v1::RevocationsPart;
use pi_proto::reason;
use pi_raft::ProposeError;
use pi_state::{Caller, Command, CommandKind, Outcome, Reject, SIGNED_REVOCATIONS, Signed, query};
use pi_types::limits::REQUEST_AHEAD_MS_MAX;
use pi_types::revocation::Revocation;
use tokio::task::yield_now;
use xxhash_rust::xxh3::xxh3_64;

pub(super) use self::deliveries::Deliveries;
use self::deliveries::Refusal;
use super::{Call, Core};
use crate::{Failure, Result};

/// The timeout of one read or proposal.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Other tasks run after this many revocations were read for a list.
const LISTED_TOGETHER: usize = 1_000;
/// This many carried revocations share a write of the log. Other tasks run after their checks.
const APPLIED_TOGETHER: usize = 128;

/// A revocation, and its position in the gateway's request.
type Offered = (u32, Revocation);

/// What the leader does with a carried revocation.
enum Verdict {
    /// The region lacks the credential, or has had this revocation or a later one.
    Ignore,
    Refuse(Obstacle),
    Propose(Box<Command>),
}

impl Core {
    /// The revocation that the caller has sent with its request to disable `id`, if the region can
    /// keep it. Otherwise the request runs without it, because nothing here may keep a key enabled.
    pub(crate) fn own_revocation(&self, call: &Call, id: AccessKeyId, signed: &[u8]) -> Option<Revocation> {
        let (revocation, caller) = (Revocation::from_bytes(signed)?, call.identified.credential.as_ref()?);
        // A time in the future would block the credential's later revocations.
        let is_valid = self.keeps_revocations()
            && revocation.access_key_id == id
            && revocation.time_ms <= self.clock.now_ms().saturating_add(REQUEST_AHEAD_MS_MAX)
            && self.is_signed_by(&revocation, caller);
        is_valid.then_some(revocation)
    }

    /// The revocations that are in force. A part whose digest is `known` has only that digest.
    pub(crate) async fn list_revocations(&self, known: &[u64]) -> Result<Vec<RevocationsPart>> {
        let view = self.read(Instant::now() + TIMEOUT).await?;

        // A signature's first byte is random, so the 256 parts have about the same size.
        let mut parts = BTreeMap::<u8, Vec<Bytes>>::new();
        let (mut after, mut more) = (None, true);
        while more {
            let page;
            (page, more) = query::revocations(&*view, after, LISTED_TOGETHER)?;
            after = page.last().map(|it| it.access_key_id);
            for revocation in page {
                parts.entry(revocation.signature[0]).or_default().push(revocation.to_bytes().into());
            }
            yield_now().await;
        }

        let to_wire = |revocations: Vec<Bytes>| {
            let digest = xxh3_64(&revocations.concat());
            let revocations = if known.contains(&digest) { Vec::new() } else { revocations };
            RevocationsPart { digest, revocations }
        };
        Ok(parts.into_values().map(to_wire).collect())
    }

    /// Applies what a gateway has `offered`, and returns the positions of the outstanding ones.
    pub(crate) async fn receive_revocations(
        self: &Arc<Self>,
        gateway_id: u64,
        offered: Vec<Bytes>,
    ) -> Result<Vec<u32>> {
        let turn = self.deliveries.wait_for_turn().await;
        let core = Arc::clone(self);

        // A task of its own, so that the changes are audited even if the gateway disconnects.
        let receiving = tokio::spawn(async move {
            let _turn = turn;
            core.stop_if_fatal(core.apply_all(gateway_id, oldest_first(&offered)).await)
        });
        receiving.await.unwrap_or(Err(Failure::UnexpectedOutcome))
    }

    async fn apply_all(&self, gateway_id: u64, offered: Vec<Offered>) -> Result<Vec<u32>> {
        self.read(Instant::now() + TIMEOUT).await?;

        let (mut positions, mut refusals) = (Vec::new(), BTreeMap::new());
        let mut failure = None;
        for batch in batches(&offered) {
            // After a failed proposal, the rest is only checked, so that the alarm names it too.
            let may_propose = failure.is_none();
            let results = join_all(batch.iter().map(|(_, it)| self.apply_carried(it, may_propose))).await;

            for ((position, revocation), result) in batch.iter().zip(results) {
                let obstacle = self.stop_if_fatal(result).unwrap_or_else(|error| {
                    failure = Some(error);
                    Some(Obstacle::Unspecified)
                });
                if let Some(obstacle) = obstacle
                    && self.working_credential(&revocation.access_key_id).is_some()
                {
                    positions.push(*position);
                    refusals
                        .insert(revocation.access_key_id, Refusal { author: revocation.author, obstacle });
                }
            }
            yield_now().await;
        }

        self.deliveries.record(gateway_id, refusals);
        failure.map_or(Ok(positions), Err)
    }

    /// Returns the obstacle, if the revocation should apply here and does not.
    async fn apply_carried(&self, revocation: &Revocation, may_propose: bool) -> Result<Option<Obstacle>> {
        let command = match self.judge(revocation)? {
            Verdict::Ignore => return Ok(None),
            Verdict::Refuse(obstacle) => return Ok(Some(obstacle)),
            Verdict::Propose(_) if !may_propose => return Ok(Some(Obstacle::Unspecified)),
            Verdict::Propose(command) => *command,
        };

        let outcome = self.replica.propose(command, Instant::now() + TIMEOUT).await.map(|it| it.outcome);
        let record = |outcome| {
            let target = self.replica.credentials().get(&revocation.access_key_id);
            self.audit.record_carried_revocation(revocation, target.as_deref(), outcome);
        };
        match &outcome {
            Ok(Outcome::CredentialSet { changed: true, .. }) => record("OK"),
            Err(ProposeError::Unknown(_)) => record(reason::OUTCOME_UNKNOWN),
            _ => {}
        }
        Ok(obstacle_in(&outcome.map_err(Failure::Propose)?))
    }

    fn judge(&self, revocation: &Revocation) -> Result<Verdict> {
        let (credentials, state) = (self.replica.credentials(), self.replica.read_stale());
        let id = &revocation.access_key_id;
        if credentials.get(id).is_none() || query::last_revoked_ms(&*state, id)? >= Some(revocation.time_ms) {
            return Ok(Verdict::Ignore);
        }

        let author = credentials.get(&revocation.author).filter(|it| self.is_signed_by(revocation, it));
        let Some(author) = author else { return Ok(Verdict::Refuse(Obstacle::AuthorUnknown)) };
        if !self.keeps_revocations() {
            return Ok(Verdict::Refuse(Obstacle::UpgradeNotFinal));
        }

        let command = self.command_of(revocation, &author);
        let obstacle = obstacle_in(&pi_state::dry_run(&*state, &command)?);
        Ok(obstacle.map_or_else(|| Verdict::Propose(Box::new(command)), Verdict::Refuse))
    }

    fn command_of(&self, revocation: &Revocation, author: &CredentialRecord) -> Command {
        Command {
            time_ms: self.clock.now_ms(),
            tenant: author.grant.tenant().cloned(),
            principal: author.principal.clone(),
            caller: Caller::Credential(author.access_key_id),
            request_id: self.clock.new_request_id(),
            kind: CommandKind::SetCredentialDisabled {
                access_key_id: revocation.access_key_id,
                disabled: true,
                keep_an_operator: !revocation.force,
                signed: Some(Box::new(Signed { revocation: revocation.clone(), is_carried: true })),
            },
        }
    }

    fn is_signed_by(&self, revocation: &Revocation, author: &CredentialRecord) -> bool {
        revocation.author == author.access_key_id
            && has_signed(&author.public_key, revocation, &self.identity.cluster)
    }

    /// Stored data: below log format 11, a region keeps no revocations.
    fn keeps_revocations(&self) -> bool {
        self.replica.log_format() >= SIGNED_REVOCATIONS
    }

    /// The credential, unless it is disabled or has expired.
    fn working_credential(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        let record = self.replica.credentials().get(id)?;
        (!record.disabled && !record.grant.is_expired(self.clock.now_ms())).then_some(record)
    }
}

/// Decodes the revocations, and drops malformed ones. They must apply in the order in which they
/// were made, because a later one may disable the author of an earlier one. Of those that one
/// command has signed, the author's own is the last.
fn oldest_first(offered: &[Bytes]) -> Vec<Offered> {
    let decoded =
        (0..).zip(offered).filter_map(|(position, it)| Some((position, Revocation::from_bytes(it)?)));
    let mut all = Vec::from_iter(decoded);
    all.sort_by_key(|(_, it)| (it.time_ms, it.author == it.access_key_id));
    all
}

/// Divides the revocations into groups whose inner order does not matter. The revocation of an
/// author is alone in its group.
fn batches(offered: &[Offered]) -> Vec<&[Offered]> {
    let authors = BTreeSet::from_iter(offered.iter().map(|(_, it)| it.author));
    let is_independent = |(_, it): &Offered| !authors.contains(&it.access_key_id);

    let runs = offered.chunk_by(|one, next| is_independent(one) && is_independent(next));
    runs.flat_map(|run| run.chunks(APPLIED_TOGETHER)).collect()
}

fn obstacle_in(outcome: &Outcome) -> Option<Obstacle> {
    match outcome {
        Outcome::Rejected(Reject::LastOperator { .. }) => Some(Obstacle::LastOperator),
        Outcome::Rejected(_) => Some(Obstacle::AuthorNotPermitted),
        _ => None,
    }
}
