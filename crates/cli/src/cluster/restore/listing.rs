//! Asks running regions for their credentials, for the rules in `pi_cluster_file::revocations`.

use futures::future::join_all;
use pi_auth::{CredentialRecord, Grant, PublicKey, Roles};
use pi_client::admin::Credential;
use pi_client::causes::is_disabled_credential;
use pi_cluster_file::Region;
use pi_cluster_file::restore::Backup;
use pi_cluster_file::revocations::{Origin, Source};
use pi_types::RegionName;

use super::advice;
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::cause_of;
use crate::context::Context;
use crate::credentials::{fetch, grant_in, list};
use crate::failure::Result;

/// The records of each of the regions `names` that answers. The others only get a warning, because
/// their outage must not block a repair. `region` is the one that is restored.
///
/// Fails if a region has disabled the caller. That revocation may reach the restored region
/// before the restore could finish.
pub(super) async fn of_regions(
    file: &ClusterFile<'_>,
    region: &Region,
    names: impl Iterator<Item = RegionName>,
    backup: &Backup,
    cx: &Context,
) -> Result<Vec<Source>> {
    let ask = async |name: RegionName| {
        // The file has kept only the restored region, and a request needs only another one's name.
        let asked = Region { name, ..region.clone() };
        let name = &asked.name;
        match of_region(file, &asked, backup, cx).await {
            Ok(source) => Ok(Some(source)),
            Err(failure) if *name != region.name && failure.service().is_some_and(is_disabled_credential) => {
                Err(advice::revoked_operator(&format!("region {name} has disabled your operator")))
            }
            Err(failure) => {
                let cause = cause_of(&failure);
                cx.warn(&format!("cannot ask region {name} for the revocations after the backup: {cause}"));
                Ok(None)
            }
        }
    };
    join_all(names.map(&ask)).await.into_iter().filter_map(Result::transpose).collect()
}

/// The records of one region. Fails after a short time if it does not answer.
pub(super) async fn of_region(
    file: &ClusterFile<'_>,
    region: &Region,
    backup: &Backup,
    cx: &Context,
) -> Result<Source> {
    let ask = async |target: &FileRegion<'_>| {
        // Reading the status also refuses a region of another cluster.
        let status = target.status().await?;
        let mut nodes = status.nodes.iter().filter_map(|node| node.status.as_ref());
        let origin = if region.name.as_str() != backup.region {
            Origin::OtherRegion
        } else if nodes.any(|node| backup.is_of_group(&node.group_id)) {
            Origin::OwnGroup
        } else {
            Origin::OtherGroup
        };

        let stored = fetch::stored(target.target(), None).await?;
        Ok(Source { origin, records: stored.iter().filter_map(|it| record(&region.name, it)).collect() })
    };
    FileRegion::ask_briefly(file, region, cx, ask).await?
}

fn record(region: &RegionName, stored: &Credential) -> Option<CredentialRecord> {
    // A later release may have roles that this one does not know. The revocation must still count.
    let without_roles = || {
        let tenant = list::user(stored).filter(|_| stored.disabled)?.tenant.parse().ok()?;
        Some(Grant::Tenant { tenant, roles: Roles::NONE })
    };
    Some(CredentialRecord {
        access_key_id: stored.access_key_id.parse().ok()?,
        public_key: stored.public_key[..].try_into().map_or(PublicKey::NONE, PublicKey::from_bytes),
        principal: stored.principal.parse().ok()?,
        grant: grant_in(region, stored).or_else(without_roles)?,
        disabled: stored.disabled,
        created_ms: stored.create_time_ms,
        creator: stored.creator_access_key_id.parse().ok(),
    })
}
