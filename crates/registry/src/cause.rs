//! Why a server could not be asked: one sentence for each cause, the same whoever pulls.

/// Why a server gave no complete answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Nothing listens on the port.
    ConnectionRefused,
    /// DNS has no address for the host name.
    UnknownHost,
    /// The network has no way to the host.
    NoRoute,
    /// The connection or its handshake took too long.
    NoAnswer,
    /// The server answers a TLS handshake in plain HTTP.
    PlainHttp,
    /// The server ended the TLS handshake without a reason, as some do that speak plain HTTP.
    HandshakeClosed,
    /// The handshake failed for a reason other than the server's certificate.
    Handshake,
    /// No authority that this machine knows has issued the certificate.
    UnknownAuthority,
    /// The certificate has expired.
    Expired,
    /// The certificate's time has not begun.
    NotYetValid,
    /// The certificate is for other host names.
    WrongName,
    /// The certificate cannot be used for another reason.
    InvalidCertificate,
    /// The connection ended before the answer did.
    Broken,
}

impl Cause {
    /// The cause, and what to check. `server` is the server as a reader of the message knows it.
    pub fn describe(self, server: &str) -> String {
        let connect = |why| format!("cannot connect to {server}: {why}");
        let certificate = |why| format!("the certificate of {server} {why}");
        match self {
            Self::ConnectionRefused => connect("connection refused. Is it running, and is the port right?"),
            Self::UnknownHost => connect("unknown host name. Check its spelling and this machine's DNS"),
            Self::NoRoute => connect("no route to it. Check this machine's network"),
            Self::NoAnswer => connect("no answer. Check the port and the firewalls in between"),
            Self::PlainHttp => format!("{server} speaks plain HTTP, not TLS"),
            Self::HandshakeClosed => {
                format!("{server} closed the connection during the TLS handshake. It may speak plain HTTP")
            }
            Self::Handshake => format!(
                "the TLS handshake with {server} failed: no common version, or it wants a client certificate"
            ),
            Self::UnknownAuthority => certificate("is from an unknown authority"),
            Self::Expired => certificate("has expired. Renew it there"),
            Self::NotYetValid => certificate("is not valid yet. Check the clock of this machine"),
            Self::WrongName => certificate("is for another host name. It needs one that has this name"),
            Self::InvalidCertificate => certificate("is invalid"),
            Self::Broken => format!("{server} closed the connection before its answer was complete"),
        }
    }
}
