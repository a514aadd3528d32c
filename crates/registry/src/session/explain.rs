//! Classifies failed requests, and decides whether a retry may help.
//!
//! No text of an underlying error is passed on, because it may quote host names and certificates
//! that the server controls.

use std::time::Duration;

use pi_net::https::describe_proxy_failure;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Response, Url};

use super::auth::State;
use super::{Peer, Session};
use crate::{Cause, Refused, RequestError, Retry, advice, status, time};

impl Session<'_> {
    /// Explains a response whose status is not a success.
    pub(crate) fn refusal(&self, response: &Response, peer: Peer, auth: &State) -> RequestError {
        let code = response.status().as_u16();
        let retry = match code {
            408 | 429 | 500 | 502..=504 => retry_after(response.headers()).map_or(Retry::Soon, Retry::After),
            _ => Retry::Never,
        };
        let (server, status) = (self.name(peer), status(code));
        let has_login = self.credential.is_some();
        let refused = match (code, peer) {
            (401 | 403, Peer::Registry | Peer::TokenServer) if let Some(by) = auth.redirected_by => {
                Refused::LoginWithheld(self.redirect(by, &format!("and the result was {status}")))
            }
            (_, Peer::Registry) if has_login && (auth.header.is_none() || auth.is_unasked) => {
                Refused::Unasked(code)
            }
            // The token server checks logins on behalf of the registry.
            (400, Peer::TokenServer) if has_login && auth.redirected_by.is_none() => {
                let or_image = self.repository.map_or("", |_| advice::OR_BAD_IMAGE);
                Refused::Unclear(format!(
                    "{server} returned {status} for the login. {}{or_image}",
                    advice::BAD_LOGIN
                ))
            }
            (_, Peer::Registry) | (401 | 403 | 429, Peer::TokenServer) => Refused::Status(code),
            (404, Peer::RedirectTarget) if self.repository.is_some() => {
                let result = format!("and the result was {status}. Check the image's name and tag");
                Refused::Redirected(self.redirect(Peer::Registry, &result))
            }
            (401 | 403 | 404, Peer::RedirectTarget) => {
                Refused::Redirected(self.redirect(Peer::Registry, &format!("and the result was {status}")))
            }
            (_, Peer::RedirectTarget) => Refused::Redirected(format!("{server} returned {status}")),
            _ => Refused::Unclear(format!("{server} returned {status}")),
        };
        RequestError { refused, retry, is_not_found: code == 404 && peer != Peer::TokenServer }
    }

    /// Explains the status 400 in plain HTTP. A server that uses TLS returns it for every request.
    pub(super) async fn plain_bad_request(&self) -> String {
        let (server, status) = (self.registry, status(400));
        let option = self.connections.settings.options.insecure;
        match self.repository {
            Some(repository)
                if self.root().await.is_ok_and(|root| matches!(root.status().as_u16(), 200 | 401)) =>
            {
                format!("{status}: {server} refused the request for {repository}")
            }
            _ => format!(
                "{server} returned {status} to a plain HTTP request. If the registry uses TLS, remove its \
                 address from {option}"
            ),
        }
    }

    /// Explains that `peer` redirects to another server, with the `result` and the remedy.
    pub(crate) fn redirect(&self, peer: Peer, result: &str) -> String {
        let moved = "If the registry has moved, use its new address in the image and the secret";
        let option = self.connections.settings.options.insecure;
        let remedy = match (peer, self.base.scheme()) {
            (Peer::TokenServer, _) => "Configure the registry with the token server's final URL",
            (_, "http") => &format!("{moved}. If it uses TLS, remove its address from {option}"),
            _ => moved,
        };
        format!("{} redirects to another server, which gets no login, {result}. {remedy}", self.name(peer))
    }

    /// Explains a request to `url` that got no complete response.
    pub fn failure(&self, error: &reqwest::Error, peer: Peer, url: &Url) -> RequestError {
        let cause = Cause::of(error);
        let options = self.connections.settings.options;
        let retry = match cause {
            Cause::Broken => Retry::Soon,
            Cause::ConnectionRefused | Cause::UnknownHost | Cause::NoRoute => Retry::IfReached,
            Cause::NoAnswer | Cause::HandshakeClosed => Retry::IfReached,
            _ => Retry::Never,
        };
        let server = self.name(peer);
        if let Some((proxy, why)) = self.connections.proxy(url).zip(cause.as_fault_of_proxy()) {
            let why = describe_proxy_failure(&server, proxy, why);
            return RequestError::new(self.unreachable(peer, url, why), retry);
        }

        let remedy = match cause {
            Cause::PlainHttp | Cause::HandshakeClosed => {
                let address = if peer == Peer::Registry { &format!("\"{server}\"") } else { "its HOST:PORT" };
                format!(". To allow plain HTTP, add {address} to {}", options.insecure)
            }
            Cause::UnknownAuthority => {
                format!(". Add the CA certificate or the server's certificate to {}", options.ca)
            }
            _ => String::new(),
        };
        RequestError::new(self.unreachable(peer, url, cause.describe(&server) + &remedy), retry)
    }

    /// Explains the end of the caller's time limit. `describe` gets the name of the server that has
    /// not responded.
    pub fn timed_out(&self, describe: impl FnOnce(&str) -> String) -> Refused {
        let awaited = self.trail.lock().awaited.clone();
        let (peer, url) = awaited.unwrap_or_else(|| (Peer::Registry, self.base.clone()));
        self.unreachable(peer, &url, describe(&self.name(peer)))
    }

    /// A failed connection to `url`, with the server's address if `why` cannot name the server.
    pub(super) fn unreachable(&self, peer: Peer, url: &Url, why: String) -> Refused {
        match self.shown_address(url) {
            Some(address) if peer != Peer::Registry => Refused::Unreachable { why, address },
            _ => Refused::Failed(why),
        }
    }
}

/// `Retry-After`, in seconds or as a date by the server's own clock.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    Some(time::between(time::now(headers), time::parse(value)?))
}

#[cfg(test)]
mod tests {
    use reqwest::dns::{Name, Resolve, Resolving};

    use super::*;
    use crate::tests::{session, settings};

    /// A resolver that fails every lookup without using the network.
    struct NoNames;

    impl Resolve for NoNames {
        fn resolve(&self, _name: Name) -> Resolving {
            Box::pin(async { Err("no such name".into()) })
        }
    }

    #[tokio::test]
    async fn an_unknown_host_name_is_reported() {
        let connections = crate::Connections::new(settings()).unwrap();
        let session = session(&connections, "registry.test");
        let client = reqwest::Client::builder().no_proxy().dns_resolver(NoNames).build().unwrap();
        let error = client.get(session.base.clone()).send().await.unwrap_err();
        let failure = session.failure(&error, Peer::Registry, &session.base);
        let Refused::Failed(why) = failure.refused else { panic!("{failure:?}") };
        assert!(why.starts_with("cannot connect to registry.test: unknown host name"), "{why}");
        assert_eq!(failure.retry, Retry::IfReached);
    }
}
