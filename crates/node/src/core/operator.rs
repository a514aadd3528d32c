//! Stores the first operator's credential from the configuration in the replicated state.
//!
//! A new region has no credentials. The leader stores the one from `[operator]`, once. The state
//! machine remembers the access keys of deleted operators, so the configuration cannot bring one
//! back. It does not remember the keys of other deleted credentials.
//!
//! Until then, a node that belonged to no Raft group when it started accepts the configured
//! operator's tokens, so that the operator can bootstrap the region. This covers only requests that
//! need no state: reads and writes of the state always require a stored credential.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_auth::{AccessKeyId, CredentialRecord, Grant, PublicKey};
use pi_proto::reason;
use pi_raft::ProposeError;
use pi_state::{CommandKind, NewCredential, Outcome, query};
use tokio::sync::watch;

use super::Core;
use super::duty::{Duty, Next};
use super::on_drop::OnDrop;
use crate::Result;

/// The credential's name, as the audit trail shows it.
const PRINCIPAL: &str = "operator";
const CHECK_EVERY: Duration = Duration::from_millis(100);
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
                creator: None,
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

/// Proposes the configured operator, until the state stores or refuses it. It is a `Duty`, a
/// periodic task: `lead` runs while this node is the leader, and `follow` otherwise.
pub(crate) struct FirstOperator(pub(crate) Arc<Core>);

impl Duty for FirstOperator {
    const PURPOSE: &str = "store the API credential defined in the [operator] config section";

    fn period(&self) -> Duration {
        CHECK_EVERY
    }

    async fn lead(&mut self) -> Result<Next> {
        let core = &self.0;
        let Some(new) = self.missing()? else { return Ok(self.finish()) };
        let access_key_id = new.access_key_id;
        let record = |outcome| core.audit.record_configured_operator(&access_key_id, outcome);

        // If this future is cancelled, or the proposal's outcome is unknown, the credential may
        // still be stored. The guard then writes an audit record that says so.
        let unknown = OnDrop(Some(|| record(reason::OUTCOME_UNKNOWN)));
        let put = CommandKind::PutCredential(new);
        let proposed = core.propose_as_node(None, put, Instant::now() + PROPOSE_TIMEOUT).await;
        if !matches!(proposed, Err(ProposeError::Unknown(_))) {
            unknown.disarm();
        }

        match proposed? {
            Outcome::CredentialSet { changed: false, .. } => {}
            Outcome::CredentialSet { .. } => {
                tracing::info!(%access_key_id, "stored the API credential defined in the [operator] config section");
                record("OK");
            }
            outcome => tracing::warn!(
                %access_key_id,
                ?outcome,
                "the region refused to store the API credential defined in the [operator] config section"
            ),
        }
        Ok(self.finish())
    }

    /// Followers check too, so that a node that joined later stops accepting a deleted operator.
    fn follow(&mut self) -> Result<Next> {
        Ok(if self.missing()?.is_some() { Next::Period } else { self.finish() })
    }
}

impl FirstOperator {
    /// The configured credential, unless its access key is in use or was a deleted operator's.
    fn missing(&self) -> Result<Option<NewCredential>> {
        let Core { identities, replica, .. } = &*self.0;
        let Some(record) = identities.operator().record.as_deref() else { return Ok(None) };
        let CredentialRecord { access_key_id, public_key, principal, grant, .. } = record.clone();

        if let Some(stored) = replica.credentials().get(&access_key_id) {
            if stored.public_key != public_key || stored.grant != grant {
                tracing::warn!(
                    %access_key_id,
                    "ignoring the [operator] config section: another API credential already uses the same \
                     access key"
                );
            }
            return Ok(None);
        }
        if query::credential_was_deleted(&*replica.read_stale(), &access_key_id)? {
            tracing::info!(
                %access_key_id,
                "ignoring the [operator] config section: it defines an API credential that has been deleted"
            );
            return Ok(None);
        }
        Ok(Some(NewCredential { access_key_id, public_key, principal, grant }))
    }

    fn finish(&self) -> Next {
        self.0.identities.operator().pending.send_replace(false);
        Next::Never
    }
}
