//! Reads the credentials that a region stores, for the commands that list or compare them.

use pi_client::Client;
use pi_client::admin::{Credential, ListCredentialsRequest};
use pi_types::TenantId;

use crate::failure::Result;
use crate::session::{PAGE_SIZE, Region, all_pages};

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

/// The tenant whose credentials a command needs, if there is only one. [`stored`] then reads less.
pub(crate) fn only_tenant<'a>(
    mut tenants: impl Iterator<Item = Option<&'a TenantId>>,
) -> Option<&'a TenantId> {
    let first = tenants.next()??;
    tenants.all(|other| other == Some(first)).then_some(first)
}
