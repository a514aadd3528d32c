//! Reads PEM for every program. `rustls-pki-types` parses the blocks.
//!
//! Text outside the blocks is ignored. A block that is no certificate is skipped, and the caller
//! reports that. Only a file without a usable block is refused. No message quotes a file's content.

use std::io;
use std::path::{Path, PathBuf};

use pi_runtime::files;
use pi_types::text::{NotText, PEM_BEGIN, ascii_format, paste_hint};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

const CONVERT: &str = "To convert other formats with openssl, see \
    /usr/share/doc/pi-secrets/reference/files.md#certificates-and-keys";

/// Why a file is refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file's encoding is not supported.
    #[error("{0}: {1}")]
    Encoding(PathBuf, NotText),
    /// The file has no usable block of the expected type.
    #[error("{path}: contains no valid PEM block of type {label}{hint}. {CONVERT}")]
    Missing {
        /// The file.
        path: PathBuf,
        /// The expected type, such as `CERTIFICATE`.
        label: &'static str,
        /// See [`paste_hint`].
        hint: String,
    },
}

/// The certificates of one file.
#[derive(Debug, Default)]
pub struct Certificates {
    /// In the file's order.
    pub all: Vec<CertificateDer<'static>>,
    /// A warning if the file also has binary data, or a block that is no certificate or key.
    pub skipped: Option<String>,
}

/// Parses the bytes of the file at `path`. The result has at least one certificate.
pub fn certificates(path: &Path, bytes: &[u8]) -> Result<Certificates, Error> {
    let text = decode(bytes).map_err(|why| Error::Encoding(path.into(), why))?;
    let parsed = Vec::from_iter(blocks(&text).filter(|block| !is_key(block)).map(certificate));
    let has_skipped = parsed.contains(&None) || text.contains('\0');

    let all = Vec::from_iter(parsed.into_iter().flatten());
    if all.is_empty() {
        return Err(missing(path, "CERTIFICATE", &text));
    }
    let warning = || {
        format!("a part of {} is skipped, because it is no valid PEM certificate. {CONVERT}", path.display())
    };
    Ok(Certificates { all, skipped: has_skipped.then(warning) })
}

/// The first private key in the bytes of the file at `path`.
pub fn private_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, Error> {
    let text = decode(bytes).map_err(|why| Error::Encoding(path.into(), why))?;
    let key = blocks(&text).find_map(|block| PrivateKeyDer::from_pem_slice(block.as_bytes()).ok());
    key.ok_or_else(|| missing(path, "PRIVATE KEY", &text))
}

/// Reads a file, whatever its owner and mode, as text for other programs. Plain PEM stays as it is.
pub fn read(path: &Path) -> io::Result<String> {
    let text = decode(&files::read(path)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    Ok(text.to_string())
}

/// Decodes a file, and puts each `-----BEGIN` on its own line: `cat` adds no line break after a
/// file that lacks one. A block that is commented out stays a comment.
fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let bytes = ascii_format(bytes)?;
    // An invalid byte becomes three. Growing the buffer would leave an unwiped copy behind.
    let mut text = Zeroizing::new(String::with_capacity(bytes.len() * 3));
    let lossy = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());

    for line in lossy.split_inclusive(['\n', '\r']) {
        match line.find(PEM_BEGIN) {
            Some(at @ 1..) if !line.trim_start().starts_with('#') => {
                text.extend([&line[..at], "\n", &line[at..]]);
            }
            _ => text.push_str(line),
        }
    }
    Ok(text)
}

/// Each block with the text after it. They are parsed apart, so that a broken one spoils no other.
fn blocks(text: &str) -> impl Iterator<Item = &str> {
    let begins_line = |at: &usize| *at == 0 || text[..*at].ends_with(['\n', '\r']);
    let starts = Vec::from_iter(text.match_indices(PEM_BEGIN).map(|(at, _)| at).filter(begins_line));
    let ends = starts.clone().into_iter().skip(1).chain([text.len()]);
    starts.into_iter().zip(ends).map(|(start, end)| &text[start..end])
}

/// One file may hold both a chain and its key.
fn is_key(block: &str) -> bool {
    block.split(['\n', '\r']).next().is_some_and(|begin| begin.contains("PRIVATE KEY"))
}

/// Checks the content too, because Windows labels PKCS#7 as a certificate.
fn certificate(block: &str) -> Option<CertificateDer<'static>> {
    let der = CertificateDer::from_pem_slice(block.as_bytes()).ok()?;
    webpki::anchor_from_trusted_cert(&der).is_ok().then_some(der)
}

fn missing(path: &Path, label: &'static str, text: &str) -> Error {
    // The lines of a binary file mean nothing.
    let hint = if text.contains('\0') { String::new() } else { paste_hint(text) };
    Error::Missing { path: path.into(), label, hint }
}

#[cfg(test)]
mod tests;
