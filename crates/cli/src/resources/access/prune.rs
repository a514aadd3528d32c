//! `--prune`: finds the credentials that manifests have created and that the input lacks, and
//! disables them. `manifest::read` has already refused an input that may be incomplete.
//!
//! The caller's own credential is never among them: a manifest's credential cannot have the role
//! `manage`, so its holder cannot disable any.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use pi_auth::{AccessKeyId, DeclaredName};
use pi_client::Client;
use pi_client::admin::{DeleteCredentialRequest, SetCredentialDisabledRequest};
use pi_types::{RegionName, TenantId};

use super::object;
use super::plan::Survey;
use crate::args::{Format, Prune};
use crate::context::Context;
use crate::credentials::names::Resolved;
use crate::credentials::{declared, signed};
use crate::failure::{Result, Tally};
use crate::manifest::access::{Declaration, Declared};
use crate::runner::Done;
use crate::session::{Completion, DryRunRequest, Region, Session};

/// A credential from a manifest that the input lacks.
pub(super) struct Absent {
    pub name: DeclaredName,
    /// Its record in each region that has one.
    pub records: BTreeMap<RegionName, Record>,
}

pub(super) struct Record {
    pub manifest: Declared,
    pub is_enabled: bool,
}

impl Absent {
    /// Whether any region has it enabled.
    pub(super) fn is_enabled(&self) -> bool {
        self.records.values().any(|record| record.is_enabled)
    }
}

/// The credentials that the input lacks, in the tenants that have a credential in the input. Empty
/// without `--prune`.
pub(super) fn find(prune: Prune, declarations: &[Declaration], survey: &Survey, cx: &Context) -> Vec<Absent> {
    if !prune.is_set {
        return Vec::new();
    }

    let wanted = BTreeSet::from_iter(declarations.iter().filter_map(|it| match &it.declared {
        Declared::Credential(credential) => Some(&credential.name),
        Declared::Quota(_) => None,
    }));
    let tenants = BTreeSet::from_iter(wanted.iter().map(|name| name.tenant()));
    let spared = declarations.iter().map(|it| it.declared.tenant()).filter(|it| !tenants.contains(it));
    let spared = Vec::from_iter(spared.map(TenantId::as_str)).join(", ");
    if !spared.is_empty() {
        cx.warn(&format!(
            "--prune disables nothing of {spared}, because it covers only the tenants that have a credential \
             in the input"
        ));
    }

    let mut absent = BTreeMap::<DeclaredName, BTreeMap<_, _>>::new();
    for (region, record) in survey.records() {
        if let Some(stored) = declared(record)
            && tenants.contains(stored.name.tenant())
            && !wanted.contains(&stored.name)
        {
            let records = absent.entry(stored.name.clone()).or_default();
            let manifest = Declared::Credential(stored);
            records.insert(region.clone(), Record { manifest, is_enabled: !record.disabled });
        }
    }
    absent.into_iter().map(|(name, records)| Absent { name, records }).collect()
}

/// Spares the tenants of which a credential was `refused`. That one may be meant to take over the
/// jobs of an absent one, as after a change of its name.
pub(super) fn hold_back(absent: &mut Vec<Absent>, refused: &BTreeSet<TenantId>, cx: &Context) {
    let held = absent.extract_if(.., |it| refused.contains(it.name.tenant()));
    let names = Vec::from_iter(held.filter(Absent::is_enabled).map(|it| it.name.to_string()));
    if !names.is_empty() {
        cx.warn(&format!(
            "--prune has not disabled {}, because a credential of the same tenant was refused, which may be the \
             successor. Fix that error, and repeat the command. To end the access now: `pi credential disable {}`",
            names.join(", "),
            names.join(" ")
        ));
    }
}

/// Disables the credentials, and prints how to undo that.
pub(super) async fn disable(
    absent: &[Absent],
    survey: &Survey,
    output: Option<Format>,
    session: &Session,
) -> Tally {
    let cx = &session.cx;

    // A region that is down may have a credential enabled that an earlier run with `-r` has
    // disabled in the others. So those get the signed revocation too.
    let repeats = survey.is_outage && cx.global.all_regions && !cx.dry_run.is_set();
    let absent = Vec::from_iter(absent.iter().filter(|it| repeats || it.is_enabled()));
    if absent.is_empty() {
        return Tally::default();
    }

    let resolve = |it: &&Absent| Resolved { key: it.name.access_key(), label: it.name.to_string() };
    let credentials = Vec::from_iter(absent.iter().map(resolve));
    let signed = signed::sign(&credentials, false, &Vec::new(), session).await;

    // The objects for JSON and YAML are already printed, and nothing may follow them.
    let prints = matches!(output, None | Some(Format::Name));
    let outcomes = RefCell::new(Outcomes { is_outage: survey.is_outage, ..Outcomes::default() });
    let change = async |region: Region<'_>, it: &&Absent| -> Result<Option<Done>> {
        let record = it.records.get(region.name).filter(|record| repeats || record.is_enabled);
        let Some(record) = record else { return Ok(None) };

        let key = it.name.access_key();
        let answer = send(region, &it.name, signed.get(&key).cloned().unwrap_or_default()).await;

        let mut outcomes = outcomes.borrow_mut();
        let is_recorded = answer.inspect_err(|failure| outcomes.is_outage |= failure.retryable())?;
        outcomes.recorded.extend(is_recorded.then_some(key));
        if !record.is_enabled {
            return Ok(None);
        }

        outcomes.disabled.entry(it.name.clone()).or_default().insert(region.to_string());
        Ok(Some(if prints { Done::new(object(&record.manifest), "disabled") } else { Done::default() }))
    };
    let tally = session.change_each(&absent, |it| &it.name, output.filter(|_| prints), change).await;

    let Outcomes { disabled, recorded, is_outage } = outcomes.take();
    if !cx.dry_run.is_set() {
        note_undo(&disabled, cx);
        if is_outage {
            signed::report_outage(&credentials, &recorded, cx);
        }
    } else if !prints {
        disabled.keys().for_each(|name| cx.note(&format!("note: --prune would disable {name}")));
    }
    tally
}

/// What the regions have answered.
#[derive(Default)]
struct Outcomes {
    /// The regions in which each credential was enabled until now.
    disabled: BTreeMap<DeclaredName, BTreeSet<String>>,
    /// The credentials whose signed revocation a region keeps for the others.
    recorded: BTreeSet<AccessKeyId>,
    is_outage: bool,
}

/// Disables one credential in one region. Returns whether the region keeps the `revocation`.
async fn send(target: Region<'_>, name: &DeclaredName, revocation: Vec<u8>) -> Result<bool> {
    let (region, access_key_id) = (target.to_string(), name.access_key().to_string());

    // Disabling has no dry run, but needs the same rights as deleting.
    if target.cx().dry_run.is_set() {
        let request = DeleteCredentialRequest { region, access_key_id, force: false };
        return target.send_dry_run(DryRunRequest::DeleteCredential(request)).await.map(|()| false);
    }

    let command = format!("pi credential disable {name}");
    let completion = if target.cx().global.all_regions {
        Completion::RepeatEverywhere(command)
    } else {
        Completion::Repeat(command)
    };
    let request =
        SetCredentialDisabledRequest { region, access_key_id, disabled: true, force: false, revocation };
    Ok(target.change(completion, Client::set_credential_disabled, request).await?.is_recorded)
}

/// The commands name their regions, because another region may have disabled the credential for a
/// reason of its own.
fn note_undo(disabled: &BTreeMap<DeclaredName, BTreeSet<String>>, cx: &Context) {
    let mut by_regions = BTreeMap::<String, Vec<String>>::new();
    for (name, regions) in disabled {
        by_regions.entry(Vec::from_iter(regions.clone()).join(",")).or_default().push(name.to_string());
    }

    for (regions, names) in by_regions {
        cx.note(&format!(
            "note: --prune has disabled what the input lacks, and no apply enables it again. To undo: `pi \
             credential enable {} -r {regions}`",
            names.join(" ")
        ));
    }
}
