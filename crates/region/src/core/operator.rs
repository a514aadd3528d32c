//! The first operator, from the node's configuration into the region's state.
//!
//! A region knows nobody when it is formed. `[operator]` names a credential; whichever node leads puts it into the state,
//! once. An access key that an operator deleted since stays deleted, whatever configurations say: the state machine keeps
//! it in mind.
//!
//! Until that is done, a node that belonged to no group when it started takes the configured operator's tokens, because
//! somebody must be able to form the region. It only helps for what needs no state: every view and every command is
//! decided by the state alone.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_auth::{AccessKeyId, CredentialRecord, Grant, PublicKey};
use pi_raft::ProposeError;
use pi_raft::store::Store;
use pi_runtime::shutdown::Shutdown;
use pi_state::{CommandKind, NewCredential, Outcome, Reject, query};
use tokio::sync::watch;

use super::Core;

/// The principal of the configured operator.
const PRINCIPAL: &str = "operator";
/// How often a node looks whether there is something to do.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How long it waits after a proposal that did not come through, or when it need not hurry.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long one proposal may take.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The configured operator, if any, and how far it is.
#[derive(Debug)]
pub struct Operator {
    record: Option<Arc<CredentialRecord>>,
    /// True until the state has decided about it, as far as this node knows.
    pending: watch::Sender<bool>,
    /// Whether this node belonged to no group when it started.
    pristine: bool,
}

impl Operator {
    /// What the configuration says. `pristine`: this node belongs to no group yet.
    pub fn new(configured: Option<(AccessKeyId, PublicKey)>, pristine: bool) -> Self {
        let record = configured.map(|(access_key_id, public_key)| {
            Arc::new(CredentialRecord {
                access_key_id,
                public_key,
                principal: PRINCIPAL.parse().expect("a principal's name"),
                grant: Grant::Operator,
                disabled: false,
                created_ms: 0,
            })
        });
        let pending = watch::Sender::new(record.is_some());
        Self { record, pending, pristine }
    }

    /// The configured record, on a node that started without a group, until the region has decided about it.
    pub fn until_stored(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        let record = self.record.as_ref().filter(|record| record.access_key_id == *id)?;
        (self.pristine && *self.pending.borrow()).then(|| Arc::clone(record))
    }
}

impl<S: Store> Core<S> {
    /// Waits until the region has stored or refused the configured operator, or until the deadline.
    pub async fn await_operator(&self, deadline: Instant) {
        let mut pending = self.identities.operator().pending.subscribe();
        _ = tokio::time::timeout_at(deadline.into(), pending.wait_for(|pending| !pending)).await;
    }
}

/// Puts the configured operator into the state, on whichever node leads; ends when the state has decided.
pub async fn run<S: Store>(core: Arc<Core<S>>, shutdown: Shutdown) -> anyhow::Result<()> {
    let operator = core.identities.operator();
    while let Some(record) = &operator.record
        && let Some(wait) = try_to_store(&core, record).await
    {
        if !shutdown.sleep(wait).await {
            return Ok(());
        }
    }
    operator.pending.send_replace(false);
    // A task that ends ends the process.
    shutdown.requested().await;
    Ok(())
}

/// Returns the pause before the next attempt, or `None` once the state has decided.
async fn try_to_store<S: Store>(core: &Core<S>, record: &CredentialRecord) -> Option<Duration> {
    let CredentialRecord { access_key_id, public_key, principal, grant, .. } = record.clone();
    if let Some(stored) = core.replica.credentials().get(&access_key_id) {
        if stored.public_key != public_key || stored.grant != grant {
            tracing::warn!(
                %access_key_id,
                "the region has another credential under the configured operator's access key, and keeps it"
            );
        }
        return None;
    }
    // Followers check too, so that a node that joined later stops accepting a deleted operator.
    let deleted = query::credential_was_deleted(&*core.replica.read_stale(), &access_key_id);
    let Ok(deleted) = core.stop_if_fatal(deleted) else { return Some(RETRY_AFTER) };
    if deleted {
        tracing::info!(%access_key_id, "the configured operator was deleted and stays so");
        return None;
    }
    if !core.leads() {
        return Some(CHECK_EVERY);
    }
    let put = CommandKind::PutCredential(NewCredential { access_key_id, public_key, principal, grant });
    match core.propose_as_node(None, put, Instant::now() + PROPOSE_TIMEOUT).await {
        // The credential is in memory before the answer is: the next look ends this.
        Ok(Outcome::CredentialSet { changed, .. }) => {
            if changed {
                tracing::info!(%access_key_id, "the configured operator is the region's now");
                core.audit.configured(&access_key_id);
            }
            Some(Duration::ZERO)
        }
        // Deleted a moment ago: the next look finds it.
        Ok(Outcome::Rejected(Reject::CredentialWasDeleted)) => Some(Duration::ZERO),
        Ok(outcome) => {
            tracing::warn!(%access_key_id, ?outcome, "the configured operator was refused");
            None
        }
        Err(ProposeError::NotLeader { .. }) => Some(CHECK_EVERY),
        Err(error) => {
            tracing::debug!(%error, "the configured operator could not be stored yet");
            Some(RETRY_AFTER)
        }
    }
}
