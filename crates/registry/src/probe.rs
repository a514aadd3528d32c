//! Finds out how a registry's port can be used, for `pi integrate --check`. Sends no login.

use reqwest::{Method, Request};

use crate::{Cause, Connections, Session};

/// Whether the HTTPS port of `registry` is closed or does not speak TLS. Follows no redirect, so
/// the failure of another server does not count.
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

/// Whether `registry` serves its API in plain HTTP, which `connections` must allow.
pub async fn uses_plain_http(connections: &Connections, registry: &str) -> bool {
    let Ok(session) = Session::new(connections, registry, None, None) else { return false };
    let root = session.root().await;
    root.is_ok_and(|root| root.url().scheme() == "http" && matches!(root.status().as_u16(), 200 | 401))
}

/// Whether `registry` refuses a connection as servers do that miss a client certificate.
pub async fn may_need_client_certificate(connections: &Connections, registry: &str) -> bool {
    let Ok(Session { base, .. }) = Session::new(connections, registry, None, None) else { return false };
    match connections.execute(Request::new(Method::GET, base)).await {
        // nginx completes the handshake, and then answers with 400.
        Ok(response) => response.status() == 400,
        // In TLS 1.3, the client finishes its handshake first, and may see only a closed
        // connection. One that closes earlier is more likely a load balancer without a backend.
        Err(error) => matches!(Cause::of(&error), Cause::Handshake | Cause::Broken),
    }
}
