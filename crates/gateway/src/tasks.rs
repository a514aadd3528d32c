//! The background tasks that each region has.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::bail;
use pi_runtime::shutdown::Shutdown;
use tokio::task::JoinSet;

use crate::regions::Regions;
use crate::{contact_check, follow, revocations};

/// Runs the tasks of each region, also of those added later, until shutdown. Fails if one ends.
pub(crate) async fn follow_all(regions: Arc<Regions>, shutdown: Shutdown) -> anyhow::Result<()> {
    let mut tasks = JoinSet::new();
    let mut followed = BTreeSet::new();
    loop {
        for (name, region) in regions.load().iter() {
            if followed.insert(name.clone()) {
                tasks.spawn(contact_check::check(Arc::clone(region), shutdown.clone()));
                tasks.spawn(follow::follow(Arc::clone(region), Arc::clone(&regions), shutdown.clone()));
                tasks.spawn(revocations::carry(Arc::clone(region), Arc::clone(&regions), shutdown.clone()));
            }
        }

        tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(()),
            () = regions.added.notified() => {}
            Some(ended) = tasks.join_next() => {
                ended??;
                if !shutdown.is_requested() {
                    bail!("a region's task exited unexpectedly");
                }
            }
        }
    }
}
