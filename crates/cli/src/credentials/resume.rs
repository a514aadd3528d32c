//! Checks the file of `pi credential create --resume` before `create` registers it.
//!
//! The file may be older than a revocation, and its holder can edit it. Regions do not know each
//! other's credentials, so only `pi` can compare the file with their records.

use pi_auth::Grant;
use pi_client::KeyFile;
use pi_client::admin::Credential;
use pi_types::RegionName;
use pi_types::credential::excess;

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
