//! Turns history (the keeping of secrets' earlier payloads) on and off, and erases expired ones.
//!
//! An earlier payload, a *version*, is unusable as soon as it expires or history is turned off. The
//! leader's `Eraser` only deletes its bytes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use pi_proto::admin::v1::{
    GetHistoryRequest, GetHistoryResponse, HistoryCount, SetHistoryRequest, SetHistoryResponse,
};
use pi_state::query::{SecretPath, VersionCount, VersionId};
use pi_state::{CommandKind, Header, Outcome, query};
use pi_types::limits::VERSION_AGE_MS_MAX;
use serde_json::json;

use super::Operations;
use crate::core::duty::{Duty, Next};
use crate::core::{Call, Core};
use crate::{Failure, Result};

/// The interval between passes, by the region's clock. A pass reads the index of all versions.
const PASS_EVERY_MS: u64 = 600_000;
/// Versions scanned per view of the state.
const BATCH: usize = 256;
/// Counting versions stops after this many batches (25,600 secrets), to meet its deadline.
const COUNTED_BATCHES_MAX: usize = 100;
/// Concurrent proposals. The number is low, to leave capacity for users' writes.
const CONCURRENCY: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(5);

impl Operations {
    pub(super) async fn history_setting(
        &self,
        call: &mut Call,
        _: GetHistoryRequest,
    ) -> Result<GetHistoryResponse> {
        let enabled = Header::read(&*self.core.view(call).await?)?.keeps_history;

        let now_ms = self.core.clock().now_ms();
        let mut count = VersionCount::default();
        let mut partial = false;
        for _ in 0..COUNTED_BATCHES_MAX {
            partial = enabled && count.add_batch(&*self.core.replica().read_stale(), now_ms, BATCH)?;
            if !partial {
                break;
            }
            tokio::task::yield_now().await;
        }

        let VersionCount { payloads, secrets, deleted_secrets, tenants, .. } = count;
        let count = HistoryCount { payloads, secrets, deleted_secrets, tenants, partial };
        Ok(GetHistoryResponse { enabled, count: Some(count) })
    }

    pub(super) async fn switch_history(
        &self,
        call: &mut Call,
        request: SetHistoryRequest,
    ) -> Result<SetHistoryResponse> {
        let enabled = request.enabled.ok_or_else(|| Failure::invalid("enabled", "Required value"))?;
        call.detail(json!({ "enabled": enabled }));
        let response = self.core.propose(call, None, CommandKind::SetHistory { enabled }).await?;
        call.revision = Some(response.revision);
        Ok(SetHistoryResponse {})
    }
}

/// A complete pass over all versions.
struct Pass {
    time_ms: i64,
    /// The revision at which history was last turned off. A change calls for a new pass.
    history_cleared: u64,
}

pub(crate) struct Eraser {
    core: Arc<Core>,
    last: Option<Pass>,
}

impl Eraser {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core, last: None }
    }
}

impl Duty for Eraser {
    const PURPOSE: &str = "erase earlier payloads";

    async fn lead(&mut self) -> Result<Next> {
        step(&self.core, &mut self.last).await?;
        Ok(Next::Period)
    }

    fn follow(&mut self) -> Result<Next> {
        self.last = None;
        Ok(Next::Period)
    }
}

/// Runs a pass if one is due.
async fn step(core: &Core, last: &mut Option<Pass>) -> Result<()> {
    // If no majority of the clocks agrees, this is the earliest one's time. A clock that runs ahead
    // must not erase payloads early.
    let time_ms = core.clock().cautious_ms();
    let history_cleared = Header::read(&*core.replica().read_stale())?.history_cleared;
    let is_recent = |pass: &Pass| {
        pass.history_cleared == history_cleared && time_ms.abs_diff(pass.time_ms) < PASS_EVERY_MS
    };
    if last.as_ref().is_some_and(is_recent) {
        return Ok(());
    }

    let ended_by_ms = time_ms.saturating_sub(VERSION_AGE_MS_MAX);
    let mut after = None;
    loop {
        let batch =
            query::versions_to_drop(&*core.replica().read_stale(), ended_by_ms, after.as_ref(), BATCH)?;

        let drops = futures::stream::iter(batch.found).map(|version| drop_version(core, version));
        let mut dropped = drops.buffer_unordered(CONCURRENCY);
        while let Some(result) = dropped.next().await {
            result?;
        }
        // A batch without work never awaits, and would starve other tasks on this thread.
        tokio::task::yield_now().await;
        after = batch.next;
        if after.is_none() {
            *last = Some(Pass { time_ms, history_cleared });
            return Ok(());
        }
    }
}

/// Erases an earlier payload. Succeeds if it is already gone.
pub(crate) async fn drop_version(core: &Core, version: VersionId) -> Result<()> {
    let VersionId { path: SecretPath { tenant, namespace, name }, uid, generation } = version;
    let kind = CommandKind::DropVersion { namespace, name, uid, generation };
    match core.propose_as_node(Some(tenant), kind, Instant::now() + TIMEOUT).await? {
        Outcome::VersionDropped => Ok(()),
        _ => Err(Failure::UnexpectedOutcome),
    }
}
