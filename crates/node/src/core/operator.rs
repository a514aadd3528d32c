//! Stores the first operator's credential from the configuration in the replicated state.
//!
//! A new region has no credentials. The leader stores the one from `[operator]`, once. The state
//! machine remembers deleted access keys, so the configuration cannot bring one back.
//!
//! Until then, a node that started without a group accepts the configured operator's tokens, so
//! that the operator can form the region. This covers only requests that need no state: views and
//! commands are always authorized by the stored credentials.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_auth::{AccessKeyId, CredentialRecord, Grant, PublicKey};
use pi_proto::reason;
use pi_raft::ProposeError;
use pi_runtime::shutdown::Shutdown;
use pi_state::{CommandKind, NewCredential, Outcome, Reject, query};
use tokio::sync::watch;

use super::Core;
use super::call::OnDrop;

const PRINCIPAL: &str = "operator";
const CHECK_EVERY: Duration = Duration::from_millis(100);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The configured operator, if there is one.
#[derive(Debug)]
pub(crate) struct Operator {
    record: Option<Arc<CredentialRecord>>,
    /// True until this node sees that the state has stored or refused the credential.
    pending: watch::Sender<bool>,
    /// Whether this node belonged to no group when it started.
    pristine: bool,
}

impl Operator {
    pub(crate) fn new(configured: Option<(AccessKeyId, PublicKey)>, pristine: bool) -> Self {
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

    /// Returns the configured credential while it is pending, if the node started without a group.
    pub(crate) fn until_stored(&self, id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        let record = self.record.as_ref().filter(|record| record.access_key_id == *id)?;
        (self.pristine && *self.pending.borrow()).then(|| Arc::clone(record))
    }
}

impl Core {
    /// Waits until the region has stored or refused the configured operator, or until the deadline.
    pub(crate) async fn await_operator(&self, deadline: Instant) {
        let mut pending = self.identities.operator().pending.subscribe();
        _ = tokio::time::timeout_at(deadline.into(), pending.wait_for(|pending| !pending)).await;
    }
}

/// Proposes the configured operator whenever this node leads, until the state stores or refuses it.
pub(crate) async fn run(core: Arc<Core>, shutdown: Shutdown) -> anyhow::Result<()> {
    let operator = core.identities.operator();
    while let Some(record) = &operator.record
        && let Some(wait) = try_to_store(&core, record).await
    {
        if !shutdown.sleep(wait).await {
            return Ok(());
        }
    }
    operator.pending.send_replace(false);
    // The process exits if a supervised task ends before shutdown.
    shutdown.requested().await;
    Ok(())
}

/// Returns the pause before the next attempt, or `None` once the state has decided.
async fn try_to_store(core: &Core, record: &CredentialRecord) -> Option<Duration> {
    let CredentialRecord { access_key_id, public_key, principal, grant, .. } = record.clone();
    if let Some(stored) = core.replica.credentials().get(&access_key_id) {
        if stored.public_key != public_key || stored.grant != grant {
            tracing::warn!(
                %access_key_id,
                "ignoring the [operator] config section: another API credential already uses the same access \
                 key"
            );
        }
        return None;
    }
    // Followers check too, so that a node that joined later stops accepting a deleted operator.
    let deleted = query::credential_was_deleted(&*core.replica.read_stale(), &access_key_id);
    let Ok(deleted) = core.stop_if_fatal(deleted) else { return Some(RETRY_AFTER) };
    if deleted {
        tracing::info!(
            %access_key_id,
            "ignoring the [operator] config section: it defines an API credential that has been deleted"
        );
        return None;
    }
    if !core.leads() {
        return Some(CHECK_EVERY);
    }
    let put = CommandKind::PutCredential(NewCredential { access_key_id, public_key, principal, grant });
    let unknown =
        OnDrop(Some(|| core.audit.record_configured_operator(&access_key_id, reason::OUTCOME_UNKNOWN)));
    let proposed = core.propose_as_node(None, put, Instant::now() + PROPOSE_TIMEOUT).await;
    if !matches!(proposed, Err(ProposeError::Unknown(_))) {
        unknown.disarm();
    }

    match proposed {
        // The credential is in memory before the outcome arrives, so the next attempt finds it.
        Ok(Outcome::CredentialSet { changed, .. }) => {
            if changed {
                tracing::info!(
                    %access_key_id,
                    "stored the API credential defined in the [operator] config section"
                );
                core.audit.record_configured_operator(&access_key_id, "OK");
            }
            Some(Duration::ZERO)
        }
        // Deleted concurrently. The next attempt detects that.
        Ok(Outcome::Rejected(Reject::CredentialWasDeleted)) => Some(Duration::ZERO),
        Ok(outcome) => {
            tracing::warn!(
                %access_key_id,
                ?outcome,
                "the region refused to store the API credential defined in the [operator] config section"
            );
            None
        }
        Err(ProposeError::NotLeader { .. }) => Some(CHECK_EVERY),
        Err(error) => {
            tracing::debug!(
                %error,
                "cannot store the API credential defined in the [operator] config section; retrying"
            );
            Some(RETRY_AFTER)
        }
    }
}
