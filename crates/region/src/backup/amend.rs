//! `pi-region describe amended`: writes a copy of a backup in which the later revocations are made.
//! `pi cluster restore` runs it on the operator's computer, and sends that copy to the node. So no
//! request can come before the revocations, and the node's own release does not matter.
//!
//! This file reads the backups, and describes the changes. [`revocations`] has the rules.

use std::fs::{self, File};
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use pi_cluster_file::revocations::exchange::{Change, Report};
use pi_cluster_file::revocations::{self, Origin, Records, Source};
use pi_node::parsers::amendments::Amendment;
use pi_node::parsers::backup::{self, AMENDMENTS_BYTES_MAX, Backup, Metadata};
use pi_state::query::Inventory;
use pi_types::backup_name::EXTENSION;
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, PublicKey, Restrictions, Role};

use super::contents::{Contents, Input};

/// The space that the last of the audit trail's lines needs, which counts the omitted ones.
const SUMMARY_BYTES: usize = 256;

/// What is known about the time after the backup.
pub(crate) struct Later<'a> {
    /// The directory of the backups that restores have saved of this region.
    pub saved_dir: Option<&'a Path>,
    /// The one among them that this restore has saved.
    pub just_saved: Option<&'a Path>,
    /// The records that regions have just listed.
    pub listed: Vec<Source>,
    /// The operators that the restore needs.
    pub operators: &'a [AccessKeyId],
}

/// Writes the copy of the backup at `path` to `out`, unless it would have no change.
pub(crate) fn run(path: &Path, later: Later<'_>, out: &mut dyn Write) -> Result<Report> {
    let input = Input::open(path)?;
    let (about, state) = input.scan()?;
    let inventory = state.finish()?;
    let (log_format, before) = (inventory.log_format, records(inventory));

    let mut report = Report::default();
    let saved = saved_sources(&about, &before, &later, &mut report)?;
    let (others, own): (Vec<_>, Vec<_>) =
        later.listed.into_iter().partition(|it| it.origin == Origin::OtherRegion);
    let sources = Vec::from_iter(others.into_iter().chain(saved).chain(own));
    let mut after = revocations::keep(&before, about.data_ms, &sources, later.operators);
    // Stored data: a state below log format 11 must stay readable for nodes without that role.
    if log_format < pi_state::AUDITORS {
        after.credentials.values_mut().for_each(|record| remove_audit_role(&mut record.grant));
    }

    let is_revoked =
        |id: &&AccessKeyId| after.has(id) && after.credentials.get(id).is_none_or(|it| it.disabled);
    report.revoked_operators = later.operators.iter().filter(is_revoked).map(ToString::to_string).collect();

    let earlier = |record: &CredentialRecord| before.credentials.get(&record.access_key_id);
    let changed = Vec::from_iter(after.credentials.values().filter(|it| earlier(it) != Some(it)));
    let deleted = Vec::from_iter(&after.deleted_operators - &before.deleted_operators);
    report.changes.extend(changed.iter().map(|record| change(earlier(record), record)));
    report.changes.extend(deleted.iter().map(deletion));

    if !report.changes.is_empty() {
        let ops = state.amend(&changed, &deleted)?;
        backup::amend(&input.file, &ops, amendments(&report.changes)?, out)
            .context("cannot write a temporary copy of the backup. To choose another disk, set TMPDIR")?;
    }
    Ok(report)
}

fn remove_audit_role(grant: &mut Grant) {
    if let Grant::Tenant { roles, .. } | Grant::Restricted { roles, .. } = grant {
        *roles =
            Role::ALL.into_iter().filter(|role| *role != Role::Auditor && roles.contains(*role)).collect();
    }
}

fn records(inventory: Inventory) -> Records {
    let deleted_operators = inventory.deleted_operators.into_iter().collect();
    Records { deleted_operators, ..inventory.credentials.into_iter().collect() }
}

/// The records of the saved backups that are later than the restored one, the oldest first.
fn saved_sources(
    about: &Metadata,
    own: &Records,
    later: &Later<'_>,
    report: &mut Report,
) -> Result<Vec<Source>> {
    let mut found = Vec::new();
    for path in later.saved_dir.map(backups_in).unwrap_or_default() {
        let is_just_saved = later.just_saved == Some(&path);
        match read_if_later(&path, about) {
            Ok(Some((data_ms, source))) if is_just_saved || is_related(&source, own) => {
                found.push((data_ms, source))
            }
            Ok(_) => {}
            Err(error) if is_just_saved => report.just_saved_failure = Some(format!("{error:#}")),
            Err(error) => report.unreadable.push(format!("{error:#}")),
        }
    }

    found.sort_by_key(|(data_ms, _)| *data_ms);
    Ok(found.into_iter().map(|(_, source)| source).collect())
}

fn backups_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.to_string_lossy().ends_with(EXTENSION)).collect()
}

/// The time and the records of the backup at `path`, if it is later than the `restored` one.
fn read_if_later(path: &Path, restored: &Metadata) -> Result<Option<(i64, Source)>> {
    let header = File::open(path).map_err(Into::into).and_then(|file| Backup::open(BufReader::new(file)));
    let saved = header.with_context(|| path.display().to_string())?.about;

    let origin = if saved.group == restored.group { Origin::OwnGroup } else { Origin::OtherGroup };
    let is_later = match origin {
        Origin::OwnGroup => (saved.revision, saved.time_ms) > (restored.revision, restored.time_ms),
        _ => saved.data_ms > restored.data_ms && saved.manifest.cluster == restored.manifest.cluster,
    };
    if !is_later {
        return Ok(None);
    }
    Ok(Some((saved.data_ms, Source { origin, records: records(Contents::read(path)?.inventory) })))
}

/// Whether a saved backup is from the installation that has the `own` records. Staging may have
/// production's names, and so its directory and its manifests' access keys, but it has other keys.
fn is_related(Source { origin, records }: &Source, own: &Records) -> bool {
    let is_shared = |it: &CredentialRecord| {
        let has_key =
            own.credentials.get(&it.access_key_id).is_some_and(|own| own.public_key == it.public_key);
        (has_key && it.public_key != PublicKey::NONE) || own.deleted_operators.contains(&it.access_key_id)
    };
    *origin == Origin::OwnGroup
        || records.credentials.values().any(is_shared)
        || records.deleted_operators.iter().any(|id| own.has(id))
}

fn change(before: Option<&CredentialRecord>, after: &CredentialRecord) -> Change {
    let state = if after.disabled { "disabled" } else { "enabled" };
    let text = match before {
        None => format!("is added {state}"),
        Some(before) if before.grant == after.grant => format!("comes back {state}"),
        Some(before) => {
            format!("comes back {state}, with {}. It had {}", rights(&after.grant), rights(&before.grant))
        }
    };
    Change {
        access_key: after.access_key_id.to_string(),
        tenant: after.grant.tenant().map(ToString::to_string),
        principal: Some(after.principal.to_string()),
        text,
        disables: after.disabled && before.is_some_and(|before| !before.disabled),
    }
}

fn deletion(operator: &AccessKeyId) -> Change {
    let text = "stays deleted".to_owned();
    Change { access_key: operator.to_string(), tenant: None, principal: None, text, disables: false }
}

/// The rights of a tenant's credential, in words.
fn rights(grant: &Grant) -> String {
    let limits = grant.restrictions().map(Restrictions::to_raw).unwrap_or_default();
    let mut parts = vec![format!("roles {}", grant.roles())];
    parts.extend(
        (!limits.namespaces.is_empty()).then(|| format!("namespaces {}", limits.namespaces.join(","))),
    );
    parts.extend(limits.namespace_from_token.then(|| "the token's namespace".to_owned()));
    parts.extend(limits.claims.iter().map(|(name, value)| format!("claim {name}={value}")));

    let expiry = limits.expire_time_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    parts.extend(expiry.map(|time| format!("expiry {time}")));
    parts.join(", ")
}

/// The lines for the restored node's audit trail, as far as the backup's header has space.
fn amendments(changes: &[Change]) -> Result<String> {
    let line = |credential, tenant, change| {
        serde_json::to_string(&Amendment { credential, tenant, change }).map(|json| json + "\n")
    };

    let mut lines = String::new();
    for (index, Change { access_key, tenant, text, .. }) in changes.iter().enumerate() {
        let next = line(Some(access_key.clone()), tenant.clone(), text.clone())?;
        if lines.len() + next.len() > AMENDMENTS_BYTES_MAX - SUMMARY_BYTES {
            return Ok(
                lines + &line(None, None, format!("{} more credentials are changed", changes.len() - index))?
            );
        }
        lines += &next;
    }
    Ok(lines)
}
