//! Lists tenants, and notices a mistyped one. A tenant exists as soon as a credential names it, so
//! no region can refuse a new name. These checks only advise: a region that fails them is ignored.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pi_client::admin::{ListTenantsRequest, Tenant};
use pi_client::{Client, reason};
use pi_types::TenantId;

use super::fetch::stored;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::{PAGE_SIZE, Region, Session, all_pages};

/// Maximum edit distance between a new tenant and one that the user may have meant.
const EDIT_DISTANCE_MAX: usize = 2;

/// A tenant that has no credential in the session's regions.
pub(crate) struct NewTenant {
    name: TenantId,
    regions: String,
    similar: Option<String>,
}

impl NewTenant {
    /// `None` if a region has a credential of `tenant`, or if no region responds.
    pub(crate) async fn find(session: &Session, tenant: &TenantId) -> Option<Self> {
        let ask = async |region| (region, stored(region, Some(tenant)).await);
        let mut answers: FuturesUnordered<_> = session.regions().map(ask).collect();

        let mut without = BTreeSet::new();
        while let Some((region, answer)) = answers.next().await {
            match answer {
                Ok(credentials) if credentials.is_empty() => _ = without.insert(region.name.as_str()),
                Ok(_) => return None,
                Err(_) => {}
            }
        }
        if without.is_empty() {
            return None;
        }

        let regions = Vec::from_iter(without).join(", ");
        Some(Self { name: tenant.clone(), regions, similar: similar(session, tenant).await })
    }

    /// Like [`Self::find`], for a command that has already listed the tenants of `regions`.
    pub(crate) fn among<'a>(
        known: impl Iterator<Item = &'a Tenant> + Clone,
        tenant: &TenantId,
        regions: String,
    ) -> Option<Self> {
        let is_new = with_credentials(known.clone()).all(|name| name != tenant.as_str());
        let similar = || closest(tenant.as_str(), with_credentials(known)).map(str::to_owned);
        is_new.then(|| Self { name: tenant.clone(), regions, similar: similar() })
    }

    /// Reports the tenant. `remedy` is the sentence for the case that the name is a mistake.
    pub(crate) fn report(&self, remedy: &str, cx: &Context) {
        let Self { name, regions, similar } = self;
        let new = format!("tenant \"{name}\" is new in {regions}");
        match similar {
            Some(similar) => cx.warn(&format!("{new}. Did you mean {similar:?}? {remedy}")),
            None => cx.note(&format!("note: {new}. To see all tenants: `pi get tenants`")),
        }
    }
}

/// Reads a region's tenants, ordered by name. A tenant's user gets only its own.
pub(crate) async fn list(region: Region<'_>) -> Result<Vec<Tenant>> {
    let pages = all_pages(async |page_token| {
        let request = ListTenantsRequest { region: region.to_string(), page_size: PAGE_SIZE, page_token };
        let page = region.read(Client::list_tenants, request).await?;
        Ok((page.tenants, page.next_page_token))
    });

    pages.await.map_err(|failure| match failure {
        _ if failure.is(reason::UNKNOWN_METHOD) => Failure::local(format!(
            "region {region} runs a release before 0.4.0, which has no list of tenants and no manifests of \
             credentials or quotas. Upgrade the region. Until then, use `pi credential list -r {region}`"
        )),
        other => other,
    })
}

/// The existing tenant whose name is most similar, according to the first region that responds.
pub(crate) async fn similar(session: &Session, tenant: &TenantId) -> Option<String> {
    let mut answers: FuturesUnordered<_> = session.regions().map(|region| list(region)).collect();

    while let Some(answer) = answers.next().await {
        if let Ok(known) = answer {
            return closest(tenant.as_str(), with_credentials(known.iter())).map(str::to_owned);
        }
    }
    None
}

/// A tenant with only a quota may itself be a mistyped one.
fn with_credentials<'a>(known: impl Iterator<Item = &'a Tenant>) -> impl Iterator<Item = &'a str> {
    known.filter(|tenant| tenant.credentials > 0).map(|tenant| tenant.name.as_str())
}

/// Short names must be closer, or all of them would be similar.
fn closest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = 1..=(name.len() / 3).clamp(1, EDIT_DISTANCE_MAX);
    let distances = known.map(|other| (strsim::osa_distance(name, other), other));
    distances.filter(|(distance, _)| allowed.contains(distance)).min().map(|(_, other)| other)
}
