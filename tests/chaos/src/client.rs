//! Sends the load's requests to a region and converts the results to [`crate::history`] types.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use pi_client::problem::Kind as Problem;
use pi_client::secrets::watch_response::Kind as EventKind;
use pi_client::{CallOptions, Client, Error, reason, regions, secrets as wire};
use pi_types::RequestId;

use crate::history::{CallResult, Change, Expect, Kind, OpId, Refusal, Request, Response};
use crate::secrets::{annotations, labels, payload, payload_of, place, seen};

/// Makes one call. The client retries it under the same request id until the deadline.
pub async fn ask(
    client: &Client,
    id: OpId,
    ask: &Request,
    request: RequestId,
    deadline: Duration,
) -> CallResult {
    let options =
        CallOptions { request_id: Some(request), deadline: Some(deadline), ..CallOptions::default() };
    let answered = match ask {
        Request::Create { .. } | Request::Update { .. } | Request::Delete { .. } => {
            change(client, id, ask, options).await
        }
        _ => read(client, ask, options).await,
    };
    match answered {
        Ok(response) => CallResult::Answered(
            response.unwrap_or_else(|| Response::Strange("a secret that no client wrote".to_owned())),
        ),
        Err(Error::Unknown { .. }) => CallResult::Unknown,
        Err(Error::Unavailable { .. }) => CallResult::Unavailable,
        // The refusal is not remembered, so a retry of the same request can succeed.
        Err(error) if error.reason() == Some(reason::STORAGE_FULL) => CallResult::Unavailable,
        Err(error) => untimely(&error).unwrap_or_else(|| CallResult::Answered(refusal(&error))),
    }
}

/// Classifies errors that mean the request's time is too far from the region's.
fn untimely(error: &Error) -> Option<CallResult> {
    match error.details()?.problem.as_ref()?.kind.as_ref()? {
        Problem::RequestFromFuture(_) | Problem::RequestLate(_) | Problem::TokenTime(_) => {
            Some(CallResult::Untimely)
        }
        _ => (error.reason() == Some(reason::REQUEST_TOO_OLD)).then_some(CallResult::Forgotten),
    }
}

fn refusal(error: &Error) -> Response {
    Response::Refused(match error.reason() {
        Some(reason::SECRET_EXISTS) => Refusal::Exists,
        Some(reason::SECRET_NOT_FOUND) => Refusal::NotFound,
        Some(reason::QUOTA_EXCEEDED) => Refusal::Quota,
        Some(reason::PRECONDITION_FAILED) => Refusal::Precondition,
        other => return Response::Strange(format!("{other:?}: {error}")),
    })
}

async fn change(
    client: &Client,
    id: OpId,
    ask: &Request,
    options: CallOptions,
) -> Result<Option<Response>, Error> {
    let (Request::Create { name } | Request::Update { name, .. } | Request::Delete { name, .. }) = ask else {
        return Ok(None);
    };
    let (namespace, name) = place(*name);
    let (expect_uid, expect_revision) = match ask {
        Request::Update { expect, .. } | Request::Delete { expect, .. } => match expect {
            Some(Expect::Uid { uid, .. }) => (uid.clone(), 0),
            Some(Expect::Revision { revision, .. }) => (String::new(), *revision),
            None => (String::new(), 0),
        },
        _ => (String::new(), 0),
    };
    Ok(match ask {
        Request::Create { .. } => {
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
            answer.secret.as_ref().and_then(seen).map(|secret| Response::Created { secret, used, quota })
        }
        Request::Update { payload: replaces, .. } => {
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
                return Ok(Some(Response::Strange(
                    "an update that changes something changed nothing".to_owned(),
                )));
            }
            answer.secret.as_ref().and_then(seen).map(|secret| Response::Updated { secret })
        }
        _ => {
            let request =
                wire::DeleteRequest { namespace, name, expect_uid, expect_revision, ..Default::default() };
            let answer = client.delete(request, options).await?;
            let (revision, used) = (answer.revision, answer.quota_used);
            answer.secret.as_ref().and_then(seen).map(|secret| Response::Deleted { secret, revision, used })
        }
    })
}

async fn read(client: &Client, ask: &Request, options: CallOptions) -> Result<Option<Response>, Error> {
    Ok(match ask {
        Request::Get { name } => {
            let (namespace, name) = place(*name);
            let request = wire::GetRequest { namespace, name, ..wire::GetRequest::default() };
            let answer = client.get(request, options).await?;
            let revision = answer.revision;
            answer.secret.as_ref().and_then(seen).map(|secret| Response::Found { secret, revision })
        }
        Request::Access { name } => {
            let (namespace, name) = place(*name);
            let request = wire::AccessRequest { namespace, name, ..wire::AccessRequest::default() };
            let answer = client.access(request, options).await?;
            let Some(payload) = payload_of(&answer.payload) else {
                return Ok(Some(Response::Strange("a payload that no client wrote".to_owned())));
            };
            let revision = answer.revision;
            answer.secret.as_ref().and_then(seen).map(|secret| Response::Opened { secret, payload, revision })
        }
        Request::List => {
            let answer = client.list(wire::ListRequest::default(), options).await?;
            let secrets: Option<Vec<_>> = answer.secrets.iter().map(seen).collect();
            secrets.map(|secrets| Response::Listed { secrets, revision: answer.revision })
        }
        _ => {
            let answer = client.get_region(regions::GetRegionRequest::default(), options).await?;
            Some(Response::Counted { used: answer.secrets_used, revision: answer.revision })
        }
    })
}

/// Returns the resume token at the start of a new tenant's history, for [`changes_since`].
///
/// # Errors
/// The region does not answer, or the tenant has secrets.
pub async fn start_token(client: &Client) -> Result<String> {
    let mut watch = client.watch(wire::WatchRequest::default(), CallOptions::default())?;
    let answer = watch.next().await.context("the watch was refused")??;
    if answer.kind() != EventKind::Synced {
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
            EventKind::Progress => return Ok(changes),
            EventKind::Created => Kind::Created,
            EventKind::Updated => Kind::Updated,
            EventKind::Deleted => Kind::Deleted,
            other => bail!("a resumed watch sent {other:?}"),
        };
        let secret = answer.secret.as_ref().and_then(seen).context("a secret that no client wrote")?;
        changes.push(Change { revision: answer.revision, kind, secret });
    }
}
