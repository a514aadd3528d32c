//! Tests a login against its registry, for `--verify`, `pi secret verify` and `pi integrate`.
//!
//! This is the only place that sends a login which the registry has not demanded.
//!
//! **Invariant:** a check ends at the first 401, 403 or 429 in answer to the login, because
//! registries lock an account after a few failed logins.

use std::time::Duration;

use pi_types::docker_config::Entry;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Response, Url};
use serde::de::IgnoredAny;

use crate::{Connections, MANIFESTS, Peer, Refused, Session, challenge};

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
    /// The registry also answers without a login, so the login was not tested.
    Open,
    /// The registry redirects to another server, so the login was not tested. Has the message.
    Redirected(String),
    /// The registry accepted a token, but from a server that got no login. Has the message.
    Unproven(String),
}

/// Why a check failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckError {
    /// The cause.
    pub refused: Refused,
    /// Whether the token server had issued a token for the image. After a 401 or 403, the login may
    /// then be right, and only lack the permission.
    pub has_token: bool,
}

impl From<Refused> for CheckError {
    fn from(refused: Refused) -> Self {
        Self { refused, has_token: false }
    }
}

/// When a registry whose root answers without a login is offered the login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Only if the root's answer has a challenge, which a pulling program may follow too.
    IfChallenged,
    /// Also without a challenge, as Basic over HTTPS. This can reveal a wrong password.
    EvenUnasked,
}

/// The test of one login. No `Debug`: it holds a password.
pub struct Check<'a> {
    /// The connections, with the rules for TLS and for token servers.
    pub connections: &'a Connections,
    /// The registry, written as in image names.
    pub registry: &'a str,
    /// The login to test.
    pub login: &'a Entry,
    /// When an open registry gets the login.
    pub offer: Offer,
    /// The limit for each request of the test, including its login and its redirects.
    pub timeout: Duration,
    /// The option that raises `timeout`, for messages.
    pub timeout_option: Option<&'static str>,
}

impl Check<'_> {
    /// Checks that the registry accepts the login and lets it pull `wanted`. Downloads no layers.
    pub async fn run(&self, wanted: Option<Wanted<'_>>) -> Result<Checked, CheckError> {
        if let Some(wanted) = wanted
            && self.pull_proves_login(wanted).await?
        {
            return Ok(Checked::Accepted);
        }

        let mut session = self.session(None, Some(self.login))?;
        let (checked, response) = match self.root(&session).await {
            // This 404 is for the API's root. As an error, the caller would report a missing image.
            Err(refused) if wanted.is_some() && refused.status() == Some(404) => return Ok(Checked::Open),
            answered => answered?,
        };

        // zot's root is open as soon as one repository is public, but it refuses a wrong password.
        // Any other answer to the offer proves nothing, because an open registry gives it too.
        session.follows_redirects = false;
        if checked == Checked::Open
            && let Err(Refused::Status(code @ (401 | 403))) =
                self.in_time(&session, offer_login(&session, response, self.offer)).await
        {
            return Err(Refused::Login(code).into());
        }
        Ok(checked)
    }

    /// Tests the login at the API's root, and sends it only if the registry demands it. After a
    /// refused image, this shows whether the login or the image is the cause.
    pub async fn without_image(&self) -> Result<Checked, Refused> {
        let (checked, _) = self.root(&self.session(None, Some(self.login))?).await?;
        Ok(checked)
    }

    /// Fails unless the login can pull the image. Returns whether that proves the login.
    async fn pull_proves_login(&self, wanted: Wanted<'_>) -> Result<bool, CheckError> {
        let session = self.session(Some(wanted.repository), Some(self.login))?;
        match self.image(&session, wanted).await {
            // Harbor answers a wrong password with an anonymous token, which can pull public
            // images. So the pull proves the login only if it fails without one.
            Ok(Checked::Accepted | Checked::Unproven(_)) => {
                let anonymous = self.session(Some(wanted.repository), None)?;
                Ok(matches!(self.image(&anonymous, wanted).await, Err(Refused::Status(401 | 403 | 404))))
            }
            Ok(Checked::Open | Checked::Redirected(_)) => Ok(false),
            Err(Refused::Status(400)) if matches!(self.without_image().await, Err(Refused::Login(_))) => {
                Err(Refused::Login(400).into())
            }
            Err(refused) => Err(CheckError { refused, has_token: session.auth.lock().await.has_token() }),
        }
    }

    async fn root(&self, session: &Session<'_>) -> Result<(Checked, Response), Refused> {
        match self.in_time(session, request(session, Method::GET, &session.base, "*/*")).await {
            Ok(response) => Ok((proved(session, response.url()).await, response)),
            Err(Refused::Status(code @ (400 | 401 | 403))) => Err(Refused::Login(code)),
            Err(refused) => Err(refused),
        }
    }

    async fn image(&self, session: &Session<'_>, wanted: Wanted<'_>) -> Result<Checked, Refused> {
        self.in_time(session, request_image(session, wanted.version)).await
    }

    fn session<'s>(
        &'s self,
        repository: Option<&'s str>,
        login: Option<&'s Entry>,
    ) -> Result<Session<'s>, Refused> {
        Session::new(self.connections, self.registry, repository, login)
    }

    /// Runs the `work` of a session. After the timeout, blames the server that has not responded.
    async fn in_time<T>(
        &self,
        session: &Session<'_>,
        work: impl Future<Output = Result<T, Refused>>,
    ) -> Result<T, Refused> {
        pi_net::dns::timeout(self.timeout, work).await.unwrap_or_else(|| {
            let seconds = self.timeout.as_secs_f64();
            let remedy = self.timeout_option.map(|option| format!(". To wait longer, use {option}"));
            let remedy = remedy.unwrap_or_default();
            Err(session.timed_out(|server| format!("{server} did not respond within {seconds} s{remedy}")))
        })
    }
}

/// Requests the manifest of `version`, or else the repository's list of tags.
async fn request_image(session: &Session<'_>, version: Option<&str>) -> Result<Checked, Refused> {
    let (method, url, accept, expected) = match version {
        None => (Method::GET, session.url("tags/list?n=1")?, "application/json", "a list of tags"),
        // Unlike GET, HEAD does not count against Docker Hub's rate limit.
        Some(version) => {
            (Method::HEAD, session.url(&format!("manifests/{version}"))?, MANIFESTS, "a manifest")
        }
    };

    // Some registries do not support HEAD, and only a body shows what an unexpected type means.
    // The types of manifests end in `+json`, while any server may claim `application/json`.
    let mut result = request(session, method.clone(), &url, accept).await;
    let needs_get = match &result {
        Ok(response) => !content_type(response).contains("+json"),
        Err(refused) => matches!(refused.status(), Some(400 | 405 | 501)),
    };
    if method == Method::HEAD && needs_get {
        result = request(session, Method::GET, &url, accept).await;
    }

    let response = result?;
    let checked = proved(session, response.url()).await;
    if is_web_page(response).await {
        return Err(Refused::Unclear(format!(
            "{} answers with a web page instead of {expected}, so no image can be pulled. Check the \
             registry's address, and any sign-in proxy in front of the registry",
            session.registry
        )));
    }
    Ok(checked)
}

/// Sends the login to a registry whose root has given the `open` response without one.
async fn offer_login(session: &Session<'_>, open: Response, offer: Offer) -> Result<(), Refused> {
    let challenges = challenge::of(open.headers());
    if *open.url() != session.base || is_web_page(open).await {
        return Ok(());
    }

    let has_login = if challenges.is_empty() {
        offer == Offer::EvenUnasked && session.base.scheme() == "https" && session.use_basic_unasked().await?
    } else {
        session.answer(challenges, None).await.map_err(|failure| failure.refused)?
    };
    if has_login {
        request(session, Method::GET, &session.base, "*/*").await?;
    }
    Ok(())
}

async fn request(
    session: &Session<'_>,
    method: Method,
    url: &Url,
    accept: &'static str,
) -> Result<Response, Refused> {
    session.request(method, url, accept, 0).await.map_err(|failure| failure.refused)
}

/// What a successful response from `url` proves about the session's login.
async fn proved(session: &Session<'_>, url: &Url) -> Checked {
    let auth = session.auth.lock().await;
    match (&auth.header, auth.redirected_by) {
        (Some(_), None) => Checked::Accepted,
        (Some(_), Some(peer)) => Checked::Unproven(session.redirect(peer, "so the login may be untested")),
        (None, _) if session.peer(url) == Peer::Registry => Checked::Open,
        (None, _) => Checked::Redirected(session.redirect(Peer::Registry, "so the login was not tested")),
    }
}

/// Whether a response is a web page: HTML, or any other text that no registry would send. The body
/// decides if it can, because servers mislabel both JSON and HTML.
async fn is_web_page(mut response: Response) -> bool {
    let start = response.chunk().await.ok().flatten().unwrap_or_default();
    // The first chunk may end in the middle of the JSON.
    let is_json_or_empty = serde_json::from_slice::<IgnoredAny>(&start).err().is_none_or(|it| it.is_eof());
    match start.trim_ascii_start().first() {
        Some(b'{') if is_json_or_empty => false,
        Some(b'<') => true,
        // Quay's root has the type of a web page, but also the header of a registry.
        _ if response.headers().contains_key("docker-distribution-api-version") => false,
        _ => !is_json_or_empty || content_type(&response).contains("html"),
    }
}

/// The response's type in lower case. Empty if it has none.
fn content_type(response: &Response) -> String {
    let header = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    header.unwrap_or_default().to_ascii_lowercase()
}
