//! The `Authorization` header of a session's requests: none, a basic login, or a bearer token.
//!
//! The registry's first challenge selects the scheme. All requests of a session have the same scope
//! and share one token, which is renewed before it expires and after a 401.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_types::docker_config::Entry;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Method, Response, StatusCode, Url};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::HUB_API;
use crate::challenge::{self, Challenge};
use crate::{Peer, Refused, RequestError, Session, TokenServers, time};

/// Registries whose token server is known to be on another host. A common parent domain would prove
/// nothing, because hosting providers share theirs among strangers.
const KNOWN_TOKEN_SERVERS: [(&str, &str); 2] =
    [(HUB_API, "auth.docker.io"), ("registry.gitlab.com", "gitlab.com")];
/// Maximum size of a token response. A token must fit into a header, which is a few kilobytes.
const TOKEN_BYTES_MAX: usize = 64 * 1024;
/// The lifetime of a token without `expires_in`, as in Docker's token authentication specification.
const LIFE_DEFAULT: Duration = Duration::from_secs(60);
/// The cap on a token's lifetime. No pull takes longer.
const LIFE_MAX: Duration = Duration::from_secs(86_400);
/// A token is renewed this long before it expires, so that it is still valid when a request
/// arrives. The margin is at most a quarter of the lifetime.
const RENEW_BEFORE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct State {
    /// `None` until the registry demands a login or a token.
    pub header: Option<HeaderValue>,
    /// The server whose redirect has kept the login from being used for `header`.
    pub redirected_by: Option<Peer>,
    /// Whether `header` is a basic login that the registry has not asked for.
    pub is_unasked: bool,
    /// Where tokens come from, with scope and service in the query.
    token_url: Option<Url>,
    renew_at: Option<Instant>,
}

impl State {
    /// Whether a token server has issued the token in `header`.
    pub(crate) fn has_token(&self) -> bool {
        self.renew_at.is_some()
    }
}

#[derive(Deserialize)]
struct Token {
    #[serde(default, deserialize_with = "wiped")]
    token: Option<Zeroizing<String>>,
    #[serde(default, deserialize_with = "wiped")]
    access_token: Option<Zeroizing<String>>,
    /// Seconds; some servers write them as text.
    #[serde(default)]
    expires_in: Value,
    #[serde(default)]
    issued_at: Value,
}

impl Session<'_> {
    /// The header for the next request. Renews a token that is about to expire.
    pub(crate) async fn authorization(&self) -> Result<Option<HeaderValue>, RequestError> {
        let mut state = self.auth.lock().await;
        if state.renew_at.is_some_and(|at| Instant::now() >= at) {
            self.renew(&mut state).await?;
        }
        Ok(state.header.clone())
    }

    /// Answers the challenges to a request with the header `sent`. Returns whether to repeat it.
    pub(crate) async fn answer(
        &self,
        challenges: Vec<Challenge>,
        sent: Option<HeaderValue>,
    ) -> Result<bool, RequestError> {
        let mut state = self.auth.lock().await;
        if state.header != sent {
            // A concurrent request has logged in meanwhile.
            return Ok(true);
        }

        // A registry that offers both schemes expects a token.
        let mut first_refusal = None;
        for challenge in challenges.iter().filter(|challenge| challenge.scheme == "bearer") {
            let Some(realm) = challenge.param("realm").and_then(|realm| Url::parse(realm).ok()) else {
                continue;
            };
            if let Err(why) = self.may_log_in(&realm) {
                first_refusal.get_or_insert(why);
                continue;
            }
            state.token_url = Some(self.token_url(realm, challenge));
            state.is_unasked = false;
            self.renew(&mut state).await?;
            return Ok(true);
        }

        // No token server can be used, so fall back to basic authentication.
        if !challenges.iter().any(|challenge| challenge.scheme == "basic") {
            return first_refusal.map_or(Ok(false), |why| Err(Refused::Failed(why).into()));
        }
        let Some(credential) = self.credential else { return Ok(false) };
        *state = State { header: Some(basic(credential)?), ..State::default() };
        Ok(state.header != sent)
    }

    /// Makes the next request carry the login without a challenge. Returns whether there is a
    /// login.
    pub(crate) async fn use_basic_unasked(&self) -> Result<bool, Refused> {
        let header = self.credential.map(basic).transpose()?;
        *self.auth.lock().await = State { header, is_unasked: true, ..State::default() };
        Ok(self.credential.is_some())
    }

    /// Answers a bearer challenge of a server other than the registry. The token is requested
    /// without the login, because that server chooses the token server.
    pub(crate) async fn anonymous_token(
        &self,
        response: &Response,
        peer: Peer,
    ) -> Result<Option<HeaderValue>, RequestError> {
        if response.status() != StatusCode::UNAUTHORIZED || peer == Peer::Registry {
            return Ok(None);
        }

        let challenges = challenge::of(response.headers());
        let token_url =
            challenges.iter().filter(|challenge| challenge.scheme == "bearer").find_map(|challenge| {
                let realm =
                    Url::parse(challenge.param("realm")?).ok().filter(|realm| self.is_allowed(realm))?;
                Some(self.token_url(realm, challenge))
            });
        let mut state = State { token_url, ..State::default() };
        self.fetch_token(&mut state, None, peer).await?;
        Ok(state.header)
    }

    /// Whether the login may be sent to a token server. The error includes the remedy.
    pub(crate) fn may_log_in(&self, realm: &Url) -> Result<(), String> {
        let server = self.name(Peer::TokenServer);
        let base = &self.base;
        let settings = &self.connections.settings;
        if !self.is_allowed(realm) {
            return Err(format!(
                "refusing to send the registry login to {server}, which uses plain HTTP. Configure the \
                 registry with an https:// token server URL. Or allow plain HTTP: add the token server's \
                 HOST:PORT to {}",
                settings.options.insecure
            ));
        }
        let TokenServers::Listed { hosts, option } = &settings.token_servers else { return Ok(()) };
        let host = realm.host_str().unwrap_or_default();
        let is_known = base.host_str().is_some_and(|own| KNOWN_TOKEN_SERVERS.contains(&(own, host)));
        let with_port = format!("{host}:{}", realm.port_or_known_default().unwrap_or_default());
        let is_listed =
            hosts.iter().any(|it| it.eq_ignore_ascii_case(host) || it.eq_ignore_ascii_case(&with_port));
        if is_known || is_listed || base.host_str() == Some(host) {
            return Ok(());
        }

        // A registry whose root is open names its token server only for a repository.
        let of_repository =
            self.repository.map(|name| format!(" {base}{name}/tags/list")).unwrap_or_default();
        Err(format!(
            "refusing to send the registry login to {server}, which is on a different host than the \
             registry. If you trust the token server, add its HOST or HOST:PORT to {option}. Its address \
             appears after `realm=` in the output of `curl -sSi {base}{of_repository}`, which needs \
             --cacert FILE for a private CA"
        ))
    }

    pub(crate) fn token_url(&self, mut realm: Url, challenge: &Challenge) -> Url {
        let pull = self.repository.map(|name| format!("repository:{name}:pull"));
        // The challenge may name more scopes, such as the real name of an aliased repository.
        let others = challenge.param("scope").unwrap_or_default().split_whitespace();
        for scope in pull.as_deref().into_iter().chain(others.filter(|other| Some(*other) != pull.as_deref()))
        {
            realm.query_pairs_mut().append_pair("scope", scope);
        }
        if let Some(service) = challenge.param("service") {
            realm.query_pairs_mut().append_pair("service", service);
        }
        realm
    }

    /// Gets a token, with the session's login if it has one.
    async fn renew(&self, state: &mut State) -> Result<(), RequestError> {
        self.fetch_token(state, self.credential, Peer::TokenServer).await
    }

    /// Gets a token if `state` has a token server. Errors name that server as `peer`.
    async fn fetch_token(
        &self,
        state: &mut State,
        login: Option<&Entry>,
        peer: Peer,
    ) -> Result<(), RequestError> {
        let Some(url) = state.token_url.clone() else { return Ok(()) };
        let login = login.map(basic).transpose()?;
        let headers = HeaderMap::from_iter(login.map(|value| (AUTHORIZATION, value)));
        let requested_at = Instant::now();
        let response = self.send(peer, Method::GET, url.clone(), headers).await?;
        state.redirected_by =
            (self.credential.is_some() && response.url().origin() != url.origin()).then_some(peer);
        if !response.status().is_success() {
            return Err(self.refusal(&response, peer, state));
        }
        let now = time::now(response.headers());
        let no_token = || Refused::Unclear(format!("{} did not return a token", self.name(peer)));
        let bytes = Zeroizing::new(self.body(response, TOKEN_BYTES_MAX, peer).await?);
        let (header, renew_after) = read_token(&bytes, now).ok_or_else(no_token)?;
        state.header = Some(header);
        state.renew_at = Some(requested_at + renew_after);
        Ok(())
    }
}

/// Parses a token server's response. Returns the header with the token, and the time until its
/// renewal. `now` is by the token server's clock.
pub(crate) fn read_token(body: &[u8], now: jiff::Timestamp) -> Option<(HeaderValue, Duration)> {
    let answer: Token = serde_json::from_slice(body).ok()?;
    let life = answer.life(now);
    let token = [answer.token, answer.access_token].into_iter().flatten().find(|token| !token.is_empty())?;
    Some((header("Bearer", &token)?, life - RENEW_BEFORE.min(life / 4)))
}

impl Token {
    /// The remaining lifetime. `now` is by the token server's clock.
    fn life(&self, now: jiff::Timestamp) -> Duration {
        let seconds = self.expires_in.as_f64().or_else(|| self.expires_in.as_str()?.parse().ok());
        let life = seconds.filter(|seconds| *seconds > 0.0).map(Duration::try_from_secs_f64);
        let life = life.map_or(LIFE_DEFAULT, |parsed| parsed.unwrap_or(LIFE_MAX).min(LIFE_MAX));
        let issued = self.issued_at.as_str().and_then(time::parse);
        let age = issued.map_or(Duration::ZERO, |issued| time::between(issued, now));
        // If a new token seems expired, a clock is wrong, so ignore `issued_at`.
        if age < life { life - age } else { life }
    }
}

/// Deserializes a string that is wiped when dropped.
fn wiped<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Zeroizing<String>>, D::Error> {
    Ok(Option::deserialize(from)?.map(Zeroizing::new))
}

fn basic(credential: &Entry) -> Result<HeaderValue, Refused> {
    let both = Zeroizing::new(format!("{}:{}", credential.username(), credential.password()));
    let encoded = Zeroizing::new(STANDARD.encode(both.as_bytes()));
    header("Basic", &encoded).ok_or_else(|| {
        Refused::failed("the registry login contains characters that are invalid in an HTTP header")
    })
}

/// A header that no log shows. `None` if the secret has characters that a header cannot hold.
fn header(scheme: &str, secret: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&Zeroizing::new(format!("{scheme} {secret}"))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_lifetime_follows_expires_in_and_issued_at() {
        let now = time::parse("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        for (answer, seconds) in [
            (r#"{"expires_in":2}"#, 2),
            (r#"{"expires_in":"300"}"#, 300),
            ("{}", 60),
            (r#"{"expires_in":0}"#, 60),
            (r#"{"expires_in":null,"issued_at":null}"#, 60),
            (r#"{"expires_in":1e300}"#, 86_400),
            (r#"{"expires_in":300,"issued_at":"1994-11-06T08:48:37Z"}"#, 240),
            (r#"{"issued_at":"1994-11-06T08:49:07.5+00:00"}"#, 30),
            // Clock skew.
            (r#"{"expires_in":300,"issued_at":"1994-11-06T09:00:00Z"}"#, 300),
            (r#"{"expires_in":300,"issued_at":"1994-11-06T08:00:00Z"}"#, 300),
        ] {
            let token: Token = serde_json::from_str(answer).unwrap();
            assert_eq!(token.life(now).as_secs(), seconds, "{answer}");
        }
    }
}
