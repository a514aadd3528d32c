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

use super::{optional_string, required_string};
use crate::output;

/// The `apiVersion` of Pi's own kinds.
pub(crate) const API_VERSION: &str = "secrets.pi/v1";
pub(super) const CREDENTIAL: &str = "Credential";
pub(super) const QUOTA: &str = "Quota";

/// Fields of `metadata` that Helm and kustomize add. A region does not store them.
const NOT_STORED: [&str; 2] = ["labels", "annotations"];
/// Maximum edit distance between an unknown field and a suggested one.
const EDIT_DISTANCE_MAX: usize = 2;

/// A validated credential or quota, and where it was found.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// File and document, for messages.
    pub(crate) place: String,
    /// What should be stored.
    pub declared: Declared,
    /// Whether `pi get` exported the document from a disabled credential.
    pub(crate) was_disabled: bool,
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
    /// Has the tenant of `name`, and a binding.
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

/// A restriction that the grant does not have is null.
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
    if document.get("access-key").is_some() {
        let reason = "this is a credential file, not a manifest. To register it in the regions that lack it: \
                      `pi credential create --resume FILE`";
        return Err(Invalid::new("", reason));
    }
    if optional_string(document, "apiVersion", "apiVersion")? != Some(API_VERSION) {
        return Err(Invalid::new("apiVersion", format!("must be {API_VERSION:?} for a {kind}")));
    }
    check_fields(document, "", &["apiVersion", "kind", "metadata", "spec", "status"])?;

    let metadata = object(document, "metadata")?;
    let spec = object(document, "spec")?;
    if metadata.get("namespace").is_some() {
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
    let not_stored = NOT_STORED.into_iter().filter(|field| metadata.get(field).is_some());
    let disabled = document.get("status").and_then(|status| status.get("disabled"));
    Ok(Declaration {
        place: place.to_owned(),
        declared,
        was_disabled: matches!(disabled, Some(Node::Bool(true))),
        warnings: not_stored.map(|field| format!("metadata.{field} is not stored for a {kind}")).collect(),
    })
}

fn read_credential(metadata: &Node, spec: &Node) -> Result<Credential, Invalid> {
    check_fields(metadata, "metadata.", &[["name", "tenant"], NOT_STORED].concat())?;
    let tenant = read_tenant(metadata, "tenant")?;
    let name = DeclaredName::new(tenant.clone(), required_string(metadata, "name", "metadata.name")?);
    let name = name.map_err(|invalid| Invalid::new("metadata.name", invalid.reason))?;

    check_fields(
        spec,
        "spec.",
        &["roles", "namespaces", "namespaceFromToken", "expires", "issuer", "claims"],
    )?;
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

fn read_quota(metadata: &Node, spec: &Node) -> Result<Quota, Invalid> {
    check_fields(metadata, "metadata.", &[&["name"], &NOT_STORED[..]].concat())?;
    let tenant = read_tenant(metadata, "name")?;

    check_fields(spec, "spec.", &["secrets", "pods"])?;
    let secrets = optional(spec, "secrets", |node| count(node, SECRETS_QUOTA_MAX))?;
    let pods = optional(spec, "pods", |node| count(node, PODS_QUOTA_MAX))?;
    if secrets.or(pods).is_none() {
        return Err(Invalid::new("spec", "Required value: set secrets, pods or both"));
    }
    Ok(Quota { tenant, secrets, pods })
}

fn read_tenant(metadata: &Node, key: &str) -> Result<TenantId, Invalid> {
    let field = format!("metadata.{key}");
    let name = required_string(metadata, key, &field)?;
    name.parse().map_err(|invalid: Invalid| Invalid::new(field, invalid.reason))
}

fn object<'a>(document: &'a Node, key: &str) -> Result<&'a Node, Invalid> {
    match document.get(key) {
        Some(object @ Node::Map(_)) => Ok(object),
        None | Some(Node::Null) => Err(Invalid::new(key, "Required value")),
        Some(other) => Err(Invalid::new(key, expected("an object", other))),
    }
}

/// Refuses an unknown field. `path` is that of `object`, with a final dot.
fn check_fields(object: &Node, path: &str, known: &[&str]) -> Result<(), Invalid> {
    let Some(unknown) = object.keys().find(|key| !known.contains(key)) else { return Ok(()) };

    // Any other text could be a misplaced key, or very long.
    let is_word =
        unknown.len() <= 32 && unknown.bytes().all(|it| it.is_ascii_alphabetic() || b"-_".contains(&it));
    let shown = if is_word { unknown } else { "…" };

    let is_similar = |field: &&&str| {
        strsim::osa_distance(&shown.to_lowercase(), &field.to_lowercase()) <= EDIT_DISTANCE_MAX
    };
    let reason = match known.iter().find(is_similar) {
        Some(field) => format!("unknown field: did you mean {field:?}?"),
        None => format!("unknown field. The fields here are {}", known.join(", ")),
    };
    Err(Invalid::new(format!("{path}{shown}"), reason))
}

/// Reads a field of `spec`. The field may be absent, but not empty.
fn optional<T>(
    spec: &Node,
    key: &str,
    read: impl Fn(&Node) -> Result<T, String>,
) -> Result<Option<T>, Invalid> {
    let read = |node: &Node| match node {
        Node::Null => Err("has no value. Add one, or remove the field".to_owned()),
        Node::Seq(items) if items.is_empty() => {
            Err("is an empty list. Add a value, or remove the field".to_owned())
        }
        _ => read(node),
    };
    spec.get(key).map(read).transpose().map_err(|reason| Invalid::new(format!("spec.{key}"), reason))
}

fn expected(what: &str, found: &Node) -> String {
    format!("expected {what}, found {}", found.kind())
}

/// A number is not converted, because YAML reads `0123` as 83, which is another owner's id.
fn string(node: &Node) -> Result<String, String> {
    match node {
        Node::String(text) => Ok(text.to_string()),
        Node::Number(_) | Node::Bool(_) => Err(format!("{}: put it in quotes", expected("a string", node))),
        _ => Err(expected("a string", node)),
    }
}

fn strings(node: &Node) -> Result<Vec<String>, String> {
    let Node::Seq(items) = node else { return Err(expected("a list such as [a, b]", node)) };
    items.iter().map(string).collect()
}

fn boolean(node: &Node) -> Result<bool, String> {
    if let Node::Bool(value) = node { Ok(*value) } else { Err(expected("true or false", node)) }
}

fn roles(node: &Node) -> Result<Roles, String> {
    let role = |name: &String| Role::ALL.into_iter().find(|role| role.as_str() == name);
    let roles: Option<Roles> = strings(node)?.iter().map(role).collect();
    roles.ok_or_else(|| "unknown role. The roles are admin, write, read, access and pull".to_owned())
}

fn time_ms(node: &Node) -> Result<i64, String> {
    let time = string(node).ok().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    let reason = "expected a time such as 2027-03-01T12:00:00Z. A duration would change with each apply";
    time.map(jiff::Timestamp::as_millisecond).ok_or_else(|| reason.to_owned())
}

fn claims(node: &Node) -> Result<BTreeMap<String, String>, String> {
    let Node::Map(entries) = node else { return Err(expected("an object of names and values", node)) };
    let claim = |(name, value): &(pi_types::document::Text, Node)| match string(value) {
        Ok(value) => Ok((name.to_string(), value)),
        Err(reason) => Err(format!("{:.40}: {reason}", name.as_str())),
    };
    entries.iter().map(claim).collect()
}

fn count(node: &Node, max: u32) -> Result<u32, String> {
    let range = format!("a whole number from 0 to {max}");
    let Node::Number(number) = node else { return Err(expected(&range, node)) };
    let count = number.as_u64().and_then(|count| u32::try_from(count).ok()).filter(|count| *count <= max);
    count.ok_or_else(|| format!("expected {range}, found {number}"))
}
