//! Judges a gateway's certificates and failed handshakes, without files or connections.
//!
//! A gateway has its *own* certificate, from the cluster's CA. It may also have a *public* one
//! (`tls.user_certificate`), typically from a public CA. It presents the public one, unless the
//! client dials a DNS name that only its own has. So one check can need several handshakes.
//!
//! For example, the gateway on `gw1.internal` has a public certificate for `pi.example.com`. To ask
//! it *under* one of these names means to connect to its own address, and to use that name in the
//! TLS handshake. A check under `gw1.internal` alone would miss an expired public certificate.

use std::io;

use pi_auth::pki::{Description, TrustedCas};
use pi_cluster_file::Host;
use pi_cluster_file::gateways::GatewayState;
use pi_net::PeerIdentity;
use rustls::pki_types::CertificateDer;

use super::super::trust::{self, Trust};
use crate::cluster::file::certificates::Verdict;
use crate::cluster::machines::dial;

/// The chains that a gateway should have.
pub(super) struct Certificates {
    pub own: Expected,
    /// `None` without the setting `tls.user_certificate`.
    pub public: Option<Expected>,
}

/// What the cluster's directory shows of one chain.
pub(super) enum Expected {
    /// The text of its file.
    Pem(String),
    /// The file lies only on the gateway's machine, or cannot be read.
    Unknown,
}

impl Expected {
    /// `text` is empty if the file could not be read.
    pub(super) fn of(text: String) -> Self {
        if text.is_empty() { Self::Unknown } else { Self::Pem(text) }
    }

    /// Whether `presented` is known to be another chain. It compares whole chains, because a new
    /// file may differ only in an intermediate certificate.
    fn differs_from(&self, presented: &[CertificateDer<'_>]) -> bool {
        matches!(self, Self::Pem(pem) if trust::certificates(pem) != presented)
    }
}

impl Certificates {
    fn public_pem(&self) -> Option<&str> {
        if let Some(Expected::Pem(pem)) = &self.public { Some(pem) } else { None }
    }

    pub(super) fn is_public_for(&self, name: &Host) -> bool {
        self.public_pem().is_some_and(|pem| TrustedCas::has_name(&trust::certificates(pem), name.as_str()))
    }

    /// A name for which the public certificate is valid. It skips URIs, and fills in a wildcard.
    pub(super) fn public_name(&self) -> Option<String> {
        let names = Description::first(self.public_pem()?)?.names;
        names.iter().find(|name| !name.contains("://")).map(|name| name.replace('*', "any"))
    }

    /// Judges the public chain, if its file is here.
    ///
    /// `in_use` is a chain that the gateway already presents, and whose CA only `pi` seems to lack.
    /// Installing it again changes nothing for clients, so it is not judged.
    pub(super) fn judge_public(&self, trust: &Trust, in_use: Option<&[u8]>) -> Option<Verdict> {
        let pem = self.public_pem()?;
        if in_use.is_some_and(|chain| chain == trust::bytes_of(&trust::certificates(pem))) {
            return None;
        }
        Some(Verdict::of(&trust.cas, pem, &[]))
    }

    /// Whether `presented` is known to be neither of these.
    pub(super) fn is_old(&self, presented: &[CertificateDer<'_>]) -> bool {
        self.own.differs_from(presented) && self.public.iter().all(|public| public.differs_from(presented))
    }

    /// Whether `presented` is known not to be the public chain.
    pub(super) fn is_old_public(&self, presented: &[CertificateDer<'_>]) -> bool {
        self.public.as_ref().is_some_and(|public| public.differs_from(presented))
    }
}

/// Whether clients that dial `name` are unaffected by a public certificate for other names. Only
/// the gateway's own certificate has an `identity`. A client that dials an IP address sends no name
/// in the handshake, and would get the public one.
pub(super) fn keeps_own_certificate(name: &Host, identity: Option<&PeerIdentity>) -> bool {
    name.ip().is_none() && identity.is_some()
}

/// Why a gateway gave no answer. Each variant has the cause.
pub(super) enum ProbeError {
    /// The certificate is valid, but only for other names.
    WrongName(String),
    /// A client refuses the certificate for another reason.
    Untrusted(String),
    /// The gateway does not listen, or does not respond.
    Down(String),
    /// The gateway cannot be asked from here, so it may work.
    NotAsked(String),
}

impl ProbeError {
    /// Only a refusal shows that the gateway is down. Clients may have a route that `pi` lacks.
    pub(super) fn of_dial(address: &str, error: &dial::Error) -> Self {
        let cause = format!("cannot connect to {address} from here or from its machine: {error}");
        match error {
            dial::Error::Refused => Self::Down(cause),
            dial::Error::Unreachable(_) | dial::Error::NoLogin(_) => Self::NotAsked(cause),
        }
    }

    pub(super) fn of_tls(name: &str, error: &io::Error, explain: impl Fn(&rustls::Error) -> String) -> Self {
        // An error that wraps no `rustls::Error` comes from the connection, not from TLS.
        let Some(fault) = error.get_ref().and_then(|cause| cause.downcast_ref()) else {
            return Self::Down(format!("the TLS handshake failed: {error}"));
        };
        let cause = format!("TLS fails for {name}: {}", explain(fault));
        if trust::is_for_other_names(fault) { Self::WrongName(cause) } else { Self::Untrusted(cause) }
    }

    pub(super) fn may_pass_under_another_name(&self, trust: &Trust) -> bool {
        match self {
            Self::WrongName(_) => true,
            // If `pi` trusts no public CA, another name may get the gateway's own certificate.
            Self::Untrusted(_) => !trust.cas.has_external_ca(),
            Self::Down(_) | Self::NotAsked(_) => false,
        }
    }

    pub(super) fn into_state(self) -> GatewayState {
        match self {
            Self::WrongName(cause) | Self::Untrusted(cause) => GatewayState::Untrusted(cause),
            Self::Down(cause) => GatewayState::Down(cause),
            Self::NotAsked(cause) => GatewayState::Unknown(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use pi_test_support::certificates::Identity;
    use rustls::CertificateError::{Expired, NotValidForName};

    use super::*;

    #[test]
    fn a_chain_is_old_only_if_it_differs_from_every_file_and_all_are_readable() {
        let [own, public, other] = ["own", "public", "other"].map(|name| Identity::new(name, false).pem());
        let is_old = |public: Option<&str>, presented: &str| {
            let files = Certificates {
                own: Expected::of(own.clone()),
                public: public.map(str::to_owned).map(Expected::of),
            };
            files.is_old(&trust::certificates(presented))
        };

        assert!(!is_old(Some(&public), &own));
        assert!(!is_old(Some(&public), &public));
        assert!(!is_old(Some(""), &other));
        assert!(is_old(None, &public));
        assert!(is_old(Some(&public), &format!("{public}{other}")));
    }

    #[test]
    fn a_failure_shows_whether_the_gateway_is_down_untrusted_or_unknown() {
        let dialled = |error| ProbeError::of_dial("gw:1", &error).into_state();
        assert!(matches!(dialled(dial::Error::Refused), GatewayState::Down(_)));
        assert!(matches!(dialled(dial::Error::Unreachable(String::new())), GatewayState::Unknown(_)));

        let refused = |fault| {
            ProbeError::of_tls(
                "gw",
                &io::Error::other(rustls::Error::InvalidCertificate(fault)),
                ToString::to_string,
            )
        };
        assert!(matches!(refused(NotValidForName), ProbeError::WrongName(_)));
        assert!(matches!(refused(Expired), ProbeError::Untrusted(_)));

        let reset = ProbeError::of_tls("gw", &io::ErrorKind::ConnectionReset.into(), ToString::to_string);
        assert!(matches!(reset.into_state(), GatewayState::Down(_)));
    }
}
