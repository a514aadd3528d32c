//! Checks the file of `pi credential create --resume` before `create` registers it.
//!
//! The file may be older than a revocation, and its holder can edit it. Regions do not know each
//! other's credentials, so only `pi` can compare the file with their records.

use pi_auth::{Grant, Role};
use pi_client::KeyFile;
use pi_client::admin::Credential;
use pi_types::RegionName;
use pi_types::credential::{Restrictions, Scope};

use super::restrictions::describe;
use super::{fetch, grant_in};
use crate::failure::{Failure, Result};
use crate::session::Session;

/// Shows what the file grants. Fails if that is more than any region gives its key.
pub(super) async fn check(file: &KeyFile, session: &mut Session) -> Result {
    let key = file.access_key.as_str();
    session.cx.show(&format!(
        "note: the file grants credential {key} ({}) in {}: {}",
        file.principal,
        session.targets.join(", "),
        describe(&file.grant)
    ));

    // The file may name another tenant or access key than the record of its secret key.
    let public_key = file.public_key();
    let mut records = fetch::everywhere(session, None).await;
    records.retain(|(_, it)| it.access_key_id == key || it.public_key == public_key.as_bytes());
    if records.is_empty() {
        session.cx.note("note: found no record to compare the file with. Its key may be new, or deleted");
    }

    let conflicts = Vec::from_iter(records.iter().filter_map(|(region, it)| conflict(file, region, it)));
    let has_key = |target| records.iter().any(|(region, it)| region == target && it.access_key_id == key);

    // A region that has the access key keeps its record, so repeating the command widens nothing.
    if conflicts.is_empty() || session.targets.regions.iter().all(has_key) {
        conflicts.iter().for_each(|conflict| session.cx.warn(conflict));
        return Ok(());
    }
    Err(Failure::local(format!("cannot register the file:\n  {}", conflicts.join("\n  "))).no_effect())
}

/// Explains how the file exceeds a region's record, if it does.
fn conflict(file: &KeyFile, region: &RegionName, record: &Credential) -> Option<String> {
    let Credential { access_key_id: key, principal, .. } = record;
    if record.disabled {
        return Some(format!(
            "credential {key} is disabled in {region}. Create a new credential, or if this one is safe to use \
             again: `pi credential enable {key} -r {region}`"
        ));
    }

    let Some(stored) = grant_in(region, record) else {
        return Some(format!(
            "credential {key} has rights in {region} that this pi does not know. Upgrade pi"
        ));
    };

    let difference = other_identity(file, record).or_else(|| excess(&file.grant, &stored))?;
    Some(format!(
        "the file has {difference} than credential {key} ({principal}) in {region}: {}. Correct the file, or \
         create a new credential",
        describe(&stored)
    ))
}

/// Names a difference that would hide the key from `pi credential disable` or in the audit trail.
fn other_identity(file: &KeyFile, record: &Credential) -> Option<&'static str> {
    // A key from the nodes' configuration has a fixed name, whatever its file says.
    let is_configured = file.grant == Grant::Operator && record.principal == super::CONFIGURED_OPERATOR;

    if record.access_key_id != file.access_key.as_str() {
        Some("another access key")
    } else if file.grant.binding().is_none() && record.public_key != file.public_key().as_bytes() {
        Some("another secret key")
    } else if record.principal != file.principal.as_str() && !is_configured {
        Some("another name")
    } else {
        None
    }
}

/// Names the first right that `wanted` has and `stored` lacks.
pub(crate) fn excess(wanted: &Grant, stored: &Grant) -> Option<&'static str> {
    if wanted.tenant().is_none() || stored.tenant().is_none() {
        return (wanted != stored).then_some("other rights");
    }

    let is_added = |role: Role| wanted.roles().contains(role) && !stored.roles().allow(role);
    let expiry = |grant: &Grant| grant.expire_time_ms().unwrap_or(i64::MAX);
    let is_in_scope = match [wanted, stored].map(|grant| grant.restrictions().map(Restrictions::scope)) {
        [_, None | Some(Scope::All)] => true,
        [Some(Scope::Only(some)), Some(Scope::Only(all))] => {
            some.as_slice().iter().all(|it| all.contains(it))
        }
        [wanted, stored] => wanted == stored,
    };

    // A further claim only narrows who can log in.
    let has_all_claims = match (wanted.binding(), stored.binding()) {
        (Some(wanted), Some(stored)) => {
            let is_required = |(name, value)| wanted.claims().get(name) == Some(value);
            wanted.issuer() == stored.issuer() && stored.claims().iter().all(is_required)
        }
        (wanted, stored) => wanted == stored,
    };

    let differences = [
        (wanted.tenant() != stored.tenant(), "another tenant"),
        (Role::ALL.into_iter().any(is_added), "more roles"),
        (!is_in_scope, "more namespaces"),
        (expiry(wanted) > expiry(stored), "a later expiry"),
        (!has_all_claims, "another issuer or other claims"),
    ];
    differences.into_iter().find_map(|(differs, name)| differs.then_some(name))
}

#[cfg(test)]
mod tests {
    use pi_types::credential::RawRestrictions;

    use super::*;

    #[test]
    fn dropping_a_restriction_exceeds_the_record() {
        let grant = |raw| Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw).unwrap();
        let claims = [("sub".to_owned(), "job".to_owned())].into();
        let open = RawRestrictions { issuer: Some("ci".to_owned()), claims, ..RawRestrictions::default() };
        let mut on_main = open.clone();
        on_main.claims.insert("ref".to_owned(), "main".to_owned());

        for (stored, difference) in [
            (RawRestrictions { namespaces: vec!["dev".to_owned()], ..open.clone() }, "more namespaces"),
            (RawRestrictions { namespace_from_token: true, ..open.clone() }, "more namespaces"),
            (RawRestrictions { expire_time_ms: Some(1_000), ..open.clone() }, "a later expiry"),
            (on_main, "another issuer or other claims"),
        ] {
            let stored = grant(stored);
            assert_eq!(excess(&grant(open.clone()), &stored), Some(difference));
            assert_eq!(excess(&stored, &stored), None);
            assert_eq!(excess(&stored, &grant(open.clone())), None);
        }
    }
}
