//! `pi.admin.v1.Keys` rotates the region's seeds.
//!
//! A rotation is one log entry with a new seed, which the KMS has wrapped (encrypted). `keeper`
//! then opens (decrypts) it on each node, and `reseal` re-encrypts the payloads with it.

pub(crate) mod keeper;
pub(crate) mod reseal;

use std::sync::Arc;

use pi_proto::admin::v1::{
    GetRotationRequest, GetRotationResponse, RotateKeyRequest, RotateKeyResponse, SealingSeed, keys_server,
};
use pi_seal::{SystemRandom, kms};
use pi_state::query::{Seed, Seeds};
use pi_state::{CommandKind, Outcome, Reject, query};
use pi_types::SeedId;
use pi_types::authorize::Action;
use serde_json::json;
use tonic::Request;

use self::reseal::waiting;
use crate::core::{Call, Core, Reply, serve};
use crate::disk::Disk;
use crate::sealing::{Sealing, wrapped};
use crate::validate::validated;
use crate::{Failure, Result};

pub(crate) struct Keys {
    core: Arc<Core>,
    sealing: Arc<Sealing>,
    disk: Arc<Disk>,
}

#[tonic::async_trait]
impl keys_server::Keys for Keys {
    async fn rotate_key(&self, request: Request<RotateKeyRequest>) -> Reply<RotateKeyResponse> {
        serve!(self, request, Action::RotateKey, rotate)
    }

    async fn get_rotation(&self, request: Request<GetRotationRequest>) -> Reply<GetRotationResponse> {
        serve!(self, request, Action::ReadStatus, progress)
    }
}

impl Keys {
    pub(crate) fn new(core: Arc<Core>, sealing: Arc<Sealing>, disk: Arc<Disk>) -> Self {
        Self { core, sealing, disk }
    }

    async fn rotate(&self, call: &mut Call, request: RotateKeyRequest) -> Result<RotateKeyResponse> {
        let expected: Option<SeedId> = match request.expect_active_seed.as_str() {
            "" => None,
            text => Some(validated(|fields| fields.named("expect_active_seed", text))?),
        };
        // Wait for the first seed of a new region, but continue if the active seed does not open:
        // if its key is lost, only a new seed lets the region write again.
        self.core.check_leads()?;
        self.sealing.await_seed(call.deadline).await;
        let before = query::seeds(&*self.core.view(call).await?)?;
        let active =
            before.active.ok_or_else(|| Failure::SealUnavailable { cause: self.sealing.status().detail })?;

        let answer = |rotated, active: SeedId, seeds| {
            Ok(RotateKeyResponse {
                rotated,
                active_seed: active.to_string(),
                payloads_waiting: waiting(&seeds),
            })
        };
        if expected.is_some_and(|expected| expected != active) {
            return answer(false, active, before);
        }

        let put = self.new_seed(active).await;
        let put = put.map_err(|error| Failure::SealUnavailable { cause: error.to_string() })?;
        match call.carry_out(self.core.propose_as_node(None, put, call.deadline)).await? {
            Outcome::SeedPut { active } => {
                tracing::info!(seed = %active, "the region's encryption seed was rotated");
                call.detail(json!({ "seed": active.to_string() }));
                answer(true, active, self.stored()?)
            }
            // Another rotation came first.
            Outcome::Rejected(Reject::SeedMoved { active }) => answer(false, active, self.stored()?),
            Outcome::Rejected(reject) => Err(Failure::Rejected(reject)),
            _ => Err(Failure::UnexpectedOutcome),
        }
    }

    async fn progress(&self, call: &mut Call, _: GetRotationRequest) -> Result<GetRotationResponse> {
        let mut stored = query::seeds(&*self.core.view(call).await?)?;
        stored.seeds.sort_by_key(|seed| (seed.created_ms, seed.id));
        Ok(GetRotationResponse {
            active_seed: stored.active.map(|active| active.to_string()).unwrap_or_default(),
            seeds: stored.seeds.iter().map(|seed| seed_to_wire(seed, stored.active)).collect(),
            payloads_waiting: waiting(&stored),
            seal: Some(self.sealing.status()),
        })
    }

    /// Generates and wraps a seed. The command activates it if `expect_active` is still active.
    async fn new_seed(&self, expect_active: SeedId) -> Result<CommandKind, kms::Error> {
        // The plain seed is dropped. This node opens it from the state, as the others do.
        let now_ms = self.core.clock().now_ms();
        let (_, new) = kms::new_seed(self.sealing.monitor().kms(), &SystemRandom, now_ms).await?;
        Ok(CommandKind::PutSeed { seed_id: new.seed_id, wrapped: wrapped::encode(new), expect_active })
    }

    fn stored(&self) -> Result<Seeds> {
        self.core.stop_if_fatal(query::seeds(&*self.core.replica().read_stale()))
    }
}

fn seed_to_wire(seed: &Seed, active: Option<SeedId>) -> SealingSeed {
    let (provider, key_id) =
        wrapped::decode(seed).map(|wrapped| (wrapped.provider, wrapped.key_id)).unwrap_or_default();
    let id = seed.id.to_string();
    let active = Some(seed.id) == active;
    SealingSeed { id, active, payloads: seed.payloads, create_time_ms: seed.created_ms, provider, key_id }
}
