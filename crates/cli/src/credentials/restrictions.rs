//! Shows the restrictions of a stored credential.

use pi_client::admin::credential::Grant;
use pi_client::admin::{Credential, RestrictedGrant, Restrictions};
use pi_types::terminal::escaped;
use serde_json::Value;

use crate::output::timestamp;

/// All that a grant allows, for the operator who registers it from a file.
pub(crate) fn describe(grant: &pi_auth::Grant) -> String {
    use pi_auth::Grant::{Kubelet, Operator, Restricted, Tenant};

    let holder = match grant {
        Operator => return "operator".to_owned(),
        Kubelet { node_name, region } => return format!("kubelet of machine {node_name} in {region}"),
        Tenant { tenant, roles } | Restricted { tenant, roles, .. } => {
            format!("tenant {tenant}, roles {roles}")
        }
    };

    let limits = RestrictedGrant { tenant: None, restrictions: grant.restrictions().map(Into::into) };
    let record = Credential { grant: Some(Grant::Restricted(limits)), ..Credential::default() };
    let login = login(&record);
    format!(
        "{holder}, namespaces {}, expires {}, login {}",
        namespaces(&record),
        expires(&record),
        escaped(&login)
    )
}

/// The restrictions of a stored credential.
pub(crate) fn of(credential: &Credential) -> Option<&Restrictions> {
    if let Some(Grant::Restricted(grant)) = &credential.grant { grant.restrictions.as_ref() } else { None }
}

pub(crate) fn namespaces(credential: &Credential) -> String {
    match of(credential) {
        Some(limits) if limits.namespace_from_token => "<from token>".to_owned(),
        Some(limits) if !limits.namespaces.is_empty() => limits.namespaces.join(","),
        _ => "<all>".to_owned(),
    }
}

pub(crate) fn expires(credential: &Credential) -> String {
    of(credential).and_then(|limits| limits.expire_time_ms).map_or_else(|| "<never>".to_owned(), timestamp)
}

/// How the holder logs in: `key`, or the issuer and its claims.
pub(crate) fn login(credential: &Credential) -> String {
    let Some(Restrictions { issuer: Some(issuer), claims, .. }) = of(credential) else {
        return "key".to_owned();
    };
    let claims: Vec<_> = claims.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if claims.is_empty() {
        format!("issuer/{issuer}")
    } else {
        format!("issuer/{issuer} {}", claims.join(","))
    }
}

/// Adds the fields of a restricted credential to its JSON object.
pub(crate) fn add_to(value: &mut Value, credential: &Credential) {
    let Some(restrictions) = of(credential) else { return };
    if restrictions.namespace_from_token {
        value["namespaceFromToken"] = true.into();
    }

    if !restrictions.namespaces.is_empty() {
        value["namespaces"] = restrictions.namespaces.clone().into();
    }
    if let Some(time_ms) = restrictions.expire_time_ms {
        value["expirationTimestamp"] = timestamp(time_ms).into();
    }

    if let Some(issuer) = &restrictions.issuer {
        value["issuer"] = issuer.as_str().into();
        value["claims"] = restrictions.claims.clone().into_iter().collect();
    }
}
