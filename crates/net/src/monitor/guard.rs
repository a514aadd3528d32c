//! Authentication at a monitoring listener with TLS: the handshake, bearer tokens, and reloading
//! their files. What a client may read is decided in [`super`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use pi_auth::Token;
use pi_auth::tls::{self, Material};
use pi_runtime::files;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::KEY;
use super::config::Tls;
use crate::listen::{RefusalLog, explain};
use crate::reload;

/// Attempts are not rate limited, so a token must be too long to guess.
const TOKEN_BYTES_MIN: usize = 32;

/// A file of `[monitor]` cannot be used. Never quotes a token.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot load the certificates in [monitor]")]
    Certificates(#[from] tls::Error),
    #[error("cannot load monitor.token_file")]
    TokenFile(#[from] files::Error),
    #[error(
        "monitor.token_file {path}: expected one token per line, each with at least {TOKEN_BYTES_MIN} \
         printable ASCII characters and no spaces{hint}. To generate one: `head -c 32 /dev/urandom | base64`"
    )]
    Tokens { path: PathBuf, hint: String },
}

pub(super) struct Guard {
    material: Arc<Material>,
    acceptor: TlsAcceptor,
    token_file: Option<PathBuf>,
    tokens: Mutex<Vec<Token>>,
    refused: RefusalLog,
}

impl Guard {
    pub(super) fn load(Tls { paths, token_file }: Tls) -> Result<Self, Error> {
        let material = Material::load(paths)?;
        let acceptor = TlsAcceptor::from(tls::monitor_config(&material)?);
        let tokens = token_file.as_deref().map(read_tokens).transpose()?.unwrap_or_default();
        Ok(Self { material, acceptor, token_file, tokens: tokens.into(), refused: RefusalLog::default() })
    }

    /// Logs why a handshake fails. The caller sets the deadline.
    pub(super) async fn handshake(&self, tcp: TcpStream, remote: SocketAddr) -> Option<TlsStream<TcpStream>> {
        let accepted = self.acceptor.accept(tcp).await;
        accepted.map_err(|error| self.refused.log(KEY, Some(remote), &explain(error))).ok()
    }

    /// Whether a request carries one of the tokens.
    pub(super) fn has_token(&self, headers: &HeaderMap) -> bool {
        let value = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        let Some((scheme, sent)) = value else { return false };
        let is_sent = |token: &Token| bool::from(token.expose().as_bytes().ct_eq(sent.trim().as_bytes()));
        scheme.eq_ignore_ascii_case("bearer") && self.tokens.lock().iter().any(is_sent)
    }

    /// Reloads certificates and tokens. Never returns.
    pub(super) async fn follow(&self) {
        tokio::join!(reload::follow_files(&self.material), self.follow_tokens());
    }

    async fn follow_tokens(&self) {
        let Some(path) = &self.token_file else { return };
        let mut logged = None;
        loop {
            reload::next_poll().await;
            let path = path.clone();
            let Ok(read) = tokio::task::spawn_blocking(move || read_tokens(&path)).await else { continue };
            let failure = read.as_ref().err().map(Error::to_string);
            // If the file cannot be read, drop all tokens: an operator who empties or deletes it
            // means to revoke them. Any other cause shows up as failing scrapes.
            let tokens = read.unwrap_or_else(|error| {
                if logged != failure {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(error, "cannot reload monitor.token_file; rejecting all bearer tokens");
                }
                Vec::new()
            });
            logged = failure;
            let mut current = self.tokens.lock();
            if !tokens.is_empty() && !current.iter().map(Token::expose).eq(tokens.iter().map(Token::expose)) {
                tracing::info!(count = tokens.len(), "reloaded the bearer tokens from monitor.token_file");
            }
            *current = tokens;
        }
    }
}

/// Checks that a server could use this file as `monitor.token_file`.
pub fn check_token_file(path: &Path) -> std::io::Result<()> {
    read_tokens(path).map(drop).map_err(std::io::Error::other)
}

fn read_tokens(path: &Path) -> Result<Vec<Token>, Error> {
    let bytes = files::read_private(path)?;
    let lines =
        str::from_utf8(&bytes).unwrap_or_default().lines().map(str::trim).filter(|line| !line.is_empty());
    let token =
        |line: &str| if line.len() >= TOKEN_BYTES_MIN { Token::new(line.to_owned()).ok() } else { None };
    let tokens: Option<Vec<_>> = lines.map(token).collect();
    let invalid = || Error::Tokens { path: path.to_owned(), hint: files::paste_hint(&*bytes) };
    tokens.filter(|tokens| !tokens.is_empty()).ok_or_else(invalid)
}
