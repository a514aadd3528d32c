//! Decides which credentials `pi credential copy` creates, as a pure function of all regions'
//! records.
//!
//! **Invariant:** a copy grants nothing that any region's record of its keys lacks. Records have no
//! time of change, so the one with fewer rights may be the newer one.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use pi_auth::Grant;
use pi_client::admin::Credential;
use pi_cluster_file::layout::ROLLOUT;
use pi_types::RegionName;
use pi_types::credential::excess;

use super::super::names::Answers;
use super::super::{CONFIGURED_OPERATOR, grant_in, label, list};

/// How the command line has selected the credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    ByName,
    /// `--tenant` or `--all-tenants`.
    ByTenant,
}

/// A record of the source that the destination gets.
pub(super) struct Original<'a> {
    pub record: &'a Credential,
    pub grant: Grant,
}

/// What happens to each selected credential. The texts are reasons.
#[derive(Default)]
pub(super) struct Plan<'a> {
    pub missing: Vec<Original<'a>>,
    /// How many the destination already has.
    pub present: usize,
    /// Those that are not meant to be copied.
    pub skipped: Vec<(&'a Credential, String)>,
    /// Those about which the regions disagree, or that this version cannot compare.
    pub refused: Vec<(&'a Credential, String)>,
}

impl<'a> Plan<'a> {
    /// Plans the copy of the `chosen` records of `route.from`.
    pub(super) fn new(
        chosen: &[&'a Credential],
        choice: Choice,
        route: Route<'_>,
        answers: &Answers,
        now_ms: i64,
    ) -> Self {
        let records = Records::index(answers, route);
        let mut seen = HashSet::new();

        let mut plan = Plan::default();
        for &record in chosen.iter().filter(|it| seen.insert(&it.access_key_id)) {
            let is_present = records.is_in(route.to, record);
            if let Some(why) = records.revocation(record, now_ms) {
                plan.skipped.push((record, why));
                continue;
            }
            let Some(grant) = grant_in(route.from, record) else {
                plan.refused.push((record, unknown_grant(route.from)));
                continue;
            };

            if let Some(why) = exclusion(record, &grant, choice) {
                plan.skipped.push((record, why.to_owned()));
            } else if let Some(why) = records.conflict(record, &grant) {
                plan.refused.push((record, why));
            } else if is_present {
                plan.present += 1;
            } else if let Some(key) = records.replacements.get(&holder(record)) {
                let why = format!(
                    "{to} has that name under the key {key}, which may have replaced it. {COMPARE}. If that key is \
                     the obsolete one, as after a restore: `pi credential delete {key} -r {to}`",
                    to = route.to
                );
                plan.refused.push((record, why));
            } else {
                plan.missing.push(Original { record, grant });
            }
        }
        plan
    }
}

/// The source and the destination of a copy.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub from: &'a RegionName,
    pub to: &'a RegionName,
}

const COMPARE: &str = "To compare the regions: `pi credential list`";

/// A record and its region.
type RecordInRegion<'a> = (&'a RegionName, &'a Credential);

/// The records of all regions, indexed so that a plan takes linear time.
#[derive(Default)]
struct Records<'a> {
    by_access_key: HashMap<&'a str, Vec<RecordInRegion<'a>>>,
    by_public_key: HashMap<&'a [u8], Vec<RecordInRegion<'a>>>,
    /// The destination's access keys that the source lacks, by [`holder`].
    replacements: HashMap<String, &'a str>,
}

impl<'a> Records<'a> {
    fn index(answers: &'a Answers, route: Route<'_>) -> Self {
        let all = || answers.iter().flat_map(|(region, records)| records.iter().map(move |it| (region, it)));
        let mut index = Self::default();
        for (region, record) in all() {
            index.by_access_key.entry(&record.access_key_id).or_default().push((region, record));
            // Credentials with an issuer have no public key.
            if !record.public_key.is_empty() {
                index.by_public_key.entry(&record.public_key).or_default().push((region, record));
            }
        }

        for (region, record) in all() {
            if region == route.to && !index.is_in(route.from, record) {
                index.replacements.insert(holder(record), &record.access_key_id);
            }
        }
        index
    }

    fn with_access_key(&self, record: &Credential) -> impl Iterator<Item = &RecordInRegion<'a>> {
        self.by_access_key.get(record.access_key_id.as_str()).into_iter().flatten()
    }

    fn is_in(&self, region: &RegionName, record: &Credential) -> bool {
        self.with_access_key(record).any(|(other, _)| *other == region)
    }

    /// Names a region in which the credential is disabled or has expired.
    fn revocation(&self, record: &Credential, now_ms: i64) -> Option<String> {
        self.with_access_key(record).find_map(|(region, other)| {
            let is_expired = grant_in(region, other).is_some_and(|grant| grant.is_expired(now_ms));
            (other.disabled || is_expired)
                .then(|| format!("it is {} in {region}", list::status(other, now_ms)))
        })
    }

    /// Names a record of the same access key or public key that a copy would exceed.
    fn conflict(&self, record: &Credential, grant: &Grant) -> Option<String> {
        let with_public_key = self.by_public_key.get(record.public_key.as_slice()).into_iter().flatten();
        self.with_access_key(record).chain(with_public_key).find_map(|(region, other)| {
            let Some(other_grant) = grant_in(region, other) else { return Some(unknown_grant(region)) };
            let difference = other_identity(record, grant, other).or_else(|| excess(grant, &other_grant))?;
            Some(format!("it has {difference} than credential {} in {region}. {COMPARE}", label(other)))
        })
    }
}

/// The name together with the tenant or the kind, such as `operator`.
fn holder(record: &Credential) -> String {
    format!("{} {}", list::grant(record), record.principal)
}

fn unknown_grant(region: &RegionName) -> String {
    format!("it has rights in {region} that this pi does not know. Upgrade pi")
}

/// Why this kind of credential stays in its region.
fn exclusion(record: &Credential, grant: &Grant, choice: Choice) -> Option<&'static str> {
    match grant {
        Grant::Kubelet { .. } => Some("a kubelet's credential is for one region"),
        Grant::Operator if record.principal == ROLLOUT => {
            Some("the chart's Jobs must control only their own region")
        }
        Grant::Operator if choice == Choice::ByTenant => Some("an operator is copied only by name"),
        Grant::Operator | Grant::Tenant { .. } | Grant::Restricted { .. } => None,
    }
}

/// Names a difference that would hide the key from `pi credential disable` or in the audit trail.
fn other_identity(record: &Credential, grant: &Grant, other: &Credential) -> Option<&'static str> {
    // A key from the nodes' configuration has a fixed name in their region.
    let is_configured =
        *grant == Grant::Operator && [record, other].iter().any(|it| it.principal == CONFIGURED_OPERATOR);

    let differences = [
        (record.access_key_id != other.access_key_id, "the same public key, but another access key"),
        (record.public_key != other.public_key, "another public key"),
        (record.principal != other.principal && !is_configured, "another name"),
    ];
    differences.into_iter().find_map(|(differs, name)| differs.then_some(name))
}

/// The copied records that the source's `current` ones no longer grant in full.
pub(super) fn revoked<'a>(
    copied: &[Original<'a>],
    source: &RegionName,
    current: &[Credential],
) -> Vec<&'a Credential> {
    let enabled: HashMap<_, _> =
        current.iter().filter(|it| !it.disabled).map(|it| (&it.access_key_id, it)).collect();
    let is_kept = |Original { record, grant }: &Original<'_>| {
        enabled.get(&record.access_key_id).is_some_and(|now| {
            other_identity(record, grant, now).is_none()
                && grant_in(source, now).is_some_and(|kept| excess(grant, &kept).is_none())
        })
    };
    copied.iter().filter(|it| !is_kept(it)).map(|it| it.record).collect()
}
