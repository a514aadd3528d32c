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

use crate::services::Node;

/// The principal of the configured operator.
const PRINCIPAL: &str = "operator";
/// How often a node looks whether there is something to do.
const LOOK_EVERY: Duration = Duration::from_millis(100);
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
    /// Held while a credential is disabled or deleted, so that two operators who do that to
    /// themselves concurrently cannot each count on the other one to remain.
    pub(crate) revoking: tokio::sync::Mutex<()>,
}

impl Operator {
    /// What the configuration says. `pristine`: this node belongs to no group yet.
    #[must_use]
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
        Self { record, pending, pristine, revoking: tokio::sync::Mutex::default() }
    }

    /// None is configured.
    #[must_use]
    pub fn none() -> Self {
        Self::new(None, false)
    }

    /// The configured record, on a node that started without a group, until the region has decided about it.
    #[must_use]
    pub fn until_stored(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        let record = self.record.as_ref().filter(|record| record.access_key_id == *id)?;
        (self.pristine && *self.pending.borrow()).then(|| Arc::clone(record))
    }

    /// Waits until the region has decided about it, or the deadline.
    pub async fn stored(&self, deadline: Instant) {
        let mut pending = self.pending.subscribe();
        // Either way the caller goes on: it can only be early.
        let _ = tokio::time::timeout_at(deadline.into(), pending.wait_for(|pending| !pending)).await;
    }

    fn done(&self) {
        self.pending.send_replace(false);
    }
}

/// Puts the configured operator into the state, on whichever node leads; ends when the state has decided.
pub async fn run<S: Store>(node: Arc<Node<S>>, shutdown: Shutdown) -> anyhow::Result<()> {
    if let Some(record) = node.operator.record.clone() {
        while !shutdown.is_requested() {
            let wait = look(&node, &record).await;
            let Some(wait) = wait else { break };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = shutdown.requested() => {}
            }
        }
    }
    // A task that ends ends the process.
    shutdown.requested().await;
    Ok(())
}

/// One look: how long until the next, or `None` when there is nothing left to do.
async fn look<S: Store>(node: &Node<S>, record: &CredentialRecord) -> Option<Duration> {
    if let Some(stored) = node.replica.credentials().get(&record.access_key_id) {
        warn_if_other(&stored, record);
        node.operator.done();
        return None;
    }
    // Also of a node that came to its group later: the configuration of a deleted operator lets nobody in.
    match node.found(query::credential_was_deleted(&*node.replica.read_stale(), &record.access_key_id)) {
        Ok(true) => {
            tracing::info!(access_key_id = %record.access_key_id, "the configured operator was deleted and stays so");
            node.operator.done();
            return None;
        }
        Ok(false) => {}
        Err(_) => return Some(RETRY_AFTER),
    }
    if node.replica.leader() != Some(node.identity.node_id) {
        return Some(LOOK_EVERY);
    }
    let put = CommandKind::PutCredential(NewCredential {
        access_key_id: record.access_key_id,
        public_key: record.public_key,
        principal: record.principal.clone(),
        grant: record.grant.clone(),
    });
    match node.propose_as_node(None, put, Instant::now() + PROPOSE_TIMEOUT).await.map(|r| r.outcome) {
        // The credential is in memory before the answer is: the next look ends this.
        Ok(Outcome::CredentialSet { credential, changed }) => {
            if changed {
                tracing::info!(access_key_id = %credential.access_key_id, "the configured operator is the region's now");
                node.audit.configured(&credential.access_key_id);
            }
            Some(Duration::ZERO)
        }
        // Deleted a moment ago: the next look finds it.
        Ok(Outcome::Rejected(Reject::CredentialWasDeleted)) => Some(Duration::ZERO),
        Ok(outcome) => {
            tracing::warn!(access_key_id = %record.access_key_id, ?outcome, "the configured operator was refused");
            node.operator.done();
            None
        }
        Err(ProposeError::NotLeader { .. }) => Some(LOOK_EVERY),
        Err(error) => {
            tracing::debug!(%error, "the configured operator could not be stored yet");
            Some(RETRY_AFTER)
        }
    }
}

fn warn_if_other(stored: &CredentialRecord, configured: &CredentialRecord) {
    if stored.public_key != configured.public_key || stored.grant != configured.grant {
        tracing::warn!(
            access_key_id = %configured.access_key_id,
            "the region has another credential under the configured operator's access key, and keeps it"
        );
    }
}
