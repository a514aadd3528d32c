//! Reads PEM for every program, and names the other formats in which CAs deliver their files.
//!
//! People join such files with `cat`, so the parts may have different encodings, or lack their
//! final line break. All these are read. A part in another format is [`skipped`], and the caller
//! reports that. No message quotes a file's content.

use std::io;
use std::path::{Path, PathBuf};

use pi_runtime::files;
use pi_types::terminal::shell_path;
use pi_types::text::{PEM_BEGIN, ascii_format, paste_hint};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

const PEM_END: &str = "-----END ";

/// A file has no PEM block of the expected type, or a broken one.
#[derive(Debug, thiserror::Error)]
#[error("{path}: contains no valid PEM block of type {label}{hint}")]
pub struct Missing {
    path: PathBuf,
    /// The expected type, such as `CERTIFICATE`.
    pub label: &'static str,
    hint: String,
}

/// A format that is not read: texts that identify it, its name, and the arguments of `openssl`
/// that convert it. The binary texts are the ends of object identifiers, or the start of a version.
type Format = (&'static [&'static str], &'static str, &'static str);

/// A container comes before the formats that it can contain.
const CERTIFICATE_FORMATS: [Format; 6] = [
    (&["\r\x01\x07\x02"], "binary PKCS#7", "pkcs7 -inform der -print_certs -in FILE"),
    (&["\r\x01\x07\x01"], PKCS12, "pkcs12 -nokeys -in FILE"),
    (&["\x06\x03U\x04"], "binary DER", "x509 -inform der -in FILE"),
    // Windows labels PKCS#7 as a certificate, so this also looks for its identifier in base64.
    (&["BEGIN PKCS7", "KoZIhvcNAQcC"], "PKCS#7", "pkcs7 -print_certs -in FILE"),
    (
        &["BEGIN TRUSTED CERT", "BEGIN X509 CERT"],
        "a TRUSTED CERTIFICATE or X509 CERTIFICATE",
        ONLY_CERTIFICATES,
    ),
    (&["Proc-Type: 4,ENCRYPTED"], "joined with a key that has a passphrase", ONLY_CERTIFICATES),
];
const KEY_FORMATS: [Format; 3] = [
    (&["\r\x01\x07\x01"], PKCS12, "pkcs12 -nocerts -nodes -in FILE"),
    (&["\x02\x01", "\r\x01\x05"], "binary DER", "pkey -inform der -in FILE"),
    (&["ENCRYPTED"], "encrypted with a passphrase", "pkey -in FILE"),
];
const PKCS12: &str = "binary PKCS#12 (an old one also needs the option -legacy)";
const ONLY_CERTIFICATES: &str = "crl2pkcs7 -nocrl -certfile FILE | openssl pkcs7 -print_certs";
const MISPLACED: &str = "Each block needs a line `-----BEGIN` and a line `-----END`, without indentation";

/// Converts a file's bytes to text that any PEM parser reads completely. Plain PEM stays as it is.
pub fn normalize(bytes: &[u8]) -> Zeroizing<String> {
    let mut bytes = ascii_format(bytes).unwrap_or_else(|_| Zeroizing::new(bytes.to_vec()));
    // Without its byte-order mark and its NUL bytes, a part in UTF-16 is ASCII.
    bytes.retain(|byte| !matches!(byte, 0 | 0xfe | 0xff));

    let mut text = Zeroizing::new(String::with_capacity(bytes.len() * 2));
    for line in String::from_utf8_lossy(&bytes).split_inclusive(['\n', '\r']) {
        match line.find(PEM_BEGIN).filter(|_| line.starts_with(PEM_END)) {
            Some(at) => text.extend([&line[..at], "\n", &line[at..]]),
            None => text.push_str(line),
        }
    }
    text
}

/// Reads and [normalizes](normalize) a file, whatever its owner and mode.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(normalize(&files::read(path)?).to_string())
}

/// The certificates in the bytes of the file at `path`, in order. There is at least one.
pub fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, Missing> {
    let text = normalize(bytes);
    let mut all: Vec<_> =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().unwrap_or_default();
    // PKCS#7 with a certificate's label begins with an object identifier.
    all.retain(|der| der.get(4..6) != Some(b"\x06\x09"));
    if all.is_empty() {
        let hint = hint(path, &text, &CERTIFICATE_FORMATS, "new.crt");
        return Err(Missing { path: path.into(), label: "CERTIFICATE", hint });
    }
    Ok(all)
}

/// The first private key in the bytes of the file at `path`.
pub fn private_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, Missing> {
    let text = normalize(bytes);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        let hint = hint(path, &text, &KEY_FORMATS, "new.key");
        Missing { path: path.into(), label: "PRIVATE KEY", hint }
    })
}

/// A warning if [`certificates`] skips a part of the file that holds a certificate.
pub fn skipped(path: &Path, bytes: &[u8]) -> Option<String> {
    let (text, path) = (normalize(bytes), path.display());
    match format_of(&text, &CERTIFICATE_FORMATS) {
        Some((_, name, arguments)) => Some(format!(
            "a part of {path} is skipped, because it is {name}. Convert the FILE that this part came from with \
             `openssl {arguments} -out new.crt`, and use new.crt in its place"
        )),
        None => has_misplaced_marker(&text).then(|| format!("a part of {path} is skipped. {MISPLACED}")),
    }
}

/// The likely cause of a refusal, to append to it. `output` names the converted file.
fn hint(path: &Path, text: &str, formats: &[Format], output: &str) -> String {
    match (format_of(text, formats), paste_hint(text)) {
        (Some((_, name, arguments)), _) => {
            let arguments = arguments.replace("FILE", &shell_path(path));
            format!(". It is {name}. Run `openssl {arguments} -out {output}`, and use {output} in its place")
        }
        (None, pasted) if pasted.is_empty() && has_misplaced_marker(text) => format!(". {MISPLACED}"),
        (None, pasted) => pasted,
    }
}

fn format_of(text: &str, formats: &[Format]) -> Option<Format> {
    formats.iter().copied().find(|(marks, ..)| marks.iter().any(|mark| text.contains(mark)))
}

/// Whether a block is incomplete, indented or on one line. One that is commented out does not
/// count.
fn has_misplaced_marker(text: &str) -> bool {
    let lines = text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#'));
    let begun = lines.clone().filter(|line| line.starts_with(PEM_BEGIN) && !line.contains(PEM_END));
    begun.count() != lines.filter(|line| line.contains(PEM_END)).count()
}
