//! Dry runs. A request takes the path of the real change, but the state machine applies its command
//! to a transaction that is discarded. So it passes the same checks, and nothing reaches the log.
//!
//! A client asks for one with the field `validate_only`. For requests without that field, such as a
//! delete, it calls the service `DryRuns`, which adds the `DryRun` mark and calls the real method.

use pi_raft::ProposeError;
use pi_state::{Command, Header, Outcome, Response, query};
use tonic::Request;

use super::{Call, Core, View};
use crate::{Failure, Result};

/// The extension that makes a request a dry run. It is not part of the wire format.
#[derive(Clone, Copy)]
pub(crate) struct DryRun;

impl DryRun {
    pub(crate) fn mark<T>(mut request: Request<T>) -> Request<T> {
        request.extensions_mut().insert(Self);
        request
    }
}

impl Core {
    /// Answers as if `command` were the next log entry. A rejection becomes a failure.
    pub(super) async fn dry_run(&self, call: &Call, command: &Command) -> Result<Response> {
        let view = self.view(call).await?;
        // As in a real proposal, refuse a command that needs a newer log format than the region has
        // turned on.
        let needed = command.kind.properties().format;
        let allowed = self.replica.log_format();
        if needed > allowed {
            return Err(Failure::Propose(ProposeError::TooNew { needed, allowed }));
        }

        let outcome = match pi_state::dry_run(&*view, command)? {
            Outcome::Rejected(reject) => return Err(Failure::Rejected(reject)),
            outcome => as_unstored(outcome, call, &view)?,
        };
        Ok(Response { revision: Header::read(&*view)?.revision, replayed: false, outcome })
    }
}

/// Removes from an outcome the revisions and times that the discarded transaction assigned, because
/// a caller might use them in a precondition. It also corrects the quota usage, so that it excludes
/// the object that was not created.
fn as_unstored(mut outcome: Outcome, call: &Call, view: &View) -> Result<Outcome> {
    match &mut outcome {
        Outcome::Created { secret, used, .. } => {
            (secret.revision, secret.create_time_ms, secret.update_time_ms) = (0, 0, 0);
            *used -= 1;
        }
        Outcome::PodCreated { pod, used, .. } => {
            (pod.revision, pod.create_time_ms, pod.update_time_ms) = (0, 0, 0);
            *used -= 1;
        }
        Outcome::Updated { secret, .. } => {
            let stored = query::get(&**view, call.tenant()?, &secret.namespace, &secret.name)?;
            let stored = stored.ok_or(Failure::UnexpectedOutcome)?;
            secret.revision = stored.revision;
            secret.generation = stored.generation;
            secret.update_time_ms = stored.update_time_ms;
        }
        _ => {}
    }
    Ok(outcome)
}
