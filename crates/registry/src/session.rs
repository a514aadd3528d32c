//! Requests to one registry, with one login or none.
//!
//! This file decides which servers may be contacted, and follows redirects so that a login stays
//! with its registry. `session/auth.rs` answers challenges, and `session/explain.rs` explains
//! failures.

pub(crate) mod auth;
pub(crate) mod explain;
mod trail;

use std::sync::atomic::{AtomicBool, Ordering};

use pi_net::dns;
use pi_net::https::describe_proxy_failure;
use pi_runtime::proxy::Protocol;
use pi_types::docker_config::{Entry, HUB};
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue, LOCATION, RANGE, WWW_AUTHENTICATE};
use reqwest::{Method, Request, Response, StatusCode, Url};
use tokio::sync::Mutex;

use self::trail::Trail;
use crate::{Connections, Refused, RequestError, challenge};

/// The `Accept` header for manifests: of an image, or an index of several.
pub const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, \
    application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json";
/// The server behind the name `docker.io`.
pub(crate) const HUB_API: &str = "registry-1.docker.io";
/// Maximum number of redirects for one request.
const REDIRECTS_MAX: usize = 5;

/// Requests to one registry, with one login or none. No `Debug`: it holds a password.
pub struct Session<'a> {
    pub(crate) connections: &'a Connections,
    /// The registry's host and port, as an image's name has them.
    pub(crate) registry: &'a str,
    /// The root of the registry's API.
    pub(crate) base: Url,
    pub(crate) repository: Option<&'a str>,
    pub(crate) credential: Option<&'a Entry>,
    pub(crate) auth: Mutex<auth::State>,
    /// Whether redirects of the registry itself are followed.
    pub(crate) follows_redirects: bool,
    is_reached: AtomicBool,
    trail: parking_lot::Mutex<Trail>,
}

/// The role of the server that receives a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    /// The registry itself.
    Registry,
    /// The server that issues the registry's tokens.
    TokenServer,
    /// The server that the registry redirects downloads of blobs to.
    Storage,
    /// The server that the registry redirects other requests to, for example after it has moved.
    RedirectTarget,
}

impl<'a> Session<'a> {
    /// Sends nothing yet. Without a repository, the session can only check the login.
    pub fn new(
        connections: &'a Connections,
        registry: &'a str,
        repository: Option<&'a str>,
        credential: Option<&'a Entry>,
    ) -> Result<Self, Refused> {
        let host = if registry == HUB { HUB_API } else { registry };
        let scheme = if connections.is_insecure(registry) { "http" } else { "https" };
        let base = Url::parse(&format!("{scheme}://{host}/v2/"))
            .map_err(|_| Refused::Failed(format!("invalid registry name {registry}")))?;
        let auth = Mutex::default();
        let is_reached = AtomicBool::new(false);
        let trail = parking_lot::Mutex::default();
        Ok(Self {
            connections,
            registry,
            base,
            repository,
            credential,
            auth,
            follows_redirects: true,
            is_reached,
            trail,
        })
    }

    /// The URL of a path in the repository, such as `manifests/latest`.
    pub fn url(&self, path: &str) -> Result<Url, Refused> {
        let repository = self.repository.unwrap_or_default();
        let url = self.base.join(&format!("{repository}/{path}"));
        url.map_err(|_| Refused::Failed(format!("invalid repository name {repository}")))
    }

    /// Whether a server that the registry names may be contacted. Plain HTTP must be allowed for
    /// that server, or for the registry: an attacker who can change the responses of a plain
    /// registry can also ask for the login directly.
    pub fn is_allowed(&self, url: &Url) -> bool {
        let is_listed = url.host_str().zip(url.port_or_known_default()).is_some_and(|(host, port)| {
            self.connections.is_insecure(host) || self.connections.is_insecure(&format!("{host}:{port}"))
        });
        match url.scheme() {
            "https" => true,
            "http" => self.base.scheme() == "http" || is_listed,
            _ => false,
        }
    }

    /// Whether the registry has responded in this session.
    pub fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }

    /// Which server a URL belongs to.
    pub fn peer(&self, url: &Url) -> Peer {
        if url.origin() == self.base.origin() { Peer::Registry } else { Peer::Storage }
    }

    /// Which server responds from `url` to a request for `requested`.
    fn responder(&self, requested: &Url, url: &Url) -> Peer {
        let is_blob = requested.path().rsplit('/').nth(1) == Some("blobs");
        match (self.peer(requested), self.peer(url)) {
            (Peer::Registry, Peer::Storage) if !is_blob => Peer::RedirectTarget,
            (_, peer) => peer,
        }
    }

    /// Names a server in a message. Other hosts' names come from the registry, so they are omitted.
    pub(crate) fn name(&self, peer: Peer) -> String {
        match peer {
            Peer::Registry => self.registry.to_owned(),
            Peer::TokenServer => format!("the token server of {}", self.registry),
            Peer::Storage => format!("the storage server of registry {}", self.registry),
            Peer::RedirectTarget => format!("the redirect target of {}", self.registry),
        }
    }

    /// The `HOST:PORT` of a server that the registry has named. `None` if that repeats a secret.
    fn shown_address(&self, url: &Url) -> Option<String> {
        self.trail.lock().address(url, self.credential.map(|it| (it.username(), it.password())))
    }

    /// Requests the bytes from offset `from`, and logs in if the registry demands it. Every status
    /// other than success is a failure.
    pub async fn request(
        &self,
        method: Method,
        url: &Url,
        accept: &'static str,
        from: u64,
    ) -> Result<Response, RequestError> {
        let mut is_repeated = false;
        loop {
            let mut headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
            if from > 0 {
                headers.extend(HeaderValue::from_str(&format!("bytes={from}-")).map(|range| (RANGE, range)));
            }
            let sent = if self.peer(url) == Peer::Registry { self.authorization().await? } else { None };
            headers.extend(sent.clone().map(|value| (AUTHORIZATION, value)));
            let mut response =
                self.send(self.peer(url), method.clone(), url.clone(), headers.clone()).await?;
            self.is_reached.store(true, Ordering::Relaxed);

            // After a redirect to another registry, answer its challenge without our login.
            let peer = self.responder(url, response.url());
            if let Some(token) = self.anonymous_token(&response, peer).await? {
                headers.insert(AUTHORIZATION, token);
                response = self.send(peer, method.clone(), response.url().clone(), headers).await?;
            }
            if response.status().is_success() {
                return Ok(response);
            }
            let peer = self.responder(url, response.url());
            let may_be_tls_port = peer == Peer::Registry && self.base.scheme() == "http" && sent.is_none();
            if may_be_tls_port && response.status() == 400 {
                return Err(Refused::Failed(self.plain_bad_request().await).into());
            }
            if peer != Peer::Registry || is_repeated || !self.log_in(&response, sent).await? {
                return Err(self.refusal(&response, peer, &*self.auth.lock().await));
            }
            is_repeated = true;
        }
    }

    /// Handles a refused request with the authorization `sent`. Returns whether to repeat it.
    async fn log_in(&self, response: &Response, sent: Option<HeaderValue>) -> Result<bool, RequestError> {
        let challenges = match response.status().as_u16() {
            401 if response.headers().contains_key(WWW_AUTHENTICATE) => challenge::of(response.headers()),
            // Some registries hide private images from anonymous requests. They send a challenge
            // only for the root of the API, which docker requests first.
            401 | 403 | 404 if sent.is_none() => {
                let root = self.root().await?;
                if root.status() != StatusCode::UNAUTHORIZED {
                    return Ok(false);
                }
                // A redirect's target must not choose the server that receives the login.
                if self.peer(root.url()) != Peer::Registry {
                    self.auth.lock().await.redirected_by = Some(Peer::Registry);
                    return Ok(false);
                }
                challenge::of(root.headers())
            }
            _ => return Ok(false),
        };
        self.answer(challenges, sent).await
    }

    /// Requests the root of the API without a login. The response may have any status.
    pub(crate) async fn root(&self) -> Result<Response, RequestError> {
        self.send(Peer::Registry, Method::GET, self.base.clone(), HeaderMap::new()).await
    }

    /// Sends a request and follows redirects. The response may have any status.
    pub(crate) async fn send(
        &self,
        mut peer: Peer,
        method: Method,
        mut url: Url,
        mut headers: HeaderMap,
    ) -> Result<Response, RequestError> {
        for _ in 0..=REDIRECTS_MAX {
            if let Some(socks) =
                self.connections.proxy(&url).filter(|chosen| chosen.proxy.protocol() == Protocol::Socks5)
            {
                let why = describe_proxy_failure(&self.name(peer), socks, "SOCKS proxies are not supported");
                return Err(self.unreachable(peer, &url, why).into());
            }

            let mut request = Request::new(method.clone(), url.clone());
            request.headers_mut().clone_from(&headers);
            self.trail.lock().request(peer, &url, headers.get(AUTHORIZATION));
            if url.host() != self.base.host() && self.shown_address(&url).is_none() {
                dns::conceal(url.host_str().unwrap_or_default());
            }
            let response =
                self.connections.execute(request).await.map_err(|error| self.failure(&error, peer, &url))?;
            self.trail.lock().response(&url);
            if !response.status().is_redirection() || (peer == Peer::Registry && !self.follows_redirects) {
                return Ok(response);
            }

            let location = response.headers().get(LOCATION);
            let Some(next) = location.and_then(|value| url.join(value.to_str().ok()?).ok()) else {
                return Ok(response);
            };
            if !self.is_allowed(&next) {
                let server = self.name(peer);
                let option = self.connections.settings.options.insecure;
                let why = format!(
                    "{server} redirects to a server that uses plain HTTP. Enable HTTPS on the redirect \
                     target, or add the target's HOST:PORT to {option}"
                );
                return Err(Refused::Failed(why).into());
            }
            if next.origin() != url.origin() {
                headers.remove(AUTHORIZATION);
                if peer == Peer::Registry {
                    peer = self.responder(&url, &next);
                }
            }
            url = next;
        }
        Err(Refused::Failed(format!("{} redirects more than {REDIRECTS_MAX} times", self.name(peer))).into())
    }

    /// Reads a whole body of at most `limit` bytes.
    pub async fn body(
        &self,
        mut response: Response,
        limit: usize,
        peer: Peer,
    ) -> Result<Vec<u8>, RequestError> {
        let mut body = Vec::new();
        let url = response.url().clone();
        while let Some(bytes) = response.chunk().await.map_err(|error| self.failure(&error, peer, &url))? {
            if body.len() + bytes.len() > limit {
                let why = format!("{} sent a response larger than {limit} bytes", self.name(peer));
                return Err(Refused::Failed(why).into());
            }
            body.extend_from_slice(&bytes);
        }
        Ok(body)
    }
}
