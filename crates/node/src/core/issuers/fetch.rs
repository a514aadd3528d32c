//! Gets an OIDC issuer's keys once: from a file, from a configured URL, or through discovery. These
//! public keys verify the issuer's tokens. `issuers.rs` decides when to fetch them, and keeps them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use pi_auth::oidc::{KeySet, keys_url};
use pi_auth::{Token, pem};
use pi_net::https::{CertificateDer, Get, Url};
use pi_raft::Threads;
use pi_runtime::config::{Problem, Problems};
use pi_runtime::files::read_bounded;
use pi_types::text::paste_hint;
use zeroize::Zeroizing;

use super::config::Issuer;

/// The time limit for each of the two downloads: the discovery document and the key set.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Ten times the largest key set of the common issuers.
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// Enough for a system's whole bundle of CA certificates.
const CA_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The longest host name, with a scheme and a port.
const SERVER_CHARS_MAX: usize = 270;

/// Returns the keys, and the document that lists them. `threads` runs the read of `keys_file`, the
/// only source that the simulation tests use.
pub(super) async fn keys(issuer: &Issuer, threads: Threads) -> Result<(KeySet, String)> {
    match (&issuer.keys_file, &issuer.keys_url) {
        (Some(file), _) => off_runtime(threads, file, read_keys).await,
        (None, Some(url)) => get_keys(issuer, url).await.context("cannot fetch the signing keys at keys_url"),
        (None, None) => {
            let url = discover(issuer).await?;
            get_keys(issuer, &url).await.with_context(|| {
                format!(
                    "cannot fetch the signing keys at {}, the jwks_uri of the discovery document (keys_url \
                     overrides it)",
                    server_of(&url)
                )
            })
        }
    }
}

/// Checks that a reload can use the files of each new or changed issuer. A misspelt path would
/// otherwise replace an issuer that works. At a start, such a path only raises an alarm.
pub fn check_changed_files(new: &[Issuer], current: &[Issuer]) -> Result<(), Problems> {
    let mut problems = Problems::default();
    for issuer in new.iter().filter(|issuer| !current.contains(issuer)) {
        if let Err(error) = check_files(issuer) {
            problems.push(Problem::new("issuers", format!("issuer {}: {error:#}", issuer.name)));
        }
    }
    problems.finish()
}

/// Checks that the issuer's files can be read, without a request. Blocks.
fn check_files(issuer: &Issuer) -> Result<()> {
    issuer.keys_file.as_deref().map(read_keys).transpose()?;
    issuer.ca.as_deref().map(read_ca).transpose()?;
    issuer.token_file.as_deref().map(read_token).transpose()?;
    Ok(())
}

/// The scheme, host and port of a URL from an issuer. Its other parts could contain a secret.
fn server_of(url: &str) -> String {
    let server = Url::parse(url).map(|url| url.origin().ascii_serialization());
    server.map_or_else(|_| "an invalid URL".to_owned(), |it| it.chars().take(SERVER_CHARS_MAX).collect())
}

async fn get_keys(issuer: &Issuer, url: &str) -> Result<(KeySet, String)> {
    parse_keys(&get(issuer, url).await?)
}

fn parse_keys(document: &[u8]) -> Result<(KeySet, String)> {
    let text = pi_types::text::read(document).context("invalid key set")?;
    let set = KeySet::parse(text.as_bytes())
        .map_err(|error| anyhow::anyhow!("invalid key set: {error}{}", paste_hint(&*text)))?;
    Ok((set, text.to_string()))
}

async fn discover(issuer: &Issuer) -> Result<String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.url.trim_end_matches('/'));
    let document = get(issuer, &url).await.with_context(|| format!("cannot fetch {url}"))?;
    keys_url(&document, &issuer.url).with_context(|| format!("invalid discovery document at {url}"))
}

/// Reads the CA and the token for each request, because both are rotated.
async fn get(issuer: &Issuer, url: &str) -> Result<Vec<u8>> {
    let url = Url::parse(url)?;
    let ca = match &issuer.ca {
        Some(file) => Some(off_runtime(Threads::Real, file, read_ca).await?),
        None => None,
    };

    // A discovery document must not send the token to another server.
    let configured = Url::parse(issuer.keys_url.as_ref().unwrap_or(&issuer.url))?;
    let token = match &issuer.token_file {
        Some(file) if url.origin() == configured.origin() => {
            Some(off_runtime(Threads::Real, file, read_token).await?)
        }
        _ => None,
    };
    Ok(Get { url, token, ca, timeout: TIMEOUT, bytes_max: DOCUMENT_BYTES_MAX }.send().await?)
}

async fn off_runtime<T: Send + 'static>(
    threads: Threads,
    file: &Path,
    read: fn(&Path) -> Result<T>,
) -> Result<T> {
    let file = file.to_owned();
    threads.blocking(move || Ok(read(&file))).await?
}

fn read_keys(file: &Path) -> Result<(KeySet, String)> {
    parse_keys(&read(file, DOCUMENT_BYTES_MAX)?).with_context(|| format!("cannot use {}", file.display()))
}

fn read_ca(file: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let pem::Certificates { all, skipped } = pem::certificates(file, &read(file, CA_BYTES_MAX)?)?;
    if let Some(warning) = skipped {
        tracing::warn!("{warning}");
    }
    Ok(all)
}

fn read_token(file: &Path) -> Result<Token> {
    let bytes = read(file, DOCUMENT_BYTES_MAX)?;
    let unreadable = || format!("cannot read {}", file.display());
    let text = pi_types::text::read(&bytes).with_context(unreadable)?;
    Token::new(text.trim().to_owned())
        .map_err(|error| anyhow::anyhow!("{}: {error}{}", unreadable(), paste_hint(&*text)))
}

fn read(file: &Path, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>> {
    let unreadable = || format!("cannot read {}", file.display());
    // Opening a pipe would block until another process writes to it.
    ensure!(file.metadata().with_context(unreadable)?.is_file(), "{} is not a regular file", file.display());

    let opened = std::fs::File::open(file).with_context(unreadable)?;
    read_bounded(opened, bytes_max as u64).with_context(unreadable)
}
