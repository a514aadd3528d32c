//! Why a request to a registry failed, and whether a retry may help.

use std::time::Duration;

use reqwest::StatusCode;

/// Why one attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The registry answered with this HTTP status. If there is a login, it was used.
    Status(u16),
    /// The registry answered with this status and did not ask for the login, which was not used.
    Unasked(u16),
    /// A test has found that the status 400, 401 or 403 is due to the login, and not to an image.
    Login(u16),
    /// A failure that may depend on the login, such as a missing token. Try the next login.
    Unclear(String),
    /// The registry has served the image's tag, but lacks a part of the image.
    Incomplete(String),
    /// The registry redirects to another server, which gets no login and refuses the request.
    Redirected(String),
    /// The registry or its token server denies access, and a redirect has kept the login from it.
    LoginWithheld(String),
    /// A failure that no other login would avoid, such as a network or TLS error. Try no more.
    Failed(String),
    /// Like [`Self::Failed`], for the connection to a token server or a storage host.
    Unreachable {
        /// The cause and the remedy, without the server's name.
        why: String,
        /// The server's `HOST:PORT`. It is text from the registry, so no pod's status may have it.
        address: String,
    },
}

impl Refused {
    /// [`Self::Failed`] with a fixed message.
    pub fn failed(why: &str) -> Self {
        Self::Failed(why.to_owned())
    }

    /// The registry's HTTP status, whether or not the login was used.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status(code) | Self::Unasked(code) | Self::Login(code) => Some(*code),
            _ => None,
        }
    }
}

/// A status as Go programs write it: `401 Unauthorized`.
pub fn status(code: u16) -> String {
    let name = StatusCode::from_u16(code).ok().and_then(|status| status.canonical_reason());
    name.map_or_else(|| format!("HTTP status {code}"), |name| format!("{code} {name}"))
}

/// One request that failed.
#[derive(Debug)]
pub struct RequestError {
    /// The cause.
    pub refused: Refused,
    /// Whether a retry may succeed.
    pub retry: Retry,
    /// Whether the status was 404, from the registry or from a server that it redirects to.
    pub is_not_found: bool,
}

impl RequestError {
    /// A failure other than a missing file.
    pub fn new(refused: Refused, retry: Retry) -> Self {
        Self { refused, retry, is_not_found: false }
    }
}

/// Whether the same request may succeed soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// A retry would fail the same way.
    Never,
    /// The connection failed. Retry only if the registry answered an earlier request of this
    /// session: it is then probably restarting, and not misspelt or unreachable.
    IfReached,
    /// After a pause.
    Soon,
    /// After the server's `Retry-After`.
    After(Duration),
}

impl From<Refused> for RequestError {
    fn from(refused: Refused) -> Self {
        Self::new(refused, Retry::Never)
    }
}
