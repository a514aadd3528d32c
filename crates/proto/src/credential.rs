//! Converts a credential's restrictions (namespaces, expiry, OIDC issuer) to and from protobuf.

use pi_types::credential::{RawRestrictions, Restrictions};

use crate::admin::v1 as wire;

impl From<&Restrictions> for wire::Restrictions {
    fn from(restrictions: &Restrictions) -> Self {
        let RawRestrictions { namespaces, namespace_from_token, expire_time_ms, issuer, claims } =
            restrictions.to_raw();
        Self { namespaces, namespace_from_token, expire_time_ms, issuer, claims }
    }
}

impl TryFrom<wire::Restrictions> for Restrictions {
    type Error = pi_types::Invalid;

    fn try_from(message: wire::Restrictions) -> Result<Self, Self::Error> {
        let wire::Restrictions { namespaces, namespace_from_token, expire_time_ms, issuer, claims } = message;
        RawRestrictions { namespaces, namespace_from_token, expire_time_ms, issuer, claims }.try_into()
    }
}
