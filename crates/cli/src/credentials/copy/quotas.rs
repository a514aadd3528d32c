//! `pi credential copy --quotas`: gives tenants the same quotas in the destination as in the
//! source.

use std::collections::BTreeMap;

use futures::future::try_join;
use pi_client::Client;
use pi_client::admin::{SetQuotaRequest, Tenant};
use pi_types::limits::{PODS_QUOTA_DEFAULT, SECRETS_QUOTA_DEFAULT};

use super::super::tenants;
use crate::context::Context;
use crate::failure::{Result, Tally};
use crate::output::Table;
use crate::runner::Done;
use crate::session::{Completion, Region, Session};

/// A tenant whose quotas differ between the two regions.
pub(super) struct Change {
    tenant: String,
    old: Quotas,
    new: Quotas,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Quotas {
    secrets: u32,
    pods: u32,
}

impl Quotas {
    /// The quotas of a tenant that a region does not list.
    const DEFAULT: Self = Self { secrets: SECRETS_QUOTA_DEFAULT, pods: PODS_QUOTA_DEFAULT };

    fn of(tenant: &Tenant) -> Self {
        Self { secrets: tenant.secrets_max, pods: tenant.pods_max }
    }
}

/// The changes for those of the source's tenants that are chosen.
pub(super) async fn plan(
    from: Region<'_>,
    to: Region<'_>,
    is_chosen: impl Fn(&str) -> bool,
) -> Result<Vec<Change>> {
    let (source, destination) = try_join(tenants::list(from), tenants::list(to)).await?;
    let stored = BTreeMap::from_iter(destination.iter().map(|tenant| (&tenant.name, Quotas::of(tenant))));

    let changes = source.iter().filter(|tenant| is_chosen(&tenant.name)).map(|tenant| Change {
        tenant: tenant.name.clone(),
        old: stored.get(&tenant.name).copied().unwrap_or(Quotas::DEFAULT),
        new: Quotas::of(tenant),
    });
    Ok(changes.filter(|change| change.old != change.new).collect())
}

pub(super) fn show(changes: &[Change], cx: &Context) -> Result {
    let step = |old: u32, new: u32| if old == new { old.to_string() } else { format!("{old} -> {new}") };
    let table = Table::new(changes)
        .column("TENANT", |it| &it.tenant)
        .column("SECRETS", |it| step(it.old.secrets, it.new.secrets))
        .column("PODS", |it| step(it.old.pods, it.new.pods));
    cx.text(&table.render_rows(false));
    cx.check_output()
}

/// Sets the quotas in the session's region.
pub(super) async fn set(changes: &[Change], session: &Session) -> Tally {
    let set = async |region: Region<'_>, Change { tenant, new: Quotas { secrets, pods }, .. }: &Change| {
        let repeat = format!("pi cluster set-quota {tenant} --secrets {secrets} --pods {pods}");
        let request = SetQuotaRequest {
            region: region.to_string(),
            tenant: tenant.clone(),
            secrets_max: Some(*secrets),
            pods_max: Some(*pods),
        };
        region.change(Completion::Repeat(repeat), Client::set_quota, request).await?;
        Ok(Done::line(format!("quota/{tenant} copied")))
    };
    session.change_each(changes, |change| &change.tenant, None, set).await
}
