//! `pi credential list`: one row for each credential, or several if regions disagree about it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use pi_auth::Role;
use pi_client::admin::credential::Grant;
use pi_client::admin::{Credential, TenantGrant};
use pi_types::{RegionName, TenantId};
use serde_json::{Value, json};

use super::fetch::stored;
use super::{differences, keep_own_regions, open, restrictions, wire_role};
use crate::args::{Format, formats};
use crate::context::Context;
use crate::failure::Result;
use crate::output::{Table, age, or_none, timestamp};
use crate::print::{Envelope, Report};
use crate::session::Region;

/// `pi credential list`.
#[derive(Debug, Args)]
pub(crate) struct ApiCredentialListArgs {
    /// List only the credentials of this tenant
    #[arg(long, value_name = "TENANT")]
    pub tenant: Option<TenantId>,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT",
          value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// Do not print column headers
    #[arg(long)]
    pub no_headers: bool,
}

/// A credential, and the regions that store an identical record of it.
struct Row {
    credential: Credential,
    regions: Vec<String>,
}

/// Prints the credentials of all tenants, or of one.
pub(crate) async fn run(args: &ApiCredentialListArgs, cx: &Context) -> Result {
    let mut session = open(cx.global.region.clone(), cx).await?;
    let has_skipped = keep_own_regions(&mut session, cx).await;

    let list = async |region: Region<'_>| stored(region, args.tenant.as_ref()).await;
    let (answers, tally) = session.read_each(list).await;
    differences::warn(answers.iter().flat_map(|(_, records)| records), cx);
    let rows = merged(answers);
    let keys = BTreeSet::from_iter(rows.iter().map(|row| &row.credential.access_key_id));

    // The table says "all" only if every region answered: any other may lack the credential.
    let all = (tally.failed == 0 && cx.global.region.is_empty() && !has_skipped).then_some(tally.done);
    Report::new(Envelope::Key("credentials"), rows.iter().map(value))
        .names(keys.iter().map(|key| format!("credential/{key}")))
        .text(table(&rows, all, cx.now_ms()).render_rows(args.no_headers))
        .if_empty("No credentials found.", tally)
        .print(args.output, cx)?;
    tally.outcome()
}

/// The rows, ordered by access key and regions.
fn merged(answers: Vec<(RegionName, Vec<Credential>)>) -> Vec<Row> {
    let creators = first_creators(&answers);
    let mut by_key = BTreeMap::<String, Vec<Row>>::new();
    for (region, credentials) in answers {
        for mut new in credentials {
            new.creator_access_key_id = creators.get(&new.access_key_id).cloned().unwrap_or_default();
            let rows = by_key.entry(new.access_key_id.clone()).or_default();

            // Each region has its own creation time.
            let is_same = |known: &Credential| {
                *known == Credential { create_time_ms: known.create_time_ms, ..new.clone() }
            };
            match rows.iter_mut().find(|row| is_same(&row.credential)) {
                Some(Row { credential: first, regions }) => {
                    first.create_time_ms = first.create_time_ms.min(new.create_time_ms);
                    regions.push(region.to_string());
                }
                None => rows.push(Row { credential: new, regions: vec![region.to_string()] }),
            }
        }
    }

    by_key.values_mut().for_each(|rows| rows.sort_by(|a, b| a.regions.cmp(&b.regions)));
    by_key.into_values().flatten().collect()
}

/// The creator of each access key, by its earliest record that names one. A later record may be a
/// copy, whose creator is the operator who copied it.
fn first_creators(answers: &[(RegionName, Vec<Credential>)]) -> BTreeMap<String, String> {
    let records = answers.iter().flat_map(|(_, records)| records);
    let mut records = Vec::from_iter(records.filter(|it| creator(it).is_some()));

    // Of several entries with one key, the map keeps the last.
    records.sort_by_key(|it| Reverse(it.create_time_ms));
    records.iter().map(|it| (it.access_key_id.clone(), it.creator_access_key_id.clone())).collect()
}

/// The access key that created the credential, if the region has recorded it.
fn creator(credential: &Credential) -> Option<&str> {
    Some(credential.creator_access_key_id.as_str()).filter(|key| !key.is_empty())
}

/// `all` is the number of regions in the cluster, or `None` unless all of them responded.
fn table(rows: &[Row], all: Option<usize>, now_ms: i64) -> Table<&Row> {
    // Three columns appear only if a credential has restrictions, so older scripts keep working.
    let is_restricted = rows.iter().any(|Row { credential, .. }| restrictions::of(credential).is_some());
    let has_creators = rows.iter().any(|row| creator(&row.credential).is_some());
    Table::new(rows)
        .column("ACCESS KEY", |row| &row.credential.access_key_id)
        .column("PRINCIPAL", |row| &row.credential.principal)
        .column("FOR", |row| grant(&row.credential))
        .column("ROLES", |row| or_none(&roles(&row.credential).join(",")))
        .column("STATUS", |row| status(&row.credential, now_ms))
        .column("REGIONS", |Row { credential, regions }| {
            let is_everywhere = Some(regions.len()) == all && !is_for_kubelet(credential);
            if is_everywhere { "all".to_owned() } else { regions.join(",") }
        })
        .column("AGE", |row| age(now_ms - row.credential.create_time_ms))
        .column_if(is_restricted, "NAMESPACES", |row| restrictions::namespaces(&row.credential))
        .column_if(is_restricted, "EXPIRES", |row| restrictions::expires(&row.credential))
        .column_if(is_restricted, "LOGIN", |row| restrictions::login(&row.credential))
        .column_if(has_creators, "CREATOR", |row| creator(&row.credential).unwrap_or("<unknown>"))
}

pub(crate) fn status(credential: &Credential, now_ms: i64) -> &'static str {
    match restrictions::of(credential).and_then(|limits| limits.expire_time_ms) {
        _ if credential.disabled => "disabled",
        Some(expire_time_ms) if expire_time_ms <= now_ms => "expired",
        _ => "enabled",
    }
}

fn value(Row { credential, regions }: &Row) -> Value {
    let key = credential.public_key.as_slice().try_into().map(pi_auth::PublicKey::from_bytes);
    let mut value = json!({
        "accessKey": credential.access_key_id,
        "publicKey": key.map(|key| key.to_string()).unwrap_or_default(),
        "principal": credential.principal,
        "for": grant(credential),
        "roles": roles(credential),
        "disabled": credential.disabled,
        "regions": regions,
        "creationTimestamp": timestamp(credential.create_time_ms),
    });
    if let Some(creator) = creator(credential) {
        value["creator"] = creator.into();
    }
    restrictions::add_to(&mut value, credential);
    value
}

/// Whether the credential is a kubelet's, which exists in only one region.
fn is_for_kubelet(credential: &Credential) -> bool {
    matches!(credential.grant, Some(Grant::Kubelet(_)))
}

/// The tenant and roles of a tenant's user.
pub(crate) fn user(credential: &Credential) -> Option<&TenantGrant> {
    match credential.grant.as_ref()? {
        Grant::Tenant(user) => Some(user),
        Grant::Restricted(grant) => grant.tenant.as_ref(),
        Grant::Kubelet(_) | Grant::Operator(_) => None,
    }
}

pub(crate) fn grant(credential: &Credential) -> String {
    match (user(credential), &credential.grant) {
        (Some(user), _) => format!("tenant/{}", user.tenant),
        (None, Some(Grant::Kubelet(kubelet))) => format!("kubelet/{}", kubelet.node_name),
        (None, Some(Grant::Operator(_))) => "operator".to_owned(),
        // A newer server sent a grant type that this version does not know.
        (None, _) => "unknown".to_owned(),
    }
}

/// Returns the role names. A role that this version does not know is shown as its number.
pub(crate) fn roles(credential: &Credential) -> Vec<String> {
    let Some(grant) = user(credential) else { return Vec::new() };
    let known = |number| Role::ALL.into_iter().find(|role| wire_role(*role) == number);
    grant
        .roles
        .iter()
        .map(|number| known(*number).map_or(number.to_string(), |role| role.as_str().to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(access_key: &str, disabled: bool, create_time_ms: i64) -> Credential {
        let grant =
            pi_client::admin::TenantGrant { tenant: "acme".into(), roles: vec![wire_role(Role::Admin)] };
        Credential {
            access_key_id: access_key.to_owned(),
            public_key: vec![7; 32],
            principal: "alice".to_owned(),
            grant: Some(Grant::Tenant(grant)),
            disabled,
            create_time_ms,
            creator_access_key_id: String::new(),
        }
    }

    #[test]
    fn a_row_has_the_creator_of_its_earliest_record_that_names_one() {
        let record = |region: &str, create_time_ms, creator: &str| {
            let creator_access_key_id = creator.to_owned();
            let record = Credential { creator_access_key_id, ..credential("PIAKA", false, create_time_ms) };
            (region.parse().unwrap(), vec![record])
        };
        let mut answers = vec![record("asia", 1, ""), record("eu", 3, "COPIER"), record("us", 2, "ALICE")];

        for _ in 0..answers.len() {
            answers.rotate_left(1);
            let rows = merged(answers.clone());
            assert_eq!(Vec::from_iter(rows.iter().map(|row| creator(&row.credential))), [Some("ALICE")]);
        }
    }

    #[test]
    fn rows_are_merged_only_if_regions_agree() {
        let region = |name: &str| name.parse::<RegionName>().unwrap();
        let rows = merged(vec![
            (region("eu"), vec![credential("PIAKA", false, 5_000), credential("PIAKB", false, 0)]),
            (region("us"), vec![credential("PIAKA", false, 3_000), credential("PIAKB", true, 0)]),
        ]);
        assert_eq!(
            table(&rows, Some(2), 8_000).render(),
            "ACCESS KEY   PRINCIPAL   FOR           ROLES   STATUS     REGIONS   AGE\n\
             PIAKA        alice       tenant/acme   admin   enabled    all       5s\n\
             PIAKB        alice       tenant/acme   admin   enabled    eu        8s\n\
             PIAKB        alice       tenant/acme   admin   disabled   us        8s\n"
        );
    }
}
