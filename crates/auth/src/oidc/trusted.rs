//! The OIDC issuers that a node trusts, which a reload of its configuration replaces.
//!
//! **Invariant:** once [`Trusted::replace`] has returned, nothing that a removed or replaced issuer
//! verified is accepted: neither a cached token nor a running request.

use std::sync::Arc;

use arc_swap::ArcSwap;
use pi_types::credential::IssuerName;

use super::token::Parsed;
use super::{Error, Issuer};
use crate::AccessKeyId;

/// The trusted issuers. The default has none.
#[derive(Default)]
pub struct Trusted(ArcSwap<Vec<Arc<Issuer>>>);

impl Trusted {
    /// Trusts exactly these issuers. To keep an issuer's tokens valid, pass the same `Arc` again.
    pub fn replace(&self, issuers: Vec<Arc<Issuer>>) {
        let issuers = Arc::new(issuers);
        for old in self.0.swap(Arc::clone(&issuers)).iter() {
            let name = &old.trust().name;
            match issuers.iter().find(|new| new.trust().name == *name) {
                Some(new) if Arc::ptr_eq(new, old) => {}
                Some(_) => old.retire(Error::IssuerChanged(name.clone())),
                None => old.retire(Error::UnknownIssuer(name.clone())),
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    pub(super) fn named(&self, name: &IssuerName) -> Result<Arc<Issuer>, Error> {
        let issuer = self.0.load().iter().find(|issuer| issuer.trust().name == *name).cloned();
        issuer.ok_or_else(|| Error::UnknownIssuer(name.clone()))
    }

    /// An issuer's setting `audiences` maps audiences to credentials. Returns the credential for
    /// the token's first audience that is mapped, and that issuer. The token is not verified.
    ///
    /// Issuers whose URL differs from `iss` come last, so that the refusal can name the mismatch.
    pub(super) fn assigned(&self, token: &Parsed<'_>) -> Option<(AccessKeyId, Arc<Issuer>)> {
        let (all, url, audiences) = (self.0.load(), token.issuer(), token.audiences());
        let (own, others): (Vec<_>, _) = all.iter().partition(|issuer| Some(&*issuer.trust().url) == url);

        let among = |issuers: &[&Arc<Issuer>]| {
            audiences.iter().find_map(|audience| {
                issuers.iter().find_map(|it| Some((*it.trust().audiences.get(*audience)?, Arc::clone(it))))
            })
        };
        among(&own).or_else(|| among(&others))
    }
}
