//! Notices a mistyped tenant. A tenant exists as soon as a credential names it, so no region can
//! refuse a new name. These checks only advise: a region that fails them is ignored.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use pi_types::TenantId;

use super::list::{stored, user};
use crate::host::Host;
use crate::session::Session;

/// Maximum edit distance between a new tenant and one that the user may have meant.
const EDIT_DISTANCE_MAX: usize = 2;

/// A tenant that has no credential in the session's regions.
pub struct NewTenant {
    name: TenantId,
    regions: String,
    similar: Option<String>,
}

impl NewTenant {
    /// `None` if a region has a credential of `tenant`, or if no region responds.
    pub async fn find(session: &Session, tenant: &TenantId) -> Option<Self> {
        let ask = async |region| (region, stored(session, region, Some(tenant)).await);
        let mut answers: FuturesUnordered<_> = session.targets.regions.iter().map(ask).collect();

        let mut without = BTreeSet::new();
        while let Some((region, answer)) = answers.next().await {
            match answer {
                Ok(credentials) if credentials.is_empty() => _ = without.insert(region.as_str()),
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

    /// Reports the tenant. `remedy` is the sentence for the case that the name is a mistake.
    pub fn report(&self, remedy: &str, host: &mut Host) {
        let Self { name, regions, similar } = self;
        let new = format!("tenant \"{name}\" is new in {regions}");
        match similar {
            Some(similar) => host.warn(&format!("{new}. Did you mean {similar:?}? {remedy}")),
            None => host.note(&format!("note: {new}. To see all tenants: `pi credential list`")),
        }
    }
}

/// The existing tenant whose name is most similar, according to the first region that responds.
pub async fn similar(session: &Session, tenant: &TenantId) -> Option<String> {
    let mut answers: FuturesUnordered<_> =
        session.targets.regions.iter().map(|region| stored(session, region, None)).collect();

    while let Some(answer) = answers.next().await {
        if let Ok(credentials) = answer {
            let names = credentials.iter().filter_map(user).map(|grant| grant.tenant.as_str());
            return closest(tenant.as_str(), names).map(str::to_owned);
        }
    }
    None
}

/// Short names must be closer, or all of them would be similar.
fn closest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = 1..=(name.len() / 3).clamp(1, EDIT_DISTANCE_MAX);
    let distances = known.map(|other| (strsim::osa_distance(name, other), other));
    distances.filter(|(distance, _)| allowed.contains(distance)).min().map(|(_, other)| other)
}
