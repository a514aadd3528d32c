//! Sends the load's requests to a region and converts the results to [`crate::history`] types.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use pi_client::problem::Kind as Problem;
use pi_client::secrets::watch_response::Kind as Told;
use pi_client::{CallOptions, Client, Error, reason, regions, secrets as wire};
use pi_types::RequestId;

use crate::history::{Ask, Change, End, Expect, Got, Kind, OpId, Refusal};
use crate::secrets::{annotations, labels, payload, payload_of, place, seen};

/// Makes one call. The client retries it under the same request id until the deadline.
pub async fn ask(client: &Client, id: OpId, ask: &Ask, request: RequestId, deadline: Duration) -> End {
    let options =
        CallOptions { request_id: Some(request), deadline: Some(deadline), ..CallOptions::default() };
    let answered = match ask {
        Ask::Create { .. } | Ask::Update { .. } | Ask::Delete { .. } => {
            change(client, id, ask, options).await
        }
        _ => read(client, ask, options).await,
    };
    match answered {
        Ok(got) => {
            End::Answered(got.unwrap_or_else(|| Got::Strange("a secret that nobody wrote so".to_owned())))
        }
        Err(Error::Unknown { .. }) => End::Unknown,
        Err(Error::Unavailable { .. }) => End::Unavailable,
        // The refusal is not remembered, so a retry of the same request can succeed.
        Err(error) if error.reason() == Some(reason::STORAGE_FULL) => End::Unavailable,
        Err(error) => untimely(&error).unwrap_or_else(|| End::Answered(refusal(&error))),
    }
}

/// Classifies errors that mean the request's time is too far from the region's.
fn untimely(error: &Error) -> Option<End> {
    match error.details()?.problem.as_ref()?.kind.as_ref()? {
        Problem::RequestFromFuture(_) | Problem::RequestLate(_) | Problem::TokenTime(_) => {
            Some(End::Untimely)
        }
        _ => (error.reason() == Some(reason::REQUEST_TOO_OLD)).then_some(End::Forgotten),
    }
}

fn refusal(error: &Error) -> Got {
    Got::Refused(match error.reason() {
        Some(reason::SECRET_EXISTS) => Refusal::Exists,
        Some(reason::SECRET_NOT_FOUND) => Refusal::NotFound,
        Some(reason::QUOTA_EXCEEDED) => Refusal::Quota,
        Some(reason::PRECONDITION_FAILED) => Refusal::Precondition,
        other => return Got::Strange(format!("{other:?}: {error}")),
    })
}

async fn change(client: &Client, id: OpId, ask: &Ask, options: CallOptions) -> Result<Option<Got>, Error> {
    let (Ask::Create { name } | Ask::Update { name, .. } | Ask::Delete { name, .. }) = ask else {
        return Ok(None);
    };
    let (namespace, name) = place(*name);
    let (expect_uid, expect_revision) = match ask {
        Ask::Update { expect, .. } | Ask::Delete { expect, .. } => match expect {
            Some(Expect::Uid { uid, .. }) => (uid.clone(), 0),
            Some(Expect::Revision { revision, .. }) => (String::new(), *revision),
            None => (String::new(), 0),
        },
        _ => (String::new(), 0),
    };
    Ok(match ask {
        Ask::Create { .. } => {
            let request = wire::CreateRequest {
                namespace,
                name,
                labels: labels(id),
                annotations: annotations(id),
                payload: payload(id),
                ..wire::CreateRequest::default()
            };
            let answer = client.create(request, options).await?;
            let (used, quota) = (answer.quota_used, answer.quota_limit);
            answer.secret.as_ref().and_then(seen).map(|secret| Got::Created { secret, used, quota })
        }
        Ask::Update { payload: replaces, .. } => {
            let request = wire::UpdateRequest {
                namespace,
                name,
                payload: replaces.then(|| payload(id)),
                annotations: Some(wire::StringMap { entries: annotations(id) }),
                expect_uid,
                expect_revision,
                ..wire::UpdateRequest::default()
            };
            let answer = client.update(request, options).await?;
            if !answer.changed {
                return Ok(Some(Got::Strange("an update that changes something changed nothing".to_owned())));
            }
            answer.secret.as_ref().and_then(seen).map(|secret| Got::Updated { secret })
        }
        _ => {
            let request =
                wire::DeleteRequest { namespace, name, expect_uid, expect_revision, ..Default::default() };
            let answer = client.delete(request, options).await?;
            let (revision, used) = (answer.revision, answer.quota_used);
            answer.secret.as_ref().and_then(seen).map(|secret| Got::Deleted { secret, revision, used })
        }
    })
}

async fn read(client: &Client, ask: &Ask, options: CallOptions) -> Result<Option<Got>, Error> {
    Ok(match ask {
        Ask::Get { name } => {
            let (namespace, name) = place(*name);
            let request = wire::GetRequest { namespace, name, ..wire::GetRequest::default() };
            let answer = client.get(request, options).await?;
            let revision = answer.revision;
            answer.secret.as_ref().and_then(seen).map(|secret| Got::Found { secret, revision })
        }
        Ask::Access { name } => {
            let (namespace, name) = place(*name);
            let request = wire::AccessRequest { namespace, name, ..wire::AccessRequest::default() };
            let answer = client.access(request, options).await?;
            let Some(payload) = payload_of(&answer.payload) else {
                return Ok(Some(Got::Strange("a payload that nobody wrote".to_owned())));
            };
            let revision = answer.revision;
            answer.secret.as_ref().and_then(seen).map(|secret| Got::Opened { secret, payload, revision })
        }
        Ask::List => {
            let answer = client.list(wire::ListRequest::default(), options).await?;
            let secrets: Option<Vec<_>> = answer.secrets.iter().map(seen).collect();
            secrets.map(|secrets| Got::Listed { secrets, revision: answer.revision })
        }
        _ => {
            let answer = client.get_region(regions::GetRegionRequest::default(), options).await?;
            Some(Got::Counted { used: answer.secrets_used, revision: answer.revision })
        }
    })
}

/// Returns the resume token at the start of a new tenant's history, for [`changes_since`].
///
/// # Errors
/// The region does not answer, or the tenant has secrets.
pub async fn beginning(client: &Client) -> Result<String> {
    let mut watch = client.watch(wire::WatchRequest::default(), CallOptions::default())?;
    let answer = watch.next().await.context("the watch was refused")??;
    if answer.kind() != Told::Synced {
        bail!("a new tenant has secrets: {answer:?}");
    }
    Ok(answer.resume_token)
}

/// Reads all changes after `resume_token`.
///
/// # Errors
/// The region does not answer, or has discarded the changes.
pub async fn changes_since(client: &Client, resume_token: String) -> Result<Vec<Change>> {
    let request = wire::WatchRequest { resume_token, ..wire::WatchRequest::default() };
    let mut watch = client.watch(request, CallOptions::default())?;
    let mut changes = Vec::new();
    loop {
        let answer = watch.next().await.context("the watch was refused")??;
        let kind = match answer.kind() {
            Told::Progress => return Ok(changes),
            Told::Created => Kind::Created,
            Told::Updated => Kind::Updated,
            Told::Deleted => Kind::Deleted,
            other => bail!("a resumed watch says {other:?}"),
        };
        let secret = answer.secret.as_ref().and_then(seen).context("a secret that nobody wrote so")?;
        changes.push(Change { revision: answer.revision, kind, secret });
    }
}
