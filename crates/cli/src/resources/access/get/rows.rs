//! Reads one region's credentials, quotas, tenants or issuers, as rows that `get.rs` can print.

use std::collections::BTreeMap;

use pi_client::admin::{Credential, IssuerStatus, Tenant};
use pi_types::TenantId;
use serde_json::{Value, json};

use crate::credentials::names::CredentialName;
use crate::credentials::{declared, fetch, full_name, list, restrictions, tenants};
use crate::failure::{Failure, Result};
use crate::manifest::access::{API_VERSION, Declared, Quota};
use crate::output::or_none;
use crate::session::Region;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Type {
    Credential,
    Quota,
    Tenant,
    Issuer,
}

/// One object of one region.
pub(super) struct Row {
    /// The name that `-o name` prints.
    pub id: String,
    /// Every name that selects the object.
    pub names: Vec<String>,
    /// One for each of [`Type::titles`].
    pub cells: Vec<String>,
    /// `None` for a credential that no manifest can describe.
    pub value: Option<Value>,
}

impl Type {
    pub(super) fn from_word(word: &str) -> Option<Self> {
        let singular = word.trim_suffix('s');
        [Self::Credential, Self::Quota, Self::Tenant, Self::Issuer]
            .into_iter()
            .find(|it| it.as_str() == singular)
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Credential => "credential",
            Self::Quota => "quota",
            Self::Tenant => "tenant",
            Self::Issuer => "issuer",
        }
    }

    /// Validates a name. The error does not quote it, because it could be a secret key.
    pub(super) fn check_name(self, name: &str) -> Result {
        match self {
            Self::Credential => name.parse::<CredentialName>().map(drop).map_err(Failure::usage),
            // An issuer's name has the same form as a tenant's.
            _ => name.parse::<TenantId>().map(drop).map_err(|_| {
                Failure::usage(format!(
                    "invalid {} name: expected lower-case letters, digits and \"-\"",
                    self.as_str()
                ))
            }),
        }
    }

    pub(super) fn titles(self) -> &'static [&'static str] {
        match self {
            Self::Credential => &["NAME", "ROLES", "NAMESPACES", "STATUS", "AUDIENCE", "ACCESS KEY", "LOGIN"],
            Self::Quota => &["NAME", "SECRETS", "PODS"],
            Self::Tenant => &["NAME", "SECRETS", "PODS", "CREDENTIALS"],
            Self::Issuer => &["NAME", "KIND", "URL", "NODES", "KEYS"],
        }
    }

    pub(super) async fn rows(self, region: Region<'_>, now_ms: i64) -> Result<Vec<Row>> {
        Ok(match self {
            Self::Credential => {
                let all = fetch::stored(region, None).await?;
                all.iter().map(|it| credential(it, &region.session.cluster_name, now_ms)).collect()
            }
            Self::Quota => tenants::list(region).await?.iter().map(quota).collect(),
            Self::Tenant => tenants::list(region).await?.iter().map(tenant).collect(),
            Self::Issuer => issuers(region, now_ms).await?,
        })
    }
}

impl Row {
    /// A row whose first cell is the object's only name.
    fn named(name: &str, others: impl IntoIterator<Item = String>, value: Option<Value>) -> Self {
        let cells = std::iter::once(name.to_owned()).chain(others).collect();
        Self { id: name.to_owned(), names: vec![name.to_owned()], cells, value }
    }
}

fn credential(stored: &Credential, cluster: &str, now_ms: i64) -> Row {
    let (name, key) = (full_name(stored), &stored.access_key_id);
    let declared = declared(stored).map(Declared::Credential);
    let id = if declared.is_some() { name.clone() } else { key.clone() };

    let has_issuer = restrictions::of(stored).is_some_and(|limits| limits.issuer.is_some());
    let audience = if has_issuer { format!("{cluster}/{id}") } else { String::new() };
    let value = declared.map(|declared| {
        let mut value = declared.value();
        value["status"] = json!({"accessKey": key, "audience": audience, "disabled": stored.disabled});
        value
    });

    let cells = vec![
        name.clone(),
        or_none(&list::roles(stored).join(",")),
        restrictions::namespaces(stored),
        list::status(stored, now_ms).to_owned(),
        or_none(&audience),
        key.clone(),
        restrictions::login(stored),
    ];
    Row { id, names: vec![name, key.clone(), stored.principal.clone()], cells, value }
}

fn quota(Tenant { name, secrets_max, pods_max, .. }: &Tenant) -> Row {
    let quota = |tenant| {
        Declared::Quota(Quota { tenant, secrets: Some(*secrets_max), pods: Some(*pods_max) }).value()
    };
    Row::named(name, [secrets_max.to_string(), pods_max.to_string()], name.parse().ok().map(quota))
}

fn tenant(it: &Tenant) -> Row {
    let cells = [
        format!("{}/{}", it.secrets_used, it.secrets_max),
        format!("{}/{}", it.pods_used, it.pods_max),
        it.credentials.to_string(),
    ];
    let status = json!({
        "secrets": {"used": it.secrets_used, "quota": it.secrets_max},
        "pods": {"used": it.pods_used, "quota": it.pods_max},
        "credentials": it.credentials,
    });
    let value =
        json!({"apiVersion": API_VERSION, "kind": "Tenant", "metadata": {"name": it.name}, "status": status});
    Row::named(&it.name, cells, Some(value))
}

/// Issuers are settings of each node, so a name has one row for each variant of its settings.
async fn issuers(region: Region<'_>, now_ms: i64) -> Result<Vec<Row>> {
    let nodes = region.inspect().await?.nodes;

    let mut variants = BTreeMap::<_, Vec<_>>::new();
    for status in nodes.iter().filter_map(|node| node.status.as_ref()) {
        for issuer in &status.issuers {
            variants.entry((&issuer.name, &issuer.settings)).or_default().push((status.node_id, issuer));
        }
    }
    Ok(variants.values().filter_map(|on_nodes| issuer(on_nodes, nodes.len(), now_ms)).collect())
}

fn issuer(on_nodes: &[(u64, &IssuerStatus)], members: usize, now_ms: i64) -> Option<Row> {
    let (_, IssuerStatus { name, settings, kind, url, owner_claims, .. }) = on_nodes.first()?;

    let failure = on_nodes.iter().map(|(_, it)| &it.failure).find(|failure| !failure.is_empty());
    let keys = match (on_nodes.iter().all(|(_, it)| it.keys_end_ms > now_ms), failure) {
        (true, None) => "current",
        (true, Some(_)) => "cached",
        (false, None) => "pending",
        (false, Some(_)) => "missing",
    };

    let cells = [kind.clone(), url.clone(), format!("{}/{members}", on_nodes.len()), keys.to_owned()];
    let value = json!({
        "apiVersion": API_VERSION,
        "kind": "Issuer",
        "metadata": {"name": name},
        "spec": {"kind": kind, "url": url, "ownerClaims": owner_claims},
        "status": {
            "settings": settings,
            "nodes": Vec::from_iter(on_nodes.iter().map(|(id, _)| id)),
            "keys": keys,
            "failure": failure,
        },
    });
    Some(Row::named(name, cells, Some(value)))
}
