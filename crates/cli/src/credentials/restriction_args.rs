//! Reads the restrictions of a new credential from the command line.

use clap::Args;
use pi_types::Namespace;
use pi_types::credential::{IssuerName, RawRestrictions};

use crate::args::Moment;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The options that restrict a tenant's credential.
#[derive(Debug, Default, Args)]
pub(crate) struct RestrictionArgs {
    /// Restrict the credential to these namespaces, separated by commas
    #[arg(long, value_name = "NAMESPACES", value_delimiter = ',', requires = "role")]
    pub namespaces: Vec<Namespace>,
    /// Expire the credential after a duration (12h, 90d, 2w) or at a time (2027-03-01,
    /// 2027-03-01T12:00:00Z). Default: never
    #[arg(long, value_name = "TIME", requires = "role")]
    pub expires: Option<String>,
    /// Authenticate with OIDC tokens from this issuer instead of a secret key
    #[arg(long, value_name = "ISSUER", requires = "role")]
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
                "duplicate --claim {name:?}: each OIDC claim can have only one value"
            ))
            .advise("To allow two values, create two credentials"));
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
