//! Produces the `authorization` metadata of each attempt: a fixed token, or one signed for the
//! region that is called. [`Signer`] caches and renews signed tokens.

use std::sync::Arc;

use pi_auth::Token;
use pi_auth::jwt::{Audience, Signer};
use pi_runtime::time::now_ms;
use pi_types::{ClusterName, RegionName};
use tonic::codegen::http::HeaderValue;

use crate::Error;

/// Authenticates the caller. Has no `Debug` because it holds a key.
#[derive(Clone)]
pub enum Credential {
    /// A fixed token for every region, such as an unsigned development token.
    Token(Token),
    /// An API credential. It signs a token for each region and renews it after three minutes.
    Signer {
        /// Holds the secret key and the token cache. Clients may share it.
        signer: Arc<Signer>,
        /// The cluster part of each token's audience.
        cluster: ClusterName,
    },
}

impl Credential {
    /// The audience to sign for. `None` for a fixed token and for public calls, which lack a
    /// region.
    pub(crate) fn audience(&self, region: &str) -> Result<Option<Audience>, Error> {
        match self {
            Self::Signer { cluster, .. } if !region.is_empty() => {
                let region = region
                    .parse()
                    .map_err(|invalid| Error::invalid(format!("region {region:?}: {invalid}")))?;
                Ok(Some(Audience { cluster: cluster.clone(), region }))
            }
            Self::Token(_) | Self::Signer { .. } => Ok(None),
        }
    }

    /// The `authorization` value, marked sensitive. A signer returns `None` for a public call.
    pub(crate) fn authorization(&self, audience: Option<&Audience>) -> Option<HeaderValue> {
        match self {
            Self::Token(token) => Some(pi_auth::bearer(token)),
            Self::Signer { signer, .. } => audience.map(|audience| signer.authorization(audience, now_ms())),
        }
    }

    /// The `authorization` value for a region, marked sensitive. For callers that use gRPC
    /// directly.
    pub fn header(&self, region: &RegionName) -> HeaderValue {
        match self {
            Self::Token(token) => pi_auth::bearer(token),
            Self::Signer { signer, cluster } => {
                let audience = Audience { cluster: cluster.clone(), region: region.clone() };
                signer.authorization(&audience, now_ms())
            }
        }
    }

    /// Drops the cached tokens after one was refused, so that the next is signed with a fresh time.
    pub(crate) fn forget_tokens(&self) {
        if let Self::Signer { signer, .. } = self {
            signer.forget();
        }
    }
}
