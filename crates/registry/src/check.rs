//! Checks a login against its registry, for `pi secret verify`.

use pi_types::docker_config::Entry;
use reqwest::{Method, Request};

use crate::{Cause, Connections, MANIFESTS, Peer, Refused, Session};

/// The image that the login must be able to pull.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// The image's name without registry, tag and digest.
    pub repository: &'a str,
    /// A tag or digest that must exist.
    pub version: Option<&'a str>,
}

/// The result of a check that did not fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// The registry accepted the login.
    Accepted,
    /// The registry allows anonymous access, so the login was not tested.
    NotNeeded,
    /// The registry redirects to another server, so the login was not tested. Has the message.
    Redirected(String),
    /// The registry accepted a token, but from a server that got no login. Has the message.
    Unproven(String),
}

/// Checks that `registry`, written as in image names, accepts `login` and lets it pull `wanted`.
/// Downloads no layers.
pub async fn check(
    connections: &Connections,
    registry: &str,
    wanted: Option<Wanted<'_>>,
    login: &Entry,
) -> Result<Checked, Refused> {
    let pulled = request(connections, registry, wanted, Some(login)).await?;
    if wanted.is_none() {
        return Ok(pulled);
    }

    // Harbor answers a wrong password with an anonymous token, which can pull public images. So the
    // pull proves the login only if it fails without one. Otherwise test the API's root.
    if matches!(pulled, Checked::Accepted | Checked::Unproven(_)) {
        let anonymous = request(connections, registry, wanted, None).await;
        if matches!(anonymous, Err(Refused::Status(401 | 403 | 404))) {
            return Ok(Checked::Accepted);
        }
    }
    match request(connections, registry, None, Some(login)).await {
        // This 404 is for the API's root. As an error, the caller would report a missing image.
        Err(Refused::Status(404)) => Ok(Checked::NotNeeded),
        checked => checked,
    }
}

/// Whether the HTTPS port of `registry` is closed or does not speak TLS. Sends no login, and
/// follows no redirect, so the failure of another server does not count.
pub async fn lacks_tls(connections: &Connections, registry: &str) -> bool {
    let Ok(Session { base, .. }) = Session::new(connections, registry, None, None) else { return false };
    let is_direct = connections.proxy(&base).is_none();
    connections.execute(Request::new(Method::GET, base)).await.is_err_and(|error| match Cause::of(&error) {
        Cause::ConnectionRefused | Cause::NoRoute => is_direct,
        // Behind a firewall or a proxy, a closed port gives no answer.
        Cause::NoAnswer | Cause::PlainHttp | Cause::HandshakeClosed => true,
        _ => false,
    })
}

/// Whether `registry` serves its API in plain HTTP, which `connections` must allow. Sends no login.
pub async fn uses_plain_http(connections: &Connections, registry: &str) -> bool {
    let Ok(session) = Session::new(connections, registry, None, None) else { return false };
    let root = session.root().await;
    root.is_ok_and(|root| root.url().scheme() == "http" && matches!(root.status().as_u16(), 200 | 401))
}

/// Requests `wanted`, or else the root of the API, in a new session.
async fn request(
    connections: &Connections,
    registry: &str,
    wanted: Option<Wanted<'_>>,
    login: Option<&Entry>,
) -> Result<Checked, Refused> {
    let session = Session::new(connections, registry, wanted.map(|image| image.repository), login)?;
    let (method, url, accept) = match wanted.map(|image| image.version) {
        None => (Method::GET, session.base.clone(), "*/*"),
        Some(None) => (Method::GET, session.url("tags/list?n=1")?, "application/json"),
        // Unlike GET, HEAD does not count against Docker Hub's rate limit.
        Some(Some(version)) => (Method::HEAD, session.url(&format!("manifests/{version}"))?, MANIFESTS),
    };
    let mut result = session.request(method, &url, accept, 0).await;
    // Some registries do not support HEAD.
    if wanted.is_some()
        && result.as_ref().is_err_and(|failure| matches!(failure.refused, Refused::Status(405 | 501)))
    {
        result = session.request(Method::GET, &url, accept, 0).await;
    }
    let responder = session.peer(result.map_err(|failure| failure.refused)?.url());

    let auth = session.auth.lock().await;
    Ok(match (&auth.header, auth.redirected_by) {
        (Some(_), None) => Checked::Accepted,
        (Some(_), Some(peer)) => Checked::Unproven(session.redirect(peer, "so the login may be untested")),
        (None, _) if responder == Peer::Registry => Checked::NotNeeded,
        (None, _) => Checked::Redirected(session.redirect(Peer::Registry, "so the login was not tested")),
    })
}
