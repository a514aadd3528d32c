//! Reads and writes the manifests of `kind: Credential` and `kind: Quota`.
//!
//! **Invariant:** no mistake widens a credential. An unknown field is an error, and so is a
//! restriction without a value, which a template leaves behind if its variable is not set.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use pi_auth::{DeclaredName, Grant, Role, Roles};
use pi_types::credential::{RawRestrictions, Restrictions};
use pi_types::document::Node;
use pi_types::limits::{PODS_QUOTA_MAX, SECRETS_QUOTA_MAX};
use pi_types::{Invalid, TenantId};
use serde_json::{Value, json};

use super::Field;
use crate::output;

/// The `apiVersion` of Pi's own kinds.
pub(crate) const API_VERSION: &str = "secrets.pi/v1";
pub(super) const CREDENTIAL: &str = "Credential";
pub(super) const QUOTA: &str = "Quota";

/// Fields of `metadata` that Helm and kustomize add. A region does not store them.
const NOT_STORED: [&str; 2] = ["labels", "annotations"];

/// A validated credential or quota, and where it was found.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// File and document, for messages.
    pub(crate) place: String,
    /// What should be stored.
    pub declared: Declared,
    /// Whether `pi get` exported the document from a disabled credential.
    pub(crate) was_disabled: bool,
    /// The regions that `pi get` exported the document from. Empty if it is no export.
    pub(crate) origins: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// A credential or a quota, as a manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declared {
    /// A credential without a secret key.
    Credential(Credential),
    /// A tenant's quotas.
    Quota(Quota),
}

/// A credential that names an issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub(crate) name: DeclaredName,
    /// The credential's permissions. They have the tenant of `name`, and an OIDC issuer.
    pub(crate) grant: Grant,
}

/// A tenant's quotas. One that is `None` is left as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    pub(crate) tenant: TenantId,
    pub(crate) secrets: Option<u32>,
    pub(crate) pods: Option<u32>,
}

impl Declared {
    /// `credential/TENANT:NAME` or `quota/TENANT`.
    pub(crate) fn reference(&self) -> String {
        match self {
            Self::Credential(credential) => format!("credential/{}", credential.name),
            Self::Quota(quota) => format!("quota/{}", quota.tenant),
        }
    }

    pub(crate) fn tenant(&self) -> &TenantId {
        match self {
            Self::Credential(credential) => credential.name.tenant(),
            Self::Quota(quota) => &quota.tenant,
        }
    }

    /// The manifest. Equal objects give equal values.
    pub(crate) fn value(&self) -> Value {
        let (kind, metadata, mut spec) = match self {
            Self::Credential(Credential { name, grant }) => {
                (CREDENTIAL, json!({"name": name.principal(), "tenant": name.tenant()}), spec_of(grant))
            }
            Self::Quota(Quota { tenant, secrets, pods }) => {
                (QUOTA, json!({"name": tenant}), json!({"secrets": secrets, "pods": pods}))
            }
        };
        spec.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
        json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec})
    }

    /// The manifest as YAML, which reads back as an equal object.
    pub fn to_yaml(&self) -> Result<String, String> {
        output::sorted_yaml(self.value()).map_err(|failure| failure.to_string())
    }
}

/// The `spec` of a credential's manifest. A restriction that the grant does not have is null.
fn spec_of(grant: &Grant) -> Value {
    let raw = grant.restrictions().map(Restrictions::to_raw).unwrap_or_default();
    let roles = Role::ALL.into_iter().filter(|role| grant.roles().contains(*role));
    let expires = raw.expire_time_ms.and_then(|time_ms| jiff::Timestamp::from_millisecond(time_ms).ok());
    json!({
        "roles": Vec::from_iter(roles.map(Role::as_str)),
        "namespaces": Some(raw.namespaces).filter(|names| !names.is_empty()),
        "namespaceFromToken": raw.namespace_from_token.then_some(true),
        "expires": expires.map(|time| time.to_string()),
        "issuer": raw.issuer,
        "claims": Some(raw.claims).filter(|claims| !claims.is_empty()),
    })
}

/// Refuses two documents for one object. Applied in turn, they would change it on every run.
pub(super) fn check_unique(declarations: &[Declaration]) -> Result<(), String> {
    let mut places = BTreeMap::new();
    for Declaration { place, declared, .. } in declarations {
        if let Some(earlier) = places.insert(declared.reference(), place) {
            return Err(format!(
                "{earlier} and {place} both define {}. Remove one of them",
                declared.reference()
            ));
        }
    }
    Ok(())
}

/// Reads a document whose kind is [`CREDENTIAL`] or [`QUOTA`]. Stops at the first error.
pub(super) fn read(document: &Node, kind: &str, place: &str) -> Result<Declaration, Invalid> {
    let document = Field::root(document);
    if document.has("access-key") {
        let reason = "this is a credential file, not a manifest. To register it in the regions that lack it: \
                      `pi credential create --resume FILE`";
        return Err(Invalid::new("", reason));
    }
    if document.get("apiVersion").string()? != Some(API_VERSION) {
        return Err(Invalid::new("apiVersion", format!("must be {API_VERSION:?} for a {kind}")));
    }
    document.allow_only(&["apiVersion", "kind", "metadata", "spec", "status"])?;

    let metadata = &document.get("metadata");
    let spec = &document.get("spec");
    if metadata.has("namespace") {
        let reason = match kind {
            CREDENTIAL => {
                "not supported. To limit the credential to namespaces, list them in spec.namespaces"
            }
            _ => "not supported, because a quota covers all namespaces of its tenant",
        };
        return Err(Invalid::new("metadata.namespace", reason));
    }

    let declared = match kind {
        CREDENTIAL => Declared::Credential(read_credential(metadata, spec)?),
        _ => Declared::Quota(read_quota(metadata, spec)?),
    };
    let not_stored = NOT_STORED.into_iter().filter(|field| metadata.has(field));
    Ok(Declaration {
        place: place.to_owned(),
        declared,
        was_disabled: read_status(&document.get("status"), kind)?,
        origins: optional(&document.get("status"), "regions", strings)?.unwrap_or_default(),
        warnings: not_stored.map(|field| format!("metadata.{field} is not stored for a {kind}")).collect(),
    })
}

/// Reads `status`, and returns its field `disabled`. Unknown fields are refused: an export ends
/// with its status, so a restriction that a user appends would be ignored here.
fn read_status(status: &Field<'_>, kind: &str) -> Result<bool, Invalid> {
    let known: &[&str] = match kind {
        CREDENTIAL => &["accessKey", "audience", "disabled", "regions"],
        _ => &["regions"],
    };
    status.allow_only(known).map_err(|Invalid { field, reason }| {
        Invalid::new(field, format!("{reason}. Settings belong under spec"))
    })?;

    optional(status, "accessKey", string)?;
    optional(status, "audience", string)?;
    Ok(optional(status, "disabled", boolean)?.unwrap_or_default())
}

fn read_credential(metadata: &Field<'_>, spec: &Field<'_>) -> Result<Credential, Invalid> {
    metadata.allow_ignoring(&["name", "tenant"], &NOT_STORED)?;
    let tenant: TenantId = metadata.parse("tenant")?;
    let name = DeclaredName::new(tenant.clone(), metadata.required("name")?);
    let name = name.map_err(|invalid| Invalid::new("metadata.name", invalid.reason))?;

    spec.allow_only(&["roles", "namespaces", "namespaceFromToken", "expires", "issuer", "claims"])?;
    let Some(issuer) = optional(spec, "issuer", string)? else {
        let reason = "Required value: a manifest holds no secret key, so its credential logs in with an \
                      issuer's tokens. To list the issuers: `pi get issuers`";
        return Err(Invalid::new("spec.issuer", reason));
    };
    let roles =
        optional(spec, "roles", roles)?.ok_or_else(|| Invalid::new("spec.roles", "Required value"))?;

    let raw = RawRestrictions {
        namespaces: optional(spec, "namespaces", strings)?.unwrap_or_default(),
        namespace_from_token: optional(spec, "namespaceFromToken", boolean)?.unwrap_or_default(),
        expire_time_ms: optional(spec, "expires", time_ms)?,
        issuer: Some(issuer),
        claims: optional(spec, "claims", claims)?.unwrap_or_default(),
    };
    let grant = Grant::for_tenant(tenant, roles, raw).map_err(|Invalid { field, reason }| {
        Invalid::new(format!("spec.{}", field.replace("expire_time_ms", "expires")), reason)
    })?;
    Ok(Credential { name, grant })
}

fn read_quota(metadata: &Field<'_>, spec: &Field<'_>) -> Result<Quota, Invalid> {
    metadata.allow_ignoring(&["name"], &NOT_STORED)?;
    let tenant: TenantId = metadata.parse("name")?;

    spec.allow_only(&["secrets", "pods"])?;
    let secrets = optional(spec, "secrets", |field| count(field, SECRETS_QUOTA_MAX))?;
    let pods = optional(spec, "pods", |field| count(field, PODS_QUOTA_MAX))?;
    if secrets.or(pods).is_none() {
        return Err(Invalid::new("spec", "Required value: set secrets, pods or both"));
    }
    Ok(Quota { tenant, secrets, pods })
}

/// Reads a field that may be absent, but not empty.
fn optional<T>(
    object: &Field<'_>,
    key: &str,
    read: impl Fn(&Field<'_>) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    let field = object.get(key);
    let fault = match object.node.get(key) {
        None => return Ok(None),
        Some(Node::Null) => "has no value",
        Some(Node::Seq(items)) if items.is_empty() => "is an empty list",
        Some(Node::Map(entries)) if entries.is_empty() => "is an empty object",
        Some(_) => return read(&field).map(Some),
    };
    Err(field.invalid(format!("{fault}. Add a value, or remove the field")))
}

fn string(field: &Field<'_>) -> Result<String, Invalid> {
    field.string()?.map(str::to_owned).ok_or_else(|| field.expected("a string"))
}

fn strings(field: &Field<'_>) -> Result<Vec<String>, Invalid> {
    let Node::Seq(items) = field.node else { return Err(field.expected("a list such as [a, b]")) };
    items.iter().map(|node| string(&Field { node, path: field.path.clone() })).collect()
}

fn boolean(field: &Field<'_>) -> Result<bool, Invalid> {
    if let Node::Bool(value) = field.node { Ok(*value) } else { Err(field.expected("true or false")) }
}

fn roles(field: &Field<'_>) -> Result<Roles, Invalid> {
    let role = |name: &String| Role::ALL.into_iter().find(|role| role.as_str() == name);
    let roles: Option<Roles> = strings(field)?.iter().map(role).collect();
    roles.ok_or_else(|| {
        field.invalid("unknown role. The roles are admin, write, read, access, pull and audit")
    })
}

fn time_ms(field: &Field<'_>) -> Result<i64, Invalid> {
    let time = string(field).ok().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let reason = "expected a time such as 2027-03-01T12:00:00Z. A duration would change with each apply";
    time.map(jiff::Timestamp::as_millisecond).ok_or_else(|| field.invalid(reason))
}

fn claims(field: &Field<'_>) -> Result<BTreeMap<String, String>, Invalid> {
    field.entries()?.into_iter().map(|(name, value)| Ok((name.to_owned(), string(&value)?))).collect()
}

fn count(field: &Field<'_>, max: u32) -> Result<u32, Invalid> {
    let range = format!("a whole number from 0 to {max}");
    let Node::Number(number) = field.node else { return Err(field.expected(&range)) };
    let count = number.as_u64().and_then(|count| u32::try_from(count).ok()).filter(|count| *count <= max);
    count.ok_or_else(|| field.invalid(format!("expected {range}, found {number}")))
}
