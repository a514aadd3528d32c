//! Who a client calls as.
//!
//! Responsible for the `authorization` metadata of each attempt: one token for all regions, or one signed for the region
//! that is called. Where the secret key comes from is the caller's business; when a token is signed anew, the signer's.

use std::sync::Arc;

use pi_auth::Token;
use pi_auth::jwt::{Audience, Signer};
use pi_runtime::time::now_ms;
use pi_types::{ClusterName, RegionName};
use tonic::codegen::http::HeaderValue;

use crate::Error;

/// What proves who calls. No `Debug`: it holds a key.
#[derive(Clone)]
pub enum Credential {
    /// The same token in every region, sent as it is: one that only claims, on loopback.
    Token(Token),
    /// An API credential: signs a token for each region, and again when it is three minutes old.
    Signer {
        /// Holds the secret key. Clients may share it, and with it its tokens.
        signer: Arc<Signer>,
        /// The cluster whose regions are called, half of what a token is valid for.
        cluster: ClusterName,
    },
}

impl Credential {
    /// Where a call's token must be valid; `None` where every token is, and for calls without a region, which are public.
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

    /// The value of the `authorization` metadata, marked sensitive; `None` for a public call of a signer.
    pub(crate) fn authorization(&self, audience: Option<&Audience>) -> Option<HeaderValue> {
        match self {
            Self::Token(token) => Some(pi_auth::bearer(token)),
            Self::Signer { signer, .. } => audience.map(|audience| signer.authorization(audience, now_ms())),
        }
    }

    /// The value of the `authorization` metadata of a request to a region, marked sensitive: for those who speak gRPC without
    /// this client.
    pub fn header(&self, region: &RegionName) -> HeaderValue {
        match self {
            Self::Token(token) => pi_auth::bearer(token),
            Self::Signer { signer, cluster } => {
                let audience = Audience { cluster: cluster.clone(), region: region.clone() };
                signer.authorization(&audience, now_ms())
            }
        }
    }

    /// A region did not accept the token: the next attempt signs a new one, by the clock as it is then.
    pub(crate) fn forget_tokens(&self) {
        if let Self::Signer { signer, .. } = self {
            signer.forget();
        }
    }
}
