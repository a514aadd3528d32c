//! Tells an operator which tenants have a login for a registry.
//!
//! **Invariant:** no payload is decrypted, and neither the answer nor its page token names a secret
//! or a namespace. So a page ends only between two tenants.

use pi_proto::admin::v1::{ListRegistryUsersRequest, ListRegistryUsersResponse, RegistryUser};
use pi_state::query::{self, RegistryCount};
use pi_types::TenantId;
use pi_types::docker_config::ImageName;
use pi_types::limits::LIST_PAGE_MAX;
use serde_json::json;

use super::Credentials;
use crate::Result;
use crate::core::{Call, View};
use crate::listing::tokens::{Fingerprint, KeyToken, read_token};
use crate::validate::validated;

/// Other tasks run after this many secrets were read.
const BATCH: usize = 256;
/// A page takes no further tenant after this many secrets, to meet its deadline.
const SECRETS_PER_PAGE: u32 = 25_000;

impl Credentials {
    pub(super) async fn page_of_registry_users(
        &self,
        call: &mut Call,
        request: ListRegistryUsersRequest,
    ) -> Result<ListRegistryUsersResponse> {
        let registry = validated(|fields| fields.take(ImageName::from_registry(&request.registry)))?;
        call.detail(json!({ "registry": registry.host() }));
        let arguments = Fingerprint::of(&[b"users", request.region.as_bytes(), registry.host().as_bytes()]);
        let after =
            read_token("page_token", &request.page_token, |token| KeyToken::decode(token, arguments))?;

        let view = self.core.view(call).await?;
        let (mut tenants, mut more) =
            query::tenants(&*view, after.as_ref().map(|token| &token.0), LIST_PAGE_MAX)?;

        let mut secrets = 0;
        let last_of_page = tenants.iter().position(|tenant| {
            secrets += tenant.secrets.used;
            secrets >= SECRETS_PER_PAGE
        });
        if let Some(last) = last_of_page {
            more |= tenants.len() > last + 1;
            tenants.truncate(last + 1);
        }

        let mut users = Vec::new();
        for tenant in &tenants {
            users.extend(user_of(&registry, &tenant.name, &view).await?);
        }

        let last = tenants.pop().filter(|_| more);
        let next_page_token = last.map(|last| KeyToken(last.name).encode(arguments)).unwrap_or_default();
        Ok(ListRegistryUsersResponse { users, next_page_token })
    }
}

/// `None` if the tenant has no login for the registry.
async fn user_of(registry: &ImageName, tenant: &TenantId, view: &View) -> Result<Option<RegistryUser>> {
    let mut count = RegistryCount::default();
    let mut more = true;
    while more {
        more = count.add_batch(&**view, tenant, registry, BATCH)?;
        tokio::task::yield_now().await;
    }

    Ok(count.oldest_change_ms.map(|oldest_change_time_ms| RegistryUser {
        tenant: tenant.to_string(),
        secrets: count.secrets,
        oldest_change_time_ms,
    }))
}
