//! Network and TLS failures and their messages.
//!
//! No text of an underlying error is passed on, because it may quote host names and certificates
//! that the server controls.

use std::error::Error;
use std::io;

use pi_runtime::proxy::Chosen;
use rustls::CertificateError;

use super::certificate;

/// Why a server gave no complete answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Nothing listens on the port.
    ConnectionRefused,
    /// DNS has no address for the host name.
    UnknownHost,
    /// The host or its network is unreachable.
    NoRoute,
    /// The connection or its handshake took too long.
    NoAnswer,
    /// The server answers a TLS handshake in plain HTTP.
    PlainHttp,
    /// The server closed the connection during the handshake, as some plain HTTP servers do.
    HandshakeClosed,
    /// The handshake failed for a reason other than the server's certificate.
    Handshake,
    /// The certificate's issuer is not trusted.
    UnknownAuthority,
    /// The certificate has expired.
    Expired,
    /// The certificate is not valid yet.
    NotYetValid,
    /// The certificate is for other host names.
    WrongName,
    /// The certificate cannot be used for another reason.
    InvalidCertificate,
    /// The connection ended before the answer did.
    Broken,
}

impl Cause {
    /// Classifies the error of a request.
    pub fn of(error: &reqwest::Error) -> Self {
        let causes = || std::iter::successors(Some(error as &(dyn Error + 'static)), |error| inner(*error));
        if let Some(tls) = causes().find_map(|error| error.downcast_ref::<rustls::Error>()) {
            return classify_tls(tls);
        }
        let kinds = causes().filter_map(|error| error.downcast_ref::<io::Error>()).map(io::Error::kind);
        // The innermost IO error is the most precise.
        match kinds.last() {
            _ if !error.is_connect() => Self::Broken,
            _ if error.is_dns() => Self::UnknownHost,
            _ if error.is_timeout() => Self::NoAnswer,
            Some(io::ErrorKind::ConnectionRefused) => Self::ConnectionRefused,
            Some(io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable) => Self::NoRoute,
            Some(
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe,
            ) => Self::HandshakeClosed,
            _ => Self::NoAnswer,
        }
    }

    /// The message for this cause if the request used a proxy. `None` if the proxy is not at fault.
    pub fn as_fault_of_proxy(self) -> Option<&'static str> {
        match self {
            Self::ConnectionRefused => Some("the proxy refused the connection"),
            Self::UnknownHost => Some("cannot resolve the proxy's host name"),
            Self::NoRoute => Some("no route to the proxy"),
            Self::NoAnswer => Some(
                "the proxy did not open a connection. Check that it allows the host, and check its address, \
                 username and password",
            ),
            _ => None,
        }
    }

    /// A message with the cause and the remedy. `server` is the name to show.
    pub fn describe(self, server: &str) -> String {
        let connect = |why| format!("cannot connect to {server}: {why}");
        match self {
            Self::ConnectionRefused => {
                connect("connection refused. Is the server running, and is the port correct?")
            }
            Self::UnknownHost => connect("unknown host name. Check its spelling and this machine's DNS"),
            Self::NoRoute => connect("no route to host. Check this machine's network"),
            Self::NoAnswer => connect("connection timed out. Check the port and any firewalls"),
            Self::PlainHttp => format!("{server} uses plain HTTP, not TLS"),
            Self::HandshakeClosed => {
                format!("{server} closed the connection during the TLS handshake. It may use plain HTTP")
            }
            Self::Handshake => format!(
                "the TLS handshake with {server} failed: there is no common TLS version, or the server \
                 requires a client certificate"
            ),
            Self::UnknownAuthority => format!("the certificate of {server} is signed by an unknown CA"),
            Self::Expired => format!("the certificate of {server} has expired. Renew the certificate"),
            Self::NotYetValid => {
                format!("the certificate of {server} is not valid yet. Check the clock of this machine")
            }
            Self::WrongName => format!("the certificate of {server} is not valid for this host name"),
            Self::InvalidCertificate => format!("the certificate of {server} is invalid"),
            Self::Broken => format!("{server} closed the connection before the response was complete"),
        }
    }
}

/// The message for a request to `server` that did not get past its proxy.
pub fn describe_proxy_failure(server: &str, Chosen { proxy, variable }: &Chosen, why: &str) -> String {
    format!(
        "cannot connect to {server} through the proxy {proxy} ({variable}): {why}. To connect directly, add \
         the host to NO_PROXY"
    )
}

/// The next error in the chain. `io::Error::source` skips the error that it wraps, and hyper-rustls
/// nests IO errors.
fn inner<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

fn classify_tls(error: &rustls::Error) -> Cause {
    use CertificateError as Certificate;
    match error {
        rustls::Error::InvalidMessage(_) => Cause::PlainHttp,
        rustls::Error::InvalidCertificate(error) => match error {
            error if certificate::is_unknown(error) => Cause::UnknownAuthority,
            Certificate::Expired | Certificate::ExpiredContext { .. } => Cause::Expired,
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => Cause::NotYetValid,
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => Cause::WrongName,
            _ => Cause::InvalidCertificate,
        },
        _ => Cause::Handshake,
    }
}
