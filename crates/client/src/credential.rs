//! Produces the `authorization` metadata of each attempt. A caller has one of three things:
//!
//! - A fixed token, which is the same for every region.
//! - A secret key. Its [`Signer`] signs a token for each region, and caches it.
//! - A [`TokenSource`], which gets each region's token from an issuer and may have to wait.

use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt::{Audience, Signer};
use pi_auth::{Token, TokenSource};
use pi_runtime::time::now_ms;
use pi_types::{ClusterName, RegionName};
use tonic::codegen::http::HeaderValue;

use crate::error::Error;

/// The longest that [`Credential::header`] waits for a token source.
const HEADER_WAIT: Duration = Duration::from_secs(10);

/// Authenticates the caller. Has no `Debug` because it holds a key.
#[derive(Clone)]
#[non_exhaustive]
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
    /// A credential without a key, whose tokens come from an issuer.
    Source(Arc<dyn TokenSource>),
}

impl Credential {
    /// The audience that a token for `region` needs, if it needs one.
    pub(crate) fn audience(&self, region: &str) -> Result<Option<Audience>, Error> {
        // A public call names no region.
        if region.is_empty() {
            return Ok(None);
        }

        let cluster = match self {
            Self::Signer { cluster, .. } => cluster,
            Self::Source(source) => source.cluster(),
            // A fixed token is the same everywhere.
            Self::Token(_) => return Ok(None),
        };

        let region =
            region.parse().map_err(|invalid| Error::invalid(format!("region {region:?}: {invalid}")))?;
        Ok(Some(Audience { cluster: cluster.clone(), region }))
    }

    /// Where an issuer's tokens come from.
    pub(crate) fn source(&self) -> Option<&dyn TokenSource> {
        if let Self::Source(source) = self { Some(source.as_ref()) } else { None }
    }

    /// The `authorization` value, marked sensitive, if it is available without waiting.
    pub(crate) fn authorization(&self, audience: Option<&Audience>) -> Option<HeaderValue> {
        match self {
            // The caller must await a source's token itself.
            Self::Source(_) => None,
            Self::Token(token) => Some(pi_auth::bearer(token)),
            // A public call has no audience, and needs no token.
            Self::Signer { signer, .. } => audience.map(|audience| signer.authorization(audience, now_ms())),
        }
    }

    /// The `authorization` value for a region, marked sensitive. For callers that use gRPC
    /// directly.
    ///
    /// For an issuer's tokens this blocks until the source has one, for at most 10 s, and is empty
    /// if the source fails. [`crate::Client::token`] does not block, and reports the cause.
    pub fn header(&self, region: &RegionName) -> HeaderValue {
        let audience = |cluster: &ClusterName| Audience { cluster: cluster.clone(), region: region.clone() };
        match self {
            Self::Token(token) => pi_auth::bearer(token),
            Self::Source(source) => wait_for_token(source.as_ref(), &audience(source.cluster()))
                .map_or(HeaderValue::from_static(""), |token| pi_auth::bearer(&token)),
            Self::Signer { signer, cluster } => signer.authorization(&audience(cluster), now_ms()),
        }
    }

    /// Drops the cached tokens after one was refused, so that the next is signed with a fresh time.
    pub(crate) fn forget_tokens(&self) {
        if let Self::Signer { signer, .. } = self {
            signer.forget();
        }
        if let Some(source) = self.source() {
            source.forget();
        }
    }
}

/// Waits for a token on a new thread and runtime: the caller may have no runtime, or block its own.
fn wait_for_token(source: &dyn TokenSource, audience: &Audience) -> Option<Token> {
    let fetch = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let token =
            runtime.block_on(async { tokio::time::timeout(HEADER_WAIT, source.token(audience)).await });

        // Dropping the runtime would wait for its blocking tasks, beyond the time limit.
        runtime.shutdown_background();
        token.ok()?.ok()
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, fetch).ok()?.join().ok().flatten()
    })
}
