//! The command-line options and environment that override the configuration file, and the error for
//! an unusable setting. [`crate::settings`] merges and exports them.

use std::path::PathBuf;
use std::time::Duration;

use pi_types::RequestId;

use crate::hidden::Hidden;

/// Command-line options. Unset ones fall back to the environment, then to the configuration.
#[derive(Debug, Default, Clone)]
pub struct Options {
    /// Access key of an API credential.
    pub access_key: Option<String>,
    /// Secret key of an API credential.
    pub secret_key: Option<Hidden>,
    /// Regions to act in.
    pub region: Vec<String>,
    /// Act in every region.
    pub all_regions: bool,
    /// Addresses of gateways, separated by commas.
    pub server: Option<String>,
    /// The cluster name to sign tokens for.
    pub cluster_name: Option<String>,
    /// File with the CA certificates for verifying gateways.
    pub certificate_authority: Option<PathBuf>,
    /// Connect without TLS.
    pub insecure_plaintext: bool,
    /// User of the configuration.
    pub user: Option<String>,
    /// Namespace to act in. It may be followed by others for the plugins, separated by commas.
    pub namespace: Option<String>,
    /// Context of the configuration.
    pub context: Option<String>,
    /// Secrets in which plugins look for credentials, separated by commas.
    pub pull_secrets: Option<String>,
    /// Deadline of a request, retries included.
    pub request_timeout: Option<Duration>,
    /// The id of a mutation to retry.
    pub request_id: Option<RequestId>,
}

/// A setting is missing or invalid. No text quotes a key or token.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// A usage error: the region or namespace of this run is invalid or missing.
    #[error("{0}")]
    Given(String),
    /// A configured value is invalid or missing.
    #[error("{0}")]
    Configured(String),
}

impl Unusable {
    pub(crate) fn configured(text: impl Into<String>) -> Self {
        Self::Configured(text.into())
    }
}

/// The CA certificates for verifying servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authority {
    /// Plaintext, without verification.
    None,
    /// The path of a PEM file.
    File(PathBuf),
    /// PEM data from the configuration.
    Pem(Vec<u8>),
}

/// Reads an environment variable; injected for tests.
pub type Var<'a> = &'a dyn Fn(&str) -> Option<String>;

/// An option's text; an empty one counts as not given, as in kubectl.
pub fn given(option: &Option<String>) -> Option<String> {
    option.clone().filter(|text| !text.is_empty())
}
