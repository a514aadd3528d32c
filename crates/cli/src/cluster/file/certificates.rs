//! Reads the certificates beside a cluster file, with which `pi cluster deploy`, `restart` and
//! `restore` check the servers. A missing file counts as empty, so that `restart` works without the
//! directory `keys`.
//!
//! Each gateway has its *own* certificate, from the cluster's CA. It may also have a *user*
//! certificate (`tls.user_certificate`), for example from a public CA, which it presents to
//! clients.

use std::path::Path;

use pi_auth::pki::{Description, TrustedCas};
use pi_auth::tls::Error;
use pi_client::settings::{Authority, Settings, Side};
use pi_cluster_file::{Gateway, layout};
use pi_runtime::causes;

use super::{ClusterFile, read_pem};
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Whether clients would accept the chain of a user certificate.
pub(in crate::cluster) enum Verdict {
    Trusted,
    /// `pi` trusts only the cluster's CA, so even a good certificate of a public CA fails.
    Unverifiable,
    /// Has the cause.
    Refused(String),
}

impl Verdict {
    /// Judges a chain in PEM for clients that trust `cas`, and dial one of `names` if there are
    /// any.
    pub(in crate::cluster) fn of(cas: &TrustedCas, chain: &str, names: &[&str]) -> Self {
        match cas.check(chain, names) {
            Ok(()) => Self::Trusted,
            Err(cause) if cas.has_external_ca() => Self::Refused(cause),
            Err(_) => Self::Unverifiable,
        }
    }
}

impl ClusterFile<'_> {
    /// The CAs that the cluster's servers trust, in PEM.
    pub(in crate::cluster) fn cas(&self) -> String {
        read_pem(&self.keys().ca().certificate)
    }

    /// Those CAs, to verify a server. `None` if none is valid.
    pub(in crate::cluster) fn own_cas(&self) -> Option<TrustedCas> {
        TrustedCas::read(&self.keys().ca().certificate).ok()
    }

    /// The settings of `pi` that stand in for those of all clients.
    pub(in crate::cluster) fn client_settings(&self, cx: &Context) -> Option<Settings> {
        // Without CAs in `keys`, even the default configuration is better than none.
        let uses_config = Self::is_configured(cx) || self.cas().is_empty();
        config::settings(Side::Operator, cx).ok().filter(|_| uses_config)
    }

    /// The CAs in the configuration of `pi`, or else the cluster's. `None` if none is valid. Fails
    /// if the configured CA file cannot be read, because no gateway could be checked.
    pub(in crate::cluster) fn trusted_cas(&self, cx: &Context) -> Result<Option<TrustedCas>> {
        let settings = self.client_settings(cx);
        let read = match settings.as_ref().and_then(|settings| settings.authority().ok()) {
            Some(Authority::File(path)) => TrustedCas::read(path),
            Some(Authority::Pem(pem)) => {
                return Ok(TrustedCas::new(Path::new("certificate-authority-data"), pem).ok());
            }
            Some(Authority::None) => return Ok(self.own_cas()),
            // A new clone's configuration will trust the committed file.
            None => {
                let committed = self.beside(layout::TRUSTED);
                let both = format!("{}\n{}", self.cas(), read_pem(&committed));
                return Ok(TrustedCas::new(&committed, both.as_bytes()).ok());
            }
        };
        match read {
            // The command may be replacing an expired CA.
            Err(Error::Expired(..) | Error::NotYetValid(..)) => Ok(None),
            Err(error) if Self::is_configured(cx) => Err(Failure::local(format!(
                "cannot use the CA file in the configuration of `pi`: {}",
                causes::text(&error)
            ))
            .advise(format!(
                "\nCorrect the file, or choose another with `pi config set-cluster {} \
                 --certificate-authority FILE --config {}`",
                self.cluster.name,
                pi_types::terminal::shell_path(&config::path(cx).unwrap_or_default())
            ))),
            read => Ok(read.ok()),
        }
    }

    /// A gateway's certificate from the cluster's CA, in PEM.
    pub(in crate::cluster) fn own_certificate(&self, gateway: &Gateway) -> String {
        read_pem(&self.keys().gateway(&gateway.host).certificate)
    }

    /// The value of a gateway's `tls.user_certificate`.
    pub(in crate::cluster) fn user_certificate_path<'s>(&'s self, gateway: &'s Gateway) -> Option<&'s str> {
        let settings = [&gateway.settings, &self.cluster.gateway_settings];
        settings.into_iter().find_map(|settings| settings.get("tls")?.get("user_certificate")?.as_str())
    }

    /// That certificate with its chain, in PEM. Empty if it lies only on the gateway's machine.
    pub(in crate::cluster) fn user_certificate(&self, gateway: &Gateway) -> String {
        let path = self.user_certificate_path(gateway).filter(|path| Path::new(path).is_relative());
        path.map(|path| read_pem(&self.beside(path))).unwrap_or_default()
    }

    /// The name under which a gateway reports to the nodes.
    pub(in crate::cluster) fn gateway_name(&self, gateway: &Gateway) -> String {
        let names = Description::first(&self.own_certificate(gateway)).map(|it| it.names).unwrap_or_default();
        layout::gateway_name(&self.cluster.name, &gateway.host, &names)
    }
}
