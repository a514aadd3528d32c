//! What limits a tenant's credential beyond its roles: namespaces, an expiry time, and an OIDC
//! issuer whose tokens replace the secret key.
//!
//! The API, the log, the state and credential files all convert through [`RawRestrictions`], so
//! they share one validation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use minicbor::encode::{self, Write};
use minicbor::{Decode, Decoder, Encode, Encoder, decode};

use super::{IssuerName, Role, Roles};
use crate::invalid::check_size;
use crate::limits::{CREDENTIAL_CLAIMS_BYTES_MAX, CREDENTIAL_CLAIMS_MAX, CREDENTIAL_NAMESPACES_MAX};
use crate::{Invalid, Namespace};

/// Claims that a region checks in every token, so a credential cannot require values for them.
const CHECKED_CLAIMS: [&str; 5] = ["iss", "aud", "exp", "iat", "nbf"];
/// The start of the year 9999. Every earlier time can be written as a date.
const EXPIRE_TIME_MS_MAX: i64 = 253_370_764_800_000;

/// A sorted set of namespaces. Cheap to clone. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Namespaces(Arc<[Namespace]>);

impl Namespaces {
    /// The namespaces in ascending order.
    pub fn as_slice(&self) -> &[Namespace] {
        &self.0
    }

    /// Whether the set has this namespace.
    pub fn contains(&self, namespace: &Namespace) -> bool {
        self.0.contains(namespace)
    }
}

impl FromIterator<Namespace> for Namespaces {
    fn from_iter<I: IntoIterator<Item = Namespace>>(namespaces: I) -> Self {
        Self(namespaces.into_iter().collect::<BTreeSet<_>>().into_iter().collect())
    }
}

/// Separated by commas.
impl fmt::Display for Namespaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Namespace::as_str).collect::<Vec<_>>().join(","))
    }
}

/// The namespaces in which a credential may act.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// Every namespace of the tenant.
    All,
    /// Exactly these.
    Only(Namespaces),
    /// The namespace of the Kubernetes service account that the caller's token names.
    OfToken,
}

/// The OIDC tokens that a credential accepts: those of one issuer that have all of these claims.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Binding {
    issuer: IssuerName,
    claims: BTreeMap<String, String>,
}

impl Binding {
    /// The issuer's name in the nodes' configuration.
    pub const fn issuer(&self) -> &IssuerName {
        &self.issuer
    }

    /// The exact value of each claim.
    pub const fn claims(&self) -> &BTreeMap<String, String> {
        &self.claims
    }
}

/// At least one restriction. Only applying a changed access manifest can replace them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Restrictions {
    scope: Scope,
    expire_time_ms: Option<i64>,
    binding: Option<Binding>,
}

/// [`Restrictions`] before validation. The numbers are stored on disk. An older version would skip
/// a new field, so another kind of restriction needs another variant of [`super::Grant`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct RawRestrictions {
    /// Empty means all namespaces, or that of the token.
    #[n(0)]
    pub namespaces: Vec<String>,
    /// See [`Scope::OfToken`].
    #[n(1)]
    pub namespace_from_token: bool,
    /// Milliseconds since 1970.
    #[n(2)]
    pub expire_time_ms: Option<i64>,
    /// See [`Binding::issuer`].
    #[n(3)]
    pub issuer: Option<String>,
    /// See [`Binding::claims`].
    #[n(4)]
    pub claims: BTreeMap<String, String>,
}

impl Restrictions {
    /// The namespaces in which the credential may act.
    pub const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The time from which the credential is refused, in milliseconds since 1970.
    pub const fn expire_time_ms(&self) -> Option<i64> {
        self.expire_time_ms
    }

    /// The OIDC tokens that the credential accepts. `None` if it has a secret key.
    pub const fn binding(&self) -> Option<&Binding> {
        self.binding.as_ref()
    }

    /// Refuses roles that would undo a restriction.
    pub fn check_roles(&self, roles: Roles) -> Result<(), Invalid> {
        let refuse = |reason| Err(Invalid::new("roles", reason));
        let manages = roles.contains(Role::Manager);

        if self.scope != Scope::All && (manages || roles.allow(Role::Auditor)) {
            return refuse(
                "if a credential is limited to namespaces, it cannot have the role \"admin\", \"audit\" or \
                 \"manage\". These roles apply to the whole tenant. Remove the limit, or use \"write,read,access\" \
                 instead",
            );
        }
        // The state machine never sees a token, so it could not check the namespace of a write.
        if self.scope == Scope::OfToken && roles.contains(Role::Writer) {
            return refuse(
                "if a credential gets its namespace from the caller's OIDC token, it can have only the roles \
                 \"read\", \"access\" and \"pull\"",
            );
        }
        if self.binding.is_some() && manages {
            return refuse(
                "if a credential uses OIDC login, it cannot have the role \"manage\". That role would let a \
                 short-lived token create a long-lived key",
            );
        }
        Ok(())
    }

    /// The inverse of `try_from`.
    pub fn to_raw(&self) -> RawRestrictions {
        let namespaces = match &self.scope {
            Scope::Only(only) => only.as_slice().iter().map(ToString::to_string).collect(),
            Scope::All | Scope::OfToken => Vec::new(),
        };
        RawRestrictions {
            namespaces,
            namespace_from_token: self.scope == Scope::OfToken,
            expire_time_ms: self.expire_time_ms,
            issuer: self.binding.as_ref().map(|binding| binding.issuer.to_string()),
            claims: self.binding.as_ref().map(|binding| binding.claims.clone()).unwrap_or_default(),
        }
    }
}

impl TryFrom<RawRestrictions> for Restrictions {
    type Error = Invalid;

    fn try_from(raw: RawRestrictions) -> Result<Self, Invalid> {
        // A later version may have sent only restrictions that this one cannot see.
        if raw == RawRestrictions::default() {
            return Err(Invalid::new(
                "restrictions",
                "Required value: a restricted credential must have namespaces, an expiry time or an issuer",
            ));
        }
        if raw.expire_time_ms.is_some_and(|time| !(1..=EXPIRE_TIME_MS_MAX).contains(&time)) {
            return Err(Invalid::new("expire_time_ms", "must be between the years 1970 and 9998"));
        }

        let scope = scope(&raw)?;
        let binding = binding(raw.issuer, raw.claims, &scope)?;
        Ok(Self { scope, expire_time_ms: raw.expire_time_ms, binding })
    }
}

fn scope(raw: &RawRestrictions) -> Result<Scope, Invalid> {
    let count = raw.namespaces.len();
    if count > CREDENTIAL_NAMESPACES_MAX {
        let reason =
            format!("Too many: must have at most {CREDENTIAL_NAMESPACES_MAX} namespaces, has {count}");
        return Err(Invalid::new("namespaces", reason));
    }

    match (count, raw.namespace_from_token) {
        (0, false) => Ok(Scope::All),
        (0, true) => Ok(Scope::OfToken),
        (_, true) => {
            let reason = "cannot be set for a credential that gets its namespace from the caller's \
                          service account token";
            Err(Invalid::new("namespaces", reason))
        }
        (_, false) => {
            let namespaces = raw.namespaces.iter().map(|name| name.parse()).collect::<Result<_, Invalid>>();
            namespaces.map(Scope::Only).map_err(|invalid| Invalid::new("namespaces", invalid.reason))
        }
    }
}

fn binding(
    issuer: Option<String>,
    claims: BTreeMap<String, String>,
    scope: &Scope,
) -> Result<Option<Binding>, Invalid> {
    let uses_token = !claims.is_empty() || *scope == Scope::OfToken;
    let issuer = match (issuer, uses_token) {
        (None, false) => return Ok(None),
        (Some(issuer), true) => issuer.try_into()?,
        (None, true) => {
            return Err(Invalid::new(
                "issuer",
                "Required value: a credential that checks token claims must specify an OIDC issuer",
            ));
        }
        (Some(_), false) => {
            let reason = "Required value: add a claim that names the owner of the token. Otherwise, every \
                          token from the OIDC issuer would be accepted";
            return Err(Invalid::new("claims", reason));
        }
    };

    if claims.len() > CREDENTIAL_CLAIMS_MAX {
        let reason =
            format!("Too many: must have at most {CREDENTIAL_CLAIMS_MAX} claims, has {}", claims.len());
        return Err(Invalid::new("claims", reason));
    }
    let bytes = claims.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_size("claims", bytes, CREDENTIAL_CLAIMS_BYTES_MAX)?;
    claims.iter().try_for_each(|(name, value)| check_claim(name, value))?;
    Ok(Some(Binding { issuer, claims }))
}

fn check_claim(name: &str, value: &str) -> Result<(), Invalid> {
    let reason = if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        "a claim's name must consist of printable ASCII characters without spaces"
    } else if CHECKED_CLAIMS.contains(&name) {
        "the server already checks this claim in every OIDC token. Remove it from the list of claims"
    } else if value.is_empty() || value.chars().any(char::is_control) {
        "a claim's value must not be empty or contain control characters"
    } else {
        return Ok(());
    };
    Err(Invalid::value("claims", name, reason))
}

impl<C> Encode<C> for Restrictions {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        self.to_raw().encode(encoder, context)
    }
}

impl<C> Decode<'_, C> for Restrictions {
    fn decode(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        decoder.decode::<RawRestrictions>()?.try_into().map_err(decode::Error::message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespaces(names: &[&str]) -> RawRestrictions {
        RawRestrictions {
            namespaces: names.iter().map(|it| (*it).to_owned()).collect(),
            ..Default::default()
        }
    }

    fn claim(name: &str, value: &str) -> RawRestrictions {
        let claims = [(name.to_owned(), value.to_owned())].into();
        RawRestrictions { issuer: Some("github".to_owned()), claims, ..Default::default() }
    }

    fn of_token() -> RawRestrictions {
        RawRestrictions { issuer: Some("prod".to_owned()), namespace_from_token: true, ..Default::default() }
    }

    #[test]
    fn valid_restrictions_round_trip_and_namespaces_are_sorted() {
        let expiring = RawRestrictions { expire_time_ms: Some(7), ..Default::default() };
        for raw in [namespaces(&["dev", "test"]), claim("repository_id", "1"), of_token(), expiring] {
            let valid = Restrictions::try_from(raw.clone()).unwrap();
            assert_eq!(valid.to_raw(), raw);
            assert_eq!(minicbor::decode::<Restrictions>(&minicbor::to_vec(&valid).unwrap()).unwrap(), valid);
        }
        let unsorted = Restrictions::try_from(namespaces(&["test", "dev", "test"])).unwrap();
        assert_eq!(unsorted.to_raw(), namespaces(&["dev", "test"]));
    }

    #[test]
    fn the_stored_bytes_never_change() {
        let raw = RawRestrictions {
            namespaces: vec!["dev".to_owned()],
            expire_time_ms: Some(7),
            ..claim("sub", "x")
        };
        let grant =
            crate::credential::Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw);
        let expected = b"\x82\x04\x83\x64acme\x10\x85\x81\x63dev\xf4\x07\x66github\xa1\x63sub\x61x";
        assert_eq!(minicbor::to_vec(grant.unwrap()).unwrap(), expected);
    }

    #[test]
    fn invalid_restrictions_name_their_field() {
        for (raw, field) in [
            (RawRestrictions::default(), "restrictions"),
            (namespaces(&[""]), "namespaces"),
            (namespaces(&["dev-*"]), "namespaces"),
            (namespaces(&["a"; 17]), "namespaces"),
            (RawRestrictions { namespaces: vec!["dev".to_owned()], ..of_token() }, "namespaces"),
            (RawRestrictions { expire_time_ms: Some(0), ..Default::default() }, "expire_time_ms"),
            (RawRestrictions { expire_time_ms: Some(i64::MAX), ..Default::default() }, "expire_time_ms"),
            (RawRestrictions { issuer: None, ..claim("sub", "x") }, "issuer"),
            (RawRestrictions { issuer: None, ..of_token() }, "issuer"),
            (RawRestrictions { namespace_from_token: false, ..of_token() }, "claims"),
            (claim("aud", "x"), "claims"),
            (claim("sub", ""), "claims"),
            (claim("a b", "x"), "claims"),
            (claim("sub", &"x".repeat(1_024)), "claims"),
        ] {
            assert_eq!(Restrictions::try_from(raw.clone()).unwrap_err().field, field, "{raw:?}");
        }
    }

    #[test]
    fn roles_that_would_undo_a_restriction_are_refused() {
        let expiring = RawRestrictions { expire_time_ms: Some(7), ..Default::default() };
        for (raw, allowed) in [
            (expiring, "admin write read access pull audit manage"),
            (namespaces(&["dev"]), "write read access pull"),
            (of_token(), "read access pull"),
            (claim("sub", "x"), "admin write read access pull audit"),
        ] {
            let valid = Restrictions::try_from(raw).unwrap();
            let roles =
                Role::ALL.into_iter().filter(|role| valid.check_roles(Roles::NONE.with(*role)).is_ok());
            assert_eq!(roles.map(Role::as_str).collect::<Vec<_>>().join(" "), allowed);
        }
    }
}
