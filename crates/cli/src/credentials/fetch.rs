//! Reads the credentials that a region stores, for the commands that list or compare them.

use futures::future::join_all;
use pi_client::Client;
use pi_client::admin::{Credential, ListCredentialsRequest};
use pi_types::{RegionName, TenantId};

use crate::failure::{Failure, Result};
use crate::session::{PAGE_SIZE, Region, Session, all_pages, fanout};

/// Reads a region's credentials: those of `tenant`, or else all that the caller may see.
pub(crate) async fn stored(region: Region<'_>, tenant: Option<&TenantId>) -> Result<Vec<Credential>> {
    all_pages(async |page_token| {
        let tenant = tenant.map(ToString::to_string).unwrap_or_default();
        let request =
            ListCredentialsRequest { region: region.to_string(), tenant, page_size: PAGE_SIZE, page_token };
        let page = region.read(Client::list_credentials, request).await?;
        Ok((page.credentials, page.next_page_token))
    })
    .await
}

/// Like [`stored`] for all regions of the cluster, also those that the command does not act in.
pub(super) async fn everywhere(
    session: &mut Session,
    tenant: Option<&TenantId>,
) -> Vec<(RegionName, Credential)> {
    let cx = &session.cx.clone();
    let warn = |regions: &str, failure: Failure| {
        cx.warn(&format!("could not ask {regions} for disabled or reduced credentials: {failure}"));
    };

    let mut regions = session.targets.regions.clone();
    regions.extend(other_regions(session, warn).await);
    regions.sort();
    in_regions(&regions, session, tenant, warn).await
}

/// The regions that the command does not act in. `unanswered` gets a failure to list them.
pub(crate) async fn other_regions(
    session: &mut Session,
    unanswered: impl Fn(&str, Failure),
) -> Vec<RegionName> {
    let mut regions = session.all_regions().await.unwrap_or_else(|failure| {
        unanswered("the other regions", failure);
        Vec::new()
    });
    regions.retain(|region| !session.targets.regions.contains(region));
    regions
}

/// Like [`stored`] for several regions. A region that fails is only passed to `unanswered`, because
/// its outage must not stop the work in the others.
pub(crate) async fn in_regions(
    regions: &[RegionName],
    session: &Session,
    tenant: Option<&TenantId>,
    unanswered: impl Fn(&str, Failure),
) -> Vec<(RegionName, Credential)> {
    let answers = join_all(regions.iter().map(|name| stored(session.region(name), tenant)));
    let mut records = Vec::new();
    for (region, answer) in regions.iter().zip(fanout::wait_for(&session.cx, "all regions", answers).await) {
        match answer {
            Ok(credentials) => records.extend(credentials.into_iter().map(|it| (region.clone(), it))),
            Err(failure) => unanswered(region.as_str(), failure),
        }
    }
    records
}

/// The tenant whose credentials a command needs, if there is only one. [`stored`] then reads less.
pub(crate) fn only_tenant<'a>(
    mut tenants: impl Iterator<Item = Option<&'a TenantId>>,
) -> Option<&'a TenantId> {
    let first = tenants.next()??;
    tenants.all(|other| other == Some(first)).then_some(first)
}
