//! Reads the restrictions of a new credential from the command line, and shows those of a stored
//! one.

use clap::Args;
use pi_client::admin::credential::Grant;
use pi_client::admin::{Credential, RestrictedGrant, Restrictions};
use pi_types::Namespace;
use pi_types::credential::{IssuerName, RawRestrictions};
use pi_types::terminal::escaped;
use serde_json::Value;

use crate::args::Moment;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::timestamp;

/// The options that restrict a tenant's credential.
#[derive(Debug, Default, Args)]
pub(crate) struct RestrictionArgs {
    /// Restrict the credential to these namespaces, separated by commas
    #[arg(long, value_name = "NAMESPACES", value_delimiter = ',', requires = "tenant")]
    pub namespaces: Vec<Namespace>,
    /// Expire the credential after a duration (12h, 90d, 2w) or at a time (2027-03-01,
    /// 2027-03-01T12:00:00Z). Default: never
    #[arg(long, value_name = "TIME", requires = "tenant")]
    pub expires: Option<String>,
    /// Authenticate with OIDC tokens from this issuer instead of a secret key
    #[arg(long, value_name = "ISSUER", requires = "tenant")]
    pub issuer: Option<IssuerName>,
    /// Require this claim in OIDC tokens; can be repeated. One claim must identify the owner.
    /// GitHub: "repository_id" or "repository_owner_id". GitLab: "project_id" or "namespace_id".
    /// Other issuers: "sub"
    #[arg(long = "claim", value_name = "NAME=VALUE", requires = "issuer", value_parser = claim)]
    pub claims: Vec<(String, String)>,
    /// Let each Kubernetes pod use only the Pi namespace with the same name as its own
    #[arg(long, requires = "issuer", conflicts_with = "namespaces")]
    pub namespace_from_token: bool,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as repository_id=123456")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The restrictions that the options ask for. `Grant::for_tenant` validates them.
pub(crate) fn read(args: &RestrictionArgs, now_ms: i64) -> Result<RawRestrictions> {
    let mut raw = RawRestrictions {
        namespaces: args.namespaces.iter().map(ToString::to_string).collect(),
        namespace_from_token: args.namespace_from_token,
        expire_time_ms: args.expires.as_deref().map(|text| expire_time_ms(text, now_ms)).transpose()?,
        issuer: args.issuer.as_ref().map(ToString::to_string),
        ..RawRestrictions::default()
    };

    for (name, value) in &args.claims {
        if raw.claims.insert(name.clone(), value.clone()).is_some() {
            return Err(Failure::usage(format!(
                "duplicate --claim {name:?}: each OIDC claim can have only one value. To allow two values, \
                 create two credentials"
            )));
        }
    }
    Ok(raw)
}

/// Parses `--expires`.
fn expire_time_ms(text: &str, now_ms: i64) -> Result<i64> {
    match Moment::parse(text).and_then(|moment| moment.time_ms(now_ms)) {
        Some(time_ms) if time_ms > now_ms => Ok(time_ms),
        Some(_) => Err(Failure::usage(format!("invalid --expires {text:?}: the time is not in the future"))),
        None => Err(Failure::usage(format!(
            "invalid --expires {text:?}: expected a duration such as 12h or 90d, a date such as 2027-03-01, \
             or a timestamp such as 2027-03-01T12:00:00Z"
        ))),
    }
}

/// Whether the command line has an `-n` that does not match `grant`. That option limits no
/// credential, but a user may expect it to.
pub(crate) fn ignores_namespace(grant: &pi_auth::Grant, cx: &Context) -> bool {
    let Some(given) = &cx.global.namespace else { return false };
    grant.restrictions().is_none_or(|limits| limits.to_raw().namespaces != [given.as_str()])
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expires_takes_a_duration_or_a_moment_in_the_future() {
        let now_ms = 1_800_000_000_500;
        assert_eq!(expire_time_ms("90d", now_ms).unwrap(), 1_807_776_000_000);
        assert_eq!(expire_time_ms("2030-01-01T00:00:00Z", now_ms).unwrap(), 1_893_456_000_000);
        for text in ["", "0", "90", "-1d", "soon", "2020-01-01T00:00:00Z", "99999999999999999999d"] {
            assert!(expire_time_ms(text, now_ms).is_err(), "{text}");
        }
    }
}
