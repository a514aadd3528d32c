//! The name of a credential that a YAML manifest declares, and the access key (its public id).
//!
//! The access key is a hash of the name. So it is equal in all regions, outlasts the loss of a
//! region, and needs no stored index. It is also predictable: a caller that may create the tenant's
//! credentials can register it first. A record is therefore a declared credential only if
//! [`DeclaredName::of`] accepts it.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{SHA256, digest};
use pi_types::{Invalid, Namespace, PrincipalName, TenantId};

use crate::{AccessKeyId, Grant};

/// A tenant and a name within it. Text: `TENANT:NAME`, such as `acme:ci`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeclaredName {
    tenant: TenantId,
    name: PrincipalName,
}

impl DeclaredName {
    /// Fails unless `name` is a DNS label, like the name of every stored credential.
    pub fn new(tenant: TenantId, name: &str) -> Result<Self, Invalid> {
        name.parse::<Namespace>().map_err(|invalid| Invalid::new("name", invalid.reason))?;
        Ok(Self { tenant, name: name.parse()? })
    }

    /// The name of a credential, if it uses OIDC and its access key is the hash of its name.
    pub fn of(access_key: &AccessKeyId, principal: &str, grant: &Grant) -> Option<Self> {
        let name = Self::new(grant.tenant()?.clone(), principal).ok()?;
        (grant.binding().is_some() && name.access_key() == *access_key).then_some(name)
    }

    /// The credential's tenant.
    pub const fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// The name within the tenant.
    pub const fn principal(&self) -> &PrincipalName {
        &self.name
    }

    /// The credential's access key. Stored records depend on this function, so it must never
    /// change.
    pub fn access_key(&self) -> AccessKeyId {
        let hash = digest(&SHA256, self.to_string().as_bytes());
        let start = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        AccessKeyId::from_random(*start).marked_for(&self.tenant)
    }
}

impl FromStr for DeclaredName {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let malformed = || Invalid::new("name", "must have the form TENANT:NAME, such as acme:ci");
        let (tenant, name) = text.split_once(':').ok_or_else(malformed)?;
        Self::new(tenant.parse()?, name)
    }
}

impl fmt::Display for DeclaredName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.tenant, self.name)
    }
}

/// The access key that `text` selects, which is an access key or a [`DeclaredName`].
pub fn access_key(text: &str) -> Option<AccessKeyId> {
    text.parse().ok().or_else(|| Some(text.parse::<DeclaredName>().ok()?.access_key()))
}

#[cfg(test)]
mod tests {
    use pi_types::credential::RawRestrictions;

    use super::*;

    /// `docs/api.md` shows the same value.
    #[test]
    fn the_access_key_of_a_name_never_changes() {
        let key = access_key("acme:ci").unwrap();
        assert_eq!(key.as_str(), "PIAKP6WUDTKKNAFEPRVNRF23");
        assert_eq!(access_key(key.as_str()), Some(key));

        for other in ["acme:c", "acm:eci", "zeta:ci"] {
            assert_ne!(access_key(other).unwrap(), key);
        }
    }

    #[test]
    fn a_name_has_one_spelling() {
        for text in ["", "ci", ":", "acme:", ":ci", "Acme:ci", "acme:CI", "acme:ci:", "acme:c/i", " acme:ci"]
        {
            assert_eq!(access_key(text), None, "{text:?}");
        }
    }

    #[test]
    fn only_a_keyless_record_with_the_derived_access_key_is_declared() {
        let name: DeclaredName = "acme:ci".parse().unwrap();
        let key = name.access_key();
        let grant =
            |tenant: &str, raw| Grant::for_tenant(tenant.parse().unwrap(), "pull".parse().unwrap(), raw);
        let keyless = || RawRestrictions {
            issuer: Some("github".to_owned()),
            claims: [("repository_id".to_owned(), "1".to_owned())].into(),
            ..RawRestrictions::default()
        };

        assert_eq!(DeclaredName::of(&key, "ci", &grant("acme", keyless()).unwrap()), Some(name));
        assert_eq!(DeclaredName::of(&key, "cd", &grant("acme", keyless()).unwrap()), None);
        assert_eq!(DeclaredName::of(&key, "ci", &grant("zeta", keyless()).unwrap()), None);
        assert_eq!(DeclaredName::of(&key, "ci", &grant("acme", RawRestrictions::default()).unwrap()), None);
    }
}
