//! Lists the credentials that a revoked one has created, because its holder may have kept their
//! keys. They stay enabled: the team's builds may use them, and a replaced key has usually created
//! its successor.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use pi_auth::Role;
use pi_client::Client;
use pi_client::admin::credential::Grant;
use pi_client::admin::{Credential, GetCallerRequest};
use pi_types::{RegionName, TenantId};

use super::{by_key, fetch, full_name, label, list, roles_of};
use crate::session::{Region, Session, fanout};

/// The credentials that a command has disabled or deleted, by the region that confirmed it.
pub(super) type Revoked = BTreeMap<RegionName, Vec<Credential>>;

/// Prints the list, and the command that disables all of it. Call it after the change, which must
/// not wait. It asks only the regions that have just answered, and never fails the command.
pub(super) async fn warn(revoked: &Revoked, session: &Session) {
    let reads = join_all(revoked.iter().map(|(name, revoked)| read(session.region(name), revoked)));
    let records = fanout::wait_for(&session.cx, "the regions", reads).await.concat();

    let roots = BTreeSet::from_iter(revoked.values().flatten().map(|it| it.access_key_id.as_str()));
    let created = enabled_descendants(&roots, &records, session.cx.now_ms());
    if created.is_empty() {
        return;
    }

    let own_key = own_key(revoked, session).await;
    let is_own = |record: &Credential| Some(&record.access_key_id) == own_key.as_ref();
    let known = by_key(records.iter().chain(revoked.values().flatten()));
    let lines: String = created.iter().map(|it| line(it, &known, is_own(it))).collect();

    let others = Vec::from_iter(created.iter().filter(|it| !is_own(it)).map(|it| it.access_key_id.as_str()));
    let command = match others.as_slice() {
        [] => String::new(),
        keys => format!(
            "\nIf its holder must lose access and may have kept their keys, disable them too: \
             `pi credential disable {}`",
            keys.join(" ")
        ),
    };
    session.cx.warn(&format!(
        "a revoked credential has created these credentials, directly or through others, and they still \
         work:{lines}{command}"
    ));
}

/// Reads the records of a region that `revoked` can have created.
async fn read(region: Region<'_>, revoked: &[Credential]) -> Vec<Credential> {
    let tenant_of = |record| list::user(record)?.tenant.parse::<TenantId>().ok();
    let tenants = Vec::from_iter(revoked.iter().map(tenant_of));
    if let Ok(records) = fetch::stored(region, fetch::only_tenant(tenants.iter().map(Option::as_ref))).await {
        return records;
    }

    // The failure is not quoted, because its "Nothing was changed" would seem to be about the
    // revocation. It is expected if callers revoke their own credential, so the suggested command
    // does not get this run's connection options.
    for creator in revoked.iter().filter(|it| may_create(it)) {
        region.cx().show(&format!(
            "Warning: could not list the credentials that {} has created in {region}. With a credential that \
             works there, look for that access key in the column CREATOR of `pi credential list`",
            label(creator)
        ));
    }
    Vec::new()
}

fn may_create(credential: &Credential) -> bool {
    matches!(credential.grant, Some(Grant::Operator(_))) || roles_of(credential).contains(Role::Manager)
}

/// One record of each credential that descends from `roots`, and works in some region. Regions may
/// name different creators, as after `pi credential copy`, and each of them counts.
fn enabled_descendants<'a>(
    roots: &BTreeSet<&'a str>,
    records: &'a [Credential],
    now_ms: i64,
) -> Vec<&'a Credential> {
    let mut children = BTreeMap::<&str, Vec<&Credential>>::new();
    for record in records {
        children.entry(&record.creator_access_key_id).or_default().push(record);
    }

    // Each creator is removed when it is visited, so a cycle ends.
    let mut found = BTreeMap::new();
    let mut creators = Vec::from_iter(roots.iter().copied());
    while let Some(creator) = creators.pop() {
        for child in children.remove(creator).unwrap_or_default() {
            found.entry(child.access_key_id.as_str()).or_insert(child);
            creators.push(&child.access_key_id);
        }
    }

    let enabled = records.iter().filter(|it| list::status(it, now_ms) == "enabled");
    let enabled = BTreeSet::from_iter(enabled.map(|it| it.access_key_id.as_str()));
    found.retain(|key, _| enabled.contains(key) && !roots.contains(key));
    found.into_values().collect()
}

/// The caller's access key. The suggested command omits it, or it would lock the caller out.
async fn own_key(revoked: &Revoked, session: &Session) -> Option<String> {
    for name in revoked.keys() {
        let request = GetCallerRequest { region: name.to_string() };
        if let Ok(answer) = session.region(name).read(Client::get_caller, request).await {
            return answer.credential.map(|it| it.access_key_id);
        }
    }
    None
}

/// Describes a created credential. `known` has the record of its creator.
fn line(created: &Credential, known: &BTreeMap<&str, &Credential>, is_own: bool) -> String {
    let creator = known.get(created.creator_access_key_id.as_str());
    let creator = creator.map_or(created.creator_access_key_id.clone(), |it| full_name(it));
    let remark = if is_own { ". It is your own, so replace it before you disable it" } else { "" };
    format!("\n  {}, created by {creator}{remark}", label(created))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str, creator: &str, disabled: bool) -> Credential {
        let (access_key_id, creator_access_key_id) = (key.to_owned(), creator.to_owned());
        Credential { access_key_id, creator_access_key_id, disabled, ..Credential::default() }
    }

    #[test]
    fn descendants_are_found_through_disabled_keys_cycles_and_other_regions() {
        let records = [
            record("root", "child", true),
            record("child", "root", true),
            record("grandchild", "child", false),
            record("copied", "root", true),
            record("copied", "copier", false),
            record("unrelated", "copier", false),
            record("older", "", false),
        ];

        let found = enabled_descendants(&BTreeSet::from(["root"]), &records, 0);
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| it.access_key_id.as_str())),
            ["copied", "grandchild"]
        );
    }
}
