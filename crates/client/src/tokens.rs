//! Finds and renews the OIDC tokens of a caller without a secret key.
//!
//! A person's tokens come from a login command (`command.rs`). A job or a pod uses the first of
//! these places: the variable `PI_TOKEN`, the file in `PI_TOKEN_FILE`, GitHub Actions' token
//! service (`github.rs`), and [`DEFAULT_FILE`]. A file is read for each attempt, because a kubelet
//! replaces it.

mod command;
mod exec_credential;
mod github;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_auth::jwt::Audience;
use pi_auth::oidc::{self, TOKEN_BYTES_MAX};
use pi_auth::{NoToken, TimelyTokenFuture, Token, TokenFuture, TokenSource};
use pi_net::https::Url;
use pi_runtime::files::read_bounded;
use pi_runtime::misplaced::check_path;
use pi_types::ClusterName;
use pi_types::phrases::ANY_ACCESS_KEY;
use zeroize::Zeroizing;

use self::command::Runner;
pub use self::exec_credential::ExecCredential;
pub(crate) use self::exec_credential::Gateway;
use self::github::Github;
use crate::credential::Credential;
use crate::hidden::Hidden;
use crate::model::keyless::{LoginCommand, credential_in};
use crate::options::Var;
use crate::private_file::plain;

/// Where a pod mounts its projected token, unless `PI_TOKEN_FILE` names another path.
const DEFAULT_FILE: &str = "/var/run/secrets/pi/token";
/// The encoding of `{"`, with which every JWT starts.
const JWT_START: &str = "eyJ";
/// Maximum size of a token file: the longest token in UTF-16, and as much white space again.
const FILE_BYTES_MAX: usize = 4 * TOKEN_BYTES_MAX;
/// The time limit of [`TokenSource::token`], whose caller gives no deadline.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);

/// A credential that logs in with an OIDC issuer's tokens, and where those come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Issued {
    /// A valid access key or `TENANT:NAME`. `None` if only a token's audience names the credential.
    name: Option<String>,
    /// The audience to request. By default it is derived from the cluster, the region and `name`.
    audience: Option<String>,
    place: TokenLocation,
}

/// Where the tokens come from.
#[derive(Debug, Clone, PartialEq, Eq)]
enum TokenLocation {
    Variable(Hidden),
    File(PathBuf),
    Github {
        url: Hidden,
        request_token: Hidden,
    },
    DefaultFile,
    Command(Box<LoginCommand>, Gateway),
    /// The program of a login command that the user has not accepted.
    RefusedCommand(String),
}

impl Issued {
    /// Chooses the place from the environment. Does no IO.
    pub(crate) fn by_platform(name: Option<String>, audience: Option<String>, var: Var<'_>) -> Self {
        let variable = variable(var).filter(|token| credential_in(token).is_none());
        let github = var("ACTIONS_ID_TOKEN_REQUEST_URL").zip(var("ACTIONS_ID_TOKEN_REQUEST_TOKEN"));

        let place = match (variable, var("PI_TOKEN_FILE"), github) {
            (Some(token), ..) => TokenLocation::Variable(token),
            (None, Some(file), _) => TokenLocation::File(file.into()),
            (None, None, Some((url, token))) => {
                TokenLocation::Github { url: Hidden::new(url), request_token: Hidden::new(token) }
            }
            (None, None, None) => TokenLocation::DefaultFile,
        };
        Self { name, audience, place }
    }

    /// The caller must have the user's consent to run `command`.
    pub(crate) fn by_command(
        name: Option<String>,
        audience: Option<String>,
        command: LoginCommand,
        gateway: Gateway,
    ) -> Self {
        Self { name, audience, place: TokenLocation::Command(Box::new(command), gateway) }
    }

    /// For a login command that the user has not accepted: each request for a token fails.
    pub(crate) fn by_refused_command(name: Option<String>, command: LoginCommand) -> Self {
        Self { name, audience: None, place: TokenLocation::RefusedCommand(command.command) }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    pub(crate) fn service(&self) -> Option<Url> {
        if let TokenLocation::Github { url, .. } = &self.place { Url::parse(url.expose()).ok() } else { None }
    }

    pub(crate) const fn has_command(&self) -> bool {
        matches!(self.place, TokenLocation::Command(..) | TokenLocation::RefusedCommand(_))
    }

    pub(crate) fn credential(self, cluster: ClusterName) -> Credential {
        let source =
            IssuerTokens { issued: self, cluster, github: Github::default(), runner: Runner::default() };
        Credential::Source(Arc::new(source))
    }
}

struct IssuerTokens {
    issued: Issued,
    cluster: ClusterName,
    github: Github,
    runner: Runner,
}

impl TokenSource for IssuerTokens {
    fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    fn token<'a>(&'a self, audience: &'a Audience) -> TokenFuture<'a> {
        let token = self.token_before(audience, Instant::now() + WAIT_DEFAULT);
        Box::pin(async { token.await.map_err(|failure| failure.to_string()) })
    }

    fn token_before<'a>(&'a self, of: &'a Audience, deadline: Instant) -> TimelyTokenFuture<'a> {
        let regional = move || self.audience(Some(of)).unwrap_or_else(|| format!("{of}/{ANY_ACCESS_KEY}"));
        Box::pin(async move {
            match &self.issued.place {
                TokenLocation::Variable(text) => parse(text.expose(), "PI_TOKEN"),
                TokenLocation::File(file) => read(file),
                TokenLocation::Github { url, request_token } => {
                    self.github.token(url, request_token, regional(), deadline.into()).await
                }
                TokenLocation::DefaultFile if Path::new(DEFAULT_FILE).exists() => {
                    read(Path::new(DEFAULT_FILE))
                }
                TokenLocation::DefaultFile => Err(NoToken::Invalid(format!(
                    "no OIDC token was found for this credential. In GitHub Actions, give the job the \
                     permission `id-token: write`. Elsewhere, set PI_TOKEN to a token for the audience {}. \
                     To read the token from a file instead, set PI_TOKEN_FILE (default: {DEFAULT_FILE})",
                    regional()
                ))),
                // The audience names no region, so that a person logs in once for all regions.
                TokenLocation::Command(command, gateway) => {
                    self.runner.token(command, gateway, self.audience(None), deadline.into()).await
                }
                TokenLocation::RefusedCommand(program) => Err(NoToken::Invalid(format!(
                    "the login command {program:?} was not run, because it is not in a configuration file of \
                     your own. If you trust the file that names it, add that file to your configuration: \
                     `unset PI_CONFIG; pi config import FILE --allow-exec`"
                ))),
            }
        })
    }

    fn forget(&self) {
        self.github.forget();
        self.runner.forget();
    }
}

impl IssuerTokens {
    /// The audience to request for one region, or for all. `None` if the settings do not reveal it.
    fn audience(&self, of: Option<&Audience>) -> Option<String> {
        let derived = |name| oidc::audience(&self.cluster, of.map(|of| &of.region), &name);
        self.issued.audience.clone().or_else(|| self.issued.name().map(derived))
    }
}

/// The value of `PI_TOKEN`. It is often a file's content, with a byte-order mark or a line break.
pub(crate) fn variable(var: Var<'_>) -> Option<Hidden> {
    let value = Zeroizing::new(var("PI_TOKEN")?);
    Some(Hidden::new(value.trim_start_matches('\u{feff}').trim()))
}

fn read(file: &Path) -> Result<Token, NoToken> {
    let shown = file.display().to_string();
    if shown.trim_start().starts_with(JWT_START) && !file.exists() {
        let cause = "PI_TOKEN_FILE must be the path of a file, but contains a token. Set PI_TOKEN instead";
        return Err(NoToken::Invalid(cause.to_owned()));
    }
    check_path(file).map_err(|why| NoToken::Invalid(format!("PI_TOKEN_FILE: {why}")))?;
    let failed = |why: String| NoToken::Invalid(format!("error reading the token in {shown}: {why}"));

    let bytes = std::fs::File::open(file)
        .and_then(|file| read_bounded(file, FILE_BYTES_MAX as u64))
        .map_err(|cause| failed(plain(&cause)))?;
    parse(&pi_types::text::read(&bytes).map_err(|why| failed(why.to_string()))?, &shown)
}

fn parse(text: &str, place: &str) -> Result<Token, NoToken> {
    checked(text).map_err(|why| NoToken::Invalid(format!("{place} does not contain a valid token: {why}")))
}

/// Parses a token, and names common mistakes, such as quotes around it. The error quotes nothing.
pub(crate) fn checked(text: &str) -> Result<Token, String> {
    let text = text.trim();
    let slip = match text.as_bytes() {
        [] => "it is empty",
        [b'"' | b'\'', ..] => "it is in quotes. Remove them, for example with `jq -r`",
        [b'{', ..] => "it is a JSON object. Use only the field with the token, for example `jq -r .value`",
        [b'`', ..] => "it is in backticks or a Markdown code fence. Remove them",
        [b'$', ..] => "it is the name of a variable, which was not expanded",
        [b'/', ..] => "it is a path. To read the token from a file, set PI_TOKEN_FILE",
        _ if text.starts_with("Bearer ") => "remove the word \"Bearer\" before it",
        _ => return Token::new(text.to_owned()).map_err(|invalid| invalid.to_string()),
    };
    Err(slip.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_with_a_token_is_explained_without_the_token() {
        let misplaced = read(Path::new("eyJcanary.e30.c2ln")).err().expect("no such file").to_string();
        assert!(misplaced.contains("Set PI_TOKEN") && !misplaced.contains("canary"), "{misplaced}");

        for (text, cause) in [
            ("\n", "empty"),
            ("\"canary\"", "in quotes"),
            (r#"{"value": "canary"}"#, "JSON object"),
            ("$canary", "not expanded"),
            ("/run/canary", "PI_TOKEN_FILE"),
            ("Bearer canary", "remove the word"),
        ] {
            let error = checked(text).err().expect(cause);
            assert!(error.contains(cause) && !error.contains("canary"), "{error}");
        }
    }
}
