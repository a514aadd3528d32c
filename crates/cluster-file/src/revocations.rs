//! Decides which credentials a restore changes, so that it gives back no access that was taken away
//! after the backup. It is a pure function of the backup's [`Records`] and of later [`Source`]s.
//! `pi` and `pi-region` gather those, and exchange them as in [`exchange`].
//!
//! | the source | disabled there | missing there | fewer rights there |
//! |---|---|---|---|
//! | [`Origin::OwnGroup`] | disabled | disabled | the rights that both records have |
//! | [`Origin::OtherGroup`] | disabled | no change | no change |
//! | [`Origin::OtherRegion`] | disabled | no change | the common roles; new restrictions |
//!
//! **Invariant:** no credential gains a right, except an operator whom the restore itself needs,
//! and whom a region has enabled.

pub mod exchange;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use pi_types::TenantId;
use pi_types::credential::{
    AccessKeyId, CredentialRecord, Grant, RawRestrictions, Restrictions, Role, Roles,
};
use pi_types::limits::{CREDENTIALS_MAX, CREDENTIALS_PER_TENANT_MAX};

pub use self::records::{Origin, Records, Source};

/// The records with which the region is restored. `backup_ms` is the time of the backup's data.
/// `sources` has the other regions first, and then this region's records, the oldest first. The
/// restore cannot finish without the `needed` operators.
pub fn keep(backup: &Records, backup_ms: i64, sources: &[Source], needed: &[AccessKeyId]) -> Records {
    let mut restored = backup.clone();
    for record in restored.credentials.values_mut() {
        for source in sources {
            reduce(record, source, backup_ms);
        }
    }

    let mut room = Room::left_by(backup);
    for id in needed {
        let Some(operator) = enabled_operator(*id, backup, &restored, sources) else { continue };
        if let Some(record) = restored.credentials.get_mut(id) {
            record.disabled = false;
        } else if !restored.has(id) && room.take(None) {
            restored.credentials.insert(*id, operator.clone());
        }
    }

    // Without its record, a manifest would create a newer credential again, and a node would add
    // its configured operator. Other regions may rightly have other tenants.
    for Source { origin, records } in sources.iter().rev() {
        let counts = |it: &&CredentialRecord| *origin != Origin::OtherRegion || it.grant == Grant::Operator;
        for record in records.credentials.values().filter(|it| it.disabled).filter(counts) {
            if !restored.has(&record.access_key_id) && room.take(record.grant.tenant()) {
                restored.credentials.insert(record.access_key_id, record.clone());
            }
        }
        for id in &records.deleted_operators {
            if !restored.has(id) && room.take(None) {
                restored.deleted_operators.insert(*id);
            }
        }
    }
    restored
}

/// Takes from `record` what `source` no longer grants. A disabled credential loses rights too,
/// because `pi credential enable` must not return them.
fn reduce(record: &mut CredentialRecord, Source { origin, records }: &Source, backup_ms: i64) {
    let id = record.access_key_id;
    let later = records.credentials.get(&id);
    record.disabled |= later.is_some_and(|it| it.disabled) || records.deleted_operators.contains(&id);

    // A credential that was deleted may have left its access key to another holder.
    let Some(later) = later.filter(|it| has_same_holder(it, record)) else {
        record.disabled |= *origin == Origin::OwnGroup;
        return;
    };

    // New restrictions reset `created_ms`. Earlier ones in another region were meant to differ.
    let limits = match origin {
        Origin::OtherGroup => return,
        Origin::OtherRegion if record.grant.tenant().is_none() => return,
        Origin::OtherRegion if later.created_ms <= backup_ms => record.grant.restrictions(),
        Origin::OwnGroup | Origin::OtherRegion => later.grant.restrictions(),
    };
    if later.grant != record.grant {
        match common_grant(&record.grant, later.grant.roles(), limits) {
            Some(grant) => record.grant = grant,
            None => record.disabled = true,
        }
    }
}

fn has_same_holder(one: &CredentialRecord, other: &CredentialRecord) -> bool {
    one.public_key == other.public_key && one.grant.tenant() == other.grant.tenant()
}

/// The part of a tenant's `grant` that `roles` and `limits` allow too. `None` if that is nothing.
fn common_grant(grant: &Grant, roles: Roles, limits: Option<&Restrictions>) -> Option<Grant> {
    let own = grant.roles();
    // If a role is lost, roles that it includes may remain, such as `pull` of `access`.
    let loses_role = Role::ALL.into_iter().any(|role| own.contains(role) && !roles.allow(role));
    let is_named = |role: Role| own.contains(role) || (loses_role && roles.contains(role));
    let is_common = |role: &Role| is_named(*role) && own.allow(*role) && roles.allow(*role);
    let common: Roles = Role::ALL.into_iter().filter(is_common).collect();

    let [one, other] =
        [grant.restrictions(), limits].map(|it| it.map(Restrictions::to_raw).unwrap_or_default());
    let grant = Grant::for_tenant(grant.tenant()?.clone(), common, common_limits(one, other)?);
    grant.ok().filter(|_| !common.is_empty())
}

/// The restrictions that enforce both of these. `None` if no request can satisfy them.
fn common_limits(mut one: RawRestrictions, other: RawRestrictions) -> Option<RawRestrictions> {
    if one.issuer != other.issuer {
        return None;
    }
    for (claim, value) in other.claims {
        if *one.claims.entry(claim).or_insert_with(|| value.clone()) != value {
            return None;
        }
    }

    // An empty list means all namespaces.
    if one.namespaces.is_empty() {
        one.namespaces = other.namespaces;
    } else if !other.namespaces.is_empty() {
        one.namespaces.retain(|it| other.namespaces.contains(it));
        one.namespaces.first()?;
    }
    one.namespace_from_token |= other.namespace_from_token;
    one.expire_time_ms = one.expire_time_ms.into_iter().chain(other.expire_time_ms).min();
    Some(one)
}

/// The record of the operator `id` in the newest source that knows that operator, if it is enabled.
fn enabled_operator<'a>(
    id: AccessKeyId,
    backup: &Records,
    restored: &Records,
    sources: &'a [Source],
) -> Option<&'a CredentialRecord> {
    // A region that is formed again registers its configured operator anew, which lifts no
    // revocation.
    let earlier = restored.credentials.get(&id);
    let is_anew = |it: &CredentialRecord| earlier.is_some_and(|earlier| earlier.created_ms != it.created_ms);
    let knows = |Source { origin, records }: &&Source| match records.credentials.get(&id) {
        Some(record) => record.disabled || *origin != Origin::OtherGroup || !is_anew(record),
        None => records.has(&id) || (*origin == Origin::OwnGroup && backup.has(&id)),
    };

    let record = sources.iter().rfind(knows)?.records.credentials.get(&id)?;
    let is_same = earlier.is_none_or(|earlier| has_same_holder(earlier, record));
    (record.grant == Grant::Operator && !record.disabled && is_same).then_some(record)
}

/// Counts records against the limits of the region and of each tenant.
#[derive(Default)]
struct Room {
    all: u32,
    of_tenant: BTreeMap<TenantId, u32>,
}

impl Room {
    fn left_by(records: &Records) -> Self {
        let tenants = records.credentials.values().map(|it| it.grant.tenant());
        let mut room = Self::default();
        tenants
            .chain(records.deleted_operators.iter().map(|_| None))
            .for_each(|tenant| _ = room.take(tenant));
        room
    }

    /// Counts one more record, unless that would exceed a limit.
    fn take(&mut self, tenant: Option<&TenantId>) -> bool {
        let of_tenant = tenant.map(|tenant| self.of_tenant.entry(tenant.clone()).or_default());
        if self.all >= CREDENTIALS_MAX || of_tenant.as_deref() >= Some(&CREDENTIALS_PER_TENANT_MAX) {
            return false;
        }
        self.all += 1;
        of_tenant.into_iter().for_each(|count| *count += 1);
        true
    }
}
