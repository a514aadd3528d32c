//! Judges a gateway's *public* certificate (`tls.user_certificate`) before it is installed, as a
//! client with certain CAs would. `pi-region generate` and `pi cluster deploy` share this verdict.

use std::path::Path;
use std::sync::Arc;

use pi_runtime::files;
use rustls::CertificateError::UnknownIssuer;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;

use super::Description;
use crate::pem;
use crate::tls::{Error, Material};

/// The CAs in a configuration of `pi`.
#[derive(Clone)]
pub struct TrustedCas {
    material: Arc<Material>,
    has_external_ca: bool,
}

impl TrustedCas {
    /// Reads a CA file as a client does.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::new(path, &files::read_public(path)?)
    }

    /// Takes the content of a CA file. `path` only names it in messages.
    pub fn new(path: &Path, bytes: &[u8]) -> Result<Self, Error> {
        let material = Material::from_ca_file(path, bytes)?;
        let is_external = |ca: Description| !ca.names.iter().any(|name| name.starts_with("pi://"));
        let pem::Certificates { all, skipped } = pem::certificates(path, bytes)?;
        let has_external_ca = skipped.is_some() || all.iter().filter_map(Description::of).any(is_external);
        Ok(Self { material, has_external_ca })
    }

    /// The CAs, for a client's TLS configuration.
    pub const fn material(&self) -> &Arc<Material> {
        &self.material
    }

    /// Whether the file has a CA that `pi-region` has not created. A skipped part counts as one.
    /// Without such a CA, even a good public certificate is refused.
    pub const fn has_external_ca(&self) -> bool {
        self.has_external_ca
    }

    /// Verifies the issuers, the dates and the purpose of a certificate, but not its names.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let Some(((leaf, issuers), trust)) = chain.split_first().zip(self.material.trust()) else {
            return Ok(());
        };
        trust.verify_server_chain(leaf, issuers, UnixTime::now())
    }

    /// Returns the cause if clients would refuse this chain. Its first certificate must be valid
    /// for one of `names`, unless that list is empty.
    pub fn check(&self, chain_pem: &str, names: &[&str]) -> Result<(), String> {
        let chain = pem::certificates(Path::new("the file"), chain_pem.as_bytes());
        let chain = chain.map_err(|error| error.to_string())?.all;
        self.verify(&chain).map_err(|error| self.explain(&error))?;

        if names.is_empty() || names.iter().any(|name| Self::has_name(&chain, name)) {
            return Ok(());
        }
        Err(format!(
            "it is not valid for {}. If clients use another name, add that to `gateway_names`",
            names.join(" or ")
        ))
    }

    /// Whether the first certificate of `chain` is for `name`.
    pub fn has_name(chain: &[CertificateDer<'_>], name: &str) -> bool {
        let leaf = chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        leaf.zip(ServerName::try_from(name).ok())
            .is_some_and(|(leaf, name)| verify_server_name(&leaf, &name).is_ok())
    }

    /// A certificate's fault, with the likely causes.
    pub fn explain(&self, error: &rustls::Error) -> String {
        match self.material.explain(error) {
            Some(cause) => cause,
            None if *error == UnknownIssuer.into() => format!(
                "{error}. Either the certificate's file lacks an intermediate certificate, or the configuration of \
                 `pi` lacks its CA (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)"
            ),
            None => error.to_string(),
        }
    }
}
