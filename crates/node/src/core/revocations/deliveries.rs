//! What the leader remembers of each gateway's last delivery of revocations, only in memory.
//!
//! A revocation is *outstanding* if the region has refused it, and its credential still works. A
//! gateway repeats those in each delivery, so one that was withdrawn in its own region drops out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use pi_auth::{AccessKeyId, CredentialRecord};
use pi_proto::admin::v1::{OutstandingRevocation, RevocationObstacle, RevocationState};
use pi_types::TenantId;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use crate::core::Core;

/// A gateway is forgotten after this time without a poll. It polls every second.
const GATEWAY_TTL: Duration = Duration::from_secs(10);
const GATEWAYS_MAX: usize = 1_024;
/// The status names at most this many outstanding revocations.
const NAMED_MAX: usize = 100;

/// The refused revocations, by the access key that they would disable.
type Refusals = BTreeMap<AccessKeyId, Refusal>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Refusal {
    pub author: AccessKeyId,
    pub obstacle: RevocationObstacle,
}

#[derive(Default)]
pub(crate) struct Deliveries {
    /// By the gateway's id.
    gateways: Mutex<BTreeMap<u64, Gateway>>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// A gateway that has polled this node during one term of its leadership.
struct Gateway {
    term: u64,
    polled_at: Instant,
    /// A random start of the versions that it gets. So it delivers again whenever this is new.
    first_version: u64,
    /// `None` until its first delivery has ended.
    refusals: Option<Refusals>,
}

impl Deliveries {
    /// Deliveries run one at a time, so that several gateways do not propose the same revocations.
    pub(super) async fn wait_for_turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    pub(super) fn record(&self, gateway_id: u64, refusals: Refusals) {
        let mut gateways = self.gateways.lock();
        let Some(gateway) = gateways.get_mut(&gateway_id) else { return };

        if let Some(first) = refusals.keys().next()
            && gateway.refusals.as_ref() != Some(&refusals)
        {
            let count = refusals.len();
            tracing::warn!(count, %first, "credentials that another region has revoked stay enabled here");
        }
        gateway.refusals = Some(refusals);
    }

    fn current(&self, term: u64) -> MutexGuard<'_, BTreeMap<u64, Gateway>> {
        let mut gateways = self.gateways.lock();
        gateways.retain(|_, it| it.term == term && it.polled_at.elapsed() < GATEWAY_TTL);
        gateways
    }
}

impl Core {
    /// Notes a gateway's poll of this leader, and returns the response's `credentials_version`.
    pub(crate) fn credentials_version(&self, gateway_id: u64, term: u64) -> u64 {
        let mut gateways = self.deliveries.current(term);
        if gateways.len() >= GATEWAYS_MAX && !gateways.contains_key(&gateway_id) {
            gateways.pop_first();
        }

        let polled_at = Instant::now();
        let new = || Gateway { term, polled_at, first_version: rand::random(), refusals: None };
        let gateway = gateways.entry(gateway_id).or_insert_with(new);
        gateway.polled_at = polled_at;

        // Both numbers only rise, so their sum changes with each.
        let changes = self.replica.credentials().changes() + u64::from(self.replica.log_format());
        gateway.first_version.wrapping_add(changes)
    }

    /// The first outstanding revocations, and the number of further ones.
    pub(crate) fn outstanding_revocations(&self) -> (Vec<OutstandingRevocation>, u32) {
        let all = self.outstanding().unwrap_or_default();
        let to_wire = |(record, refusal): &(Arc<CredentialRecord>, Refusal)| OutstandingRevocation {
            access_key_id: record.access_key_id.to_string(),
            holder: match record.grant.tenant() {
                Some(tenant) => format!("{tenant}:{}", record.principal),
                None => record.principal.to_string(),
            },
            author_access_key_id: refusal.author.to_string(),
            obstacle: refusal.obstacle.into(),
        };

        let omitted = u32::try_from(all.len().saturating_sub(NAMED_MAX)).unwrap_or(u32::MAX);
        (all.iter().take(NAMED_MAX).map(to_wire).collect(), omitted)
    }

    /// Whether a revocation is outstanding that concerns `tenant`, or with `None` any.
    ///
    /// An operator's concerns every tenant, because an operator can create credentials in each.
    pub(crate) fn revocation_state(&self, tenant: Option<&TenantId>) -> RevocationState {
        let is_of_another = |owner: &TenantId| tenant.is_some_and(|tenant| tenant != owner);
        match self.outstanding() {
            None => RevocationState::Unspecified,
            Some(all) if all.iter().all(|(it, _)| it.grant.tenant().is_some_and(is_of_another)) => {
                RevocationState::Applied
            }
            Some(_) => RevocationState::Outstanding,
        }
    }

    /// Ordered by access key. `None` if no gateway has delivered to this node in the current term.
    fn outstanding(&self) -> Option<Vec<(Arc<CredentialRecord>, Refusal)>> {
        let gateways = self.deliveries.current(self.replica.members().term);
        let mut delivered = gateways.values().filter_map(|it| it.refusals.as_ref()).peekable();
        delivered.peek()?;

        let refusals = BTreeMap::from_iter(delivered.flatten());
        let working = refusals.into_iter().filter_map(|(id, it)| Some((self.working_credential(id)?, *it)));
        Some(working.collect())
    }
}
