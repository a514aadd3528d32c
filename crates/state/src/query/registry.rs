//! Counts a tenant's secrets for one registry, from their unencrypted summaries.

use pi_types::docker_config::ImageName;
use pi_types::{Namespace, SecretName, TenantId};

use crate::keys::{SECRETS, secret};
use crate::store::{Fatal, Read};

/// A tenant's secrets that may have a login for a registry, as far as batches have read them.
#[derive(Clone, Debug, Default)]
pub struct RegistryCount {
    /// Their number.
    pub secrets: u32,
    /// When the oldest of their payloads was stored, in milliseconds since 1970.
    pub oldest_change_ms: Option<i64>,
    /// The last secret that a batch has read.
    after: Option<(Namespace, SecretName)>,
}

impl RegistryCount {
    /// Reads the tenant's next `scan_max` secrets, and returns whether more follow.
    pub fn add_batch(
        &mut self,
        state: &dyn Read,
        tenant: &TenantId,
        registry: &ImageName,
        scan_max: usize,
    ) -> Result<bool, Fatal> {
        let after = self.after.as_ref().map(|(namespace, name)| SECRETS.key((tenant, namespace, name)));
        let (batch, more) =
            SECRETS.under(tenant, None).after(after).page(state, scan_max, |key, value| {
                let (secret, payload) = secret::decode(key, value)?;
                let stored_ms = payload.origin.map_or(secret.update_time_ms, |origin| origin.time_ms);
                Ok(Some((secret, stored_ms)))
            })?;

        for (secret, stored_ms) in batch {
            // Stored data: a secret from below log format 7 has no summary, so it counts.
            if secret.summary.is_none_or(|summary| summary.may_cover(registry)) {
                self.secrets += 1;
                self.oldest_change_ms = Some(stored_ms.min(self.oldest_change_ms.unwrap_or(i64::MAX)));
            }
            self.after = Some((secret.namespace, secret.name));
        }
        Ok(more)
    }
}
