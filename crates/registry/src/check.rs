//! Tries a login: whether its registry takes it, and lets it pull.

use pi_types::docker_config::Entry;
use reqwest::Method;

use crate::{Connections, MANIFESTS, Refused, Session};

/// What is to be pulled.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// The image's name without registry, tag and digest.
    pub repository: &'a str,
    /// A tag or digest that must be there.
    pub version: Option<&'a str>,
}

/// How a registry answered to a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// It takes it.
    Accepted,
    /// It answers without any, so that nothing is known of this one.
    NotNeeded,
}

/// Asks a registry, by its name in images, whether a login works, and whether it may pull what is
/// wanted. Downloads nothing.
pub async fn check(
    connections: &Connections,
    registry: &str,
    wanted: Option<Wanted<'_>>,
    login: &Entry,
) -> Result<Checked, Refused> {
    let session = Session::new(connections, registry, wanted.map(|it| it.repository), Some(login))?;
    let (method, url, accept) = match wanted.map(|it| it.version) {
        None => (Method::GET, session.base.clone(), "*/*"),
        Some(None) => (Method::GET, session.url("tags/list?n=1")?, "application/json"),
        // Unlike GET, HEAD does not count against Docker Hub's rate limit.
        Some(Some(version)) => (Method::HEAD, session.url(&format!("manifests/{version}"))?, MANIFESTS),
    };
    let mut result = session.request(method, &url, accept, 0).await;
    // Some registries do not support HEAD.
    if wanted.is_some() && result.as_ref().is_err_and(|it| matches!(it.refused, Refused::Status(405 | 501))) {
        result = session.request(Method::GET, &url, accept, 0).await;
    }
    result.map_err(|failure| failure.refused)?;
    Ok(if session.auth.into_inner().header.is_some() { Checked::Accepted } else { Checked::NotNeeded })
}
