//! The last step of a restore: replaces the backup's encryption seed, which may have been replaced
//! after the backup because it had leaked. The region re-encrypts its payloads in the background.

use std::time::Duration;

use futures::future::select_ok;
use pi_client::Client;
use pi_client::admin::{RotateKeyRequest, RotateKeyResponse};
use pi_cluster_file::restore::Backup;
use pi_cluster_file::{Gateway, Region};

use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::wait::{RetryDeadline, cause_of};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::Completion;

/// The region already serves. A longer wait would not give `pi` a route to a new load balancer.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Replaces the seed. The request names it, so a repeated command changes nothing.
pub(crate) async fn replace(
    file: &ClusterFile<'_>,
    region: &Region,
    backup: &Backup,
    cx: &Context,
) -> Result {
    let Some(seed) = &backup.active_seed else { return Ok(()) };
    let file = ClusterFile { wait: file.wait.min(WAIT_MAX), ..file.clone() };

    // In Kubernetes, other regions' gateways find the new nodes only after the next deployment. The
    // configuration may name one of them first, so ask the region's own gateways too.
    let own = file.cluster.gateways.iter().filter(|it| it.region.as_ref() == Some(&region.name));
    let own = Vec::from_iter(own.map(Gateway::address));
    let is_needed = !own.is_empty() && own.len() < file.cluster.gateways.len();
    let contexts =
        Vec::from_iter(is_needed.then(|| cx.with_server(own.join(","))).into_iter().chain([cx.clone()]));

    let attempts = contexts.iter().map(|cx| Box::pin(rotate(&file, region, seed, cx)));
    let (answer, _) = select_ok(attempts).await.map_err(|failure| {
        Failure::local(format!(
            "region {name} is restored, but may still encrypt with the backup's seed: {}\nOnce the gateways reach \
             the region, and its key file or KMS works, repeat the command, or run `pi cluster rotate-key -r {name}`",
            cause_of(&failure).lines().next().unwrap_or_default(),
            name = region.name
        ))
    })?;
    cx.line(format!("seed/{} active", answer.active_seed));
    Ok(())
}

async fn rotate(
    file: &ClusterFile<'_>,
    region: &Region,
    seed: &str,
    cx: &Context,
) -> Result<RotateKeyResponse> {
    let target = FileRegion::open(file, region, cx).await?;
    let request = RotateKeyRequest { region: region.name.to_string(), expect_active_seed: seed.to_owned() };
    let mut retry = RetryDeadline::new(file.wait);
    loop {
        // An old node with another seed would answer as if the seed were already replaced.
        let answer = match target.status().await {
            Ok(status) if region.nodes.contains_key(&status.leader_id) => {
                target.target().change(Completion::Typed, Client::rotate_key, request.clone()).await
            }
            Ok(_) => {
                retry.pause("no restored node answers as the leader").await?;
                continue;
            }
            Err(failure) => Err(failure),
        };
        match answer {
            Ok(answer) => return Ok(answer),
            Err(failure) => retry.wait_after(failure, cx).await?,
        }
    }
}
