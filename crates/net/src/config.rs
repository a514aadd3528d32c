//! The settings `[tls]` and `insecure_plaintext`, which all servers share.

use std::net::SocketAddr;
use std::path::PathBuf;

use pi_auth::tls::{Error, Paths};
use pi_runtime::config::{Problem, Problems};
use serde::{Deserialize, Serialize};

use crate::Security;

/// `[tls]`: PEM files, read at start and again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Files {
    /// CA certificates used to verify peers.
    pub ca: PathBuf,
    /// This process's certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// Private key of `certificate`; mode 0600.
    pub key: PathBuf,
}

/// A server's validated choice between TLS and plaintext.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// TLS with these files.
    Tls(Files),
    /// No encryption, on loopback only.
    Plaintext,
}

const LOOPBACK: &str = "a loopback address (127.0.0.1 or ::1), because insecure_plaintext = true disables \
                        encryption and authentication. To accept connections from other machines, \
                        configure [tls]";

const TLS: &str = "a section [tls] with ca, certificate and key (create them with `pi-region cert`). For \
                   development on one machine, set insecure_plaintext = true instead";

/// The two settings as a configuration file has them, before [`check`].
#[derive(Clone, Copy, Debug)]
pub struct Unchecked<'a> {
    /// The section `[tls]`.
    pub tls: Option<&'a Files>,
    /// The key `insecure_plaintext`.
    pub insecure_plaintext: bool,
}

/// Requires exactly one of `tls` and `insecure_plaintext`, and loopback listeners for plaintext.
pub fn check(settings: Unchecked<'_>, listeners: &[(&'static str, SocketAddr)]) -> Result<Mode, Problems> {
    let mut problems = Problems::default();
    match (settings.tls, settings.insecure_plaintext) {
        (None, false) => problems.push(Problem::found("tls", "nothing", TLS).against("insecure_plaintext")),
        (Some(_), true) => {
            let expected = "either [tls] or insecure_plaintext, not both";
            problems.push(Problem::found("insecure_plaintext", "true together with [tls]", expected));
        }
        (None, true) => {
            let outside = listeners.iter().filter(|(_, address)| !address.ip().to_canonical().is_loopback());
            problems.extend(outside.map(|(key, address)| Problem::found(*key, address, LOOPBACK)));
        }
        (Some(files), false) => {
            problems.absolute("tls.ca", &files.ca);
            problems.absolute("tls.certificate", &files.certificate);
            problems.absolute("tls.key", &files.key);
        }
    }
    problems.finish().map(|()| settings.tls.cloned().map_or(Mode::Plaintext, Mode::Tls))
}

/// Parses a setting that must be a loopback address or empty.
pub fn loopback(key: &'static str, text: &str, expected: &str) -> Result<Option<SocketAddr>, Problems> {
    if text.is_empty() {
        return Ok(None);
    }
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().to_canonical().is_loopback());
    address.map(Some).ok_or_else(|| Problem::found(key, text, expected).into())
}

impl Mode {
    /// Loads the certificates, or logs a warning about plaintext.
    pub fn load(&self) -> Result<Security, Error> {
        match self {
            Self::Tls(files) => Security::load(Paths::peer(&files.ca, &files.certificate, &files.key)),
            Self::Plaintext => {
                tracing::warn!(
                    "insecure_plaintext = true: traffic is not encrypted, and any process on this machine \
                     can impersonate a node or gateway"
                );
                Ok(Security::Plaintext)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> Files {
        Files { ca: "/pki/ca.crt".into(), certificate: "/pki/a.crt".into(), key: "/pki/a.key".into() }
    }

    fn check_at(tls: Option<&Files>, insecure_plaintext: bool, address: &str) -> Result<Mode, Problems> {
        check(Unchecked { tls, insecure_plaintext }, &[("listen", address.parse().unwrap())])
    }

    #[test]
    fn tls_allows_any_address_and_plaintext_only_loopback() {
        assert_eq!(check_at(Some(&files()), false, "0.0.0.0:1"), Ok(Mode::Tls(files())));
        for address in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(check_at(None, true, address), Ok(Mode::Plaintext), "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1", "[2001:db8::1]:1"] {
            let message = check_at(None, true, address).unwrap_err().to_string();
            assert!(message.starts_with(&format!("key `listen`: found {address}")), "{message}");
            assert!(message.contains("loopback") && message.contains("configure [tls]"), "{message}");
        }
    }

    #[test]
    fn exactly_one_of_tls_and_plaintext_must_be_configured() {
        let message = check_at(None, false, "127.0.0.1:1").unwrap_err().to_string();
        assert!(
            message.contains("pi-region cert") && message.contains("insecure_plaintext = true"),
            "{message}"
        );
        let keys = |files: &Files, insecure| {
            let problems = check_at(Some(files), insecure, "127.0.0.1:1").unwrap_err();
            problems.iter().map(|problem| problem.key().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(keys(&files(), true), ["insecure_plaintext"]);
        let relative = Files { ca: "ca.crt".into(), key: "a.key".into(), ..files() };
        assert_eq!(keys(&relative, false), ["tls.ca", "tls.key"]);
    }
}
