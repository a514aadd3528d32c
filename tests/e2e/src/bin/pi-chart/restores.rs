//! The stages that restore or recover the region with the value `hold`. They follow the same blocks
//! with Helm and under Argo CD.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::site::Site;
use crate::stages::{self, ROLLED_OUT};
use crate::{backups, guide};

pub const RESTORE: &str = "Restore a region";
const RECOVER: &str = "A majority is lost for good";

/// All volumes are lost, and the nodes run again with empty ones.
pub async fn lose_everything_and_restore(site: &mut Site<'_>) -> Result<()> {
    site.follow("Take a backup", 0).await?;
    stages::uninstall(site).await?;
    site.run("kubectl delete pvc -n pi --all").await?;

    // The nodes are new enough to be formatted again, but nothing forms the region.
    stages::follow_without_waiting(site, "Uninstall", 2).await?;
    site.await_rollout("restore a backup").await?;
    let refusal = site.run("! pi cluster form -f cluster.toml").await?;
    ensure!(refusal.contains("backups.md"), "the refusal does not name the guide to a restore");

    let held = hold_a_new_node(site).await?;
    restore_onto(site, held).await?;
    remove_hold(site).await?;
    check_repetition_is_refused(site, &guide::commands(RESTORE, 4)?, held, "it holds a node's data").await
}

/// The region serves, but has a secret that the backup lacks.
pub async fn replace_wrong_data(site: &mut Site<'_>) -> Result<()> {
    site.follow("Take a backup", 0).await?;
    backups::create_secret(site, "wrong").await?;
    let kept = Kept::list(site).await?;

    let held = hold_a_new_node(site).await?;
    restore_onto(site, held).await?;
    remove_hold(site).await?;

    let listed = site.run("pi --config acme.yaml secret list").await?;
    ensure!(listed.contains("regcred") && !listed.contains("wrong"), "wrong secrets");
    kept.check(site).await
}

/// The operator restores the backup onto a held node, and then returns to the old nodes.
pub async fn abandon_a_restore(site: &mut Site<'_>) -> Result<()> {
    site.follow("Take a backup", 0).await?;
    backups::create_secret(site, "only-on-old-nodes").await?;
    let (old, kept) = (site.nodes.clone(), Kept::list(site).await?);

    let held = hold_a_new_node(site).await?;
    restore_onto(site, held).await?;

    let new = std::mem::replace(&mut site.nodes, old.clone());
    site.removed.retain(|id| !old.contains(id));
    site.removed.extend(&new);
    site.values["hold"] = json!([old[0]]);
    site.follow(RESTORE, 7).await?;
    site.follow(RESTORE, 2).await?;
    await_held_pod(site, old[0], &new).await?;
    remove_hold(site).await?;

    site.run("pi --config acme.yaml secret delete only-on-old-nodes").await?;
    kept.check(site).await
}

/// Two of the three nodes lose their volumes.
pub async fn recover_from_one_volume(site: &mut Site<'_>) -> Result<()> {
    let (survivor, lost) = (site.nodes[0], site.nodes[1..].to_vec());
    for id in &lost {
        site.run(&format!("pi_kubectl delete pvc/data-pi-node-{id}-0 pod/pi-node-{id}-0")).await?;
    }
    site.run(&format!("pi_kubectl wait pod/pi-node-{survivor}-0 --for=condition=Ready=false --timeout 5m"))
        .await?;
    let kept = Kept::list(site).await?;

    site.change_nodes(&lost, 2);
    site.values["hold"] = json!([survivor]);
    site.follow(RECOVER, 0).await?;
    run_for_node(site, &guide::commands(RECOVER, 1)?, survivor).await?;
    await_held_pod(site, survivor, &lost).await?;

    let recover = guide::commands(RECOVER, 2)?;
    check_next_step(&run_for_node(site, &recover, survivor).await?)?;
    remove_hold(site).await?;
    kept.check(site).await?;
    check_repetition_is_refused(site, &recover, survivor, "is locked").await
}

/// Follows steps 1 and 2 of a restore. Returns the id of the held node.
pub async fn hold_a_new_node(site: &mut Site<'_>) -> Result<u64> {
    site.follow(RESTORE, 0).await?;
    let old = site.nodes.clone();
    let held = site.change_nodes(&old, 3);
    site.values["hold"] = json!([held]);

    let generated = site.follow(RESTORE, 1).await?;
    ensure!(!generated.contains("warning"), "`generate` has warned of something");
    site.follow(RESTORE, 2).await?;
    await_held_pod(site, held, &old).await?;
    Ok(held)
}

/// Follows step 2 of a restore.
pub async fn await_held_pod(site: &Site<'_>, held: u64, old: &[u64]) -> Result<()> {
    let old = Vec::from_iter(old.iter().map(u64::to_string)).join(",");
    run_for_node(site, &format!("OLD={old}\n{}", guide::commands(RESTORE, 3)?), held).await.map(drop)
}

/// Follows step 3 of a restore.
pub async fn restore_onto(site: &Site<'_>, held: u64) -> Result<()> {
    check_next_step(&run_for_node(site, &guide::commands(RESTORE, 4)?, held).await?)
}

/// Follows step 4 of a restore.
pub async fn remove_hold(site: &mut Site<'_>) -> Result<()> {
    site.values.as_object_mut().context("the values are a mapping")?.remove("hold");
    site.follow(RESTORE, 5).await?;
    ensure!(site.follow(RESTORE, 6).await?.contains("matches cluster.toml"), "the region lacks a node");
    site.await_rollout(ROLLED_OUT).await.map(drop)
}

async fn run_for_node(site: &Site<'_>, commands: &str, id: u64) -> Result<String> {
    site.run(&format!("NODE={id}\n{commands}")).await
}

fn check_next_step(output: &str) -> Result<()> {
    ensure!(output.contains("Remove `hold`") && !output.contains("pi-region serve"), "wrong next step");
    Ok(())
}

/// Runs each command again, after its procedure has finished.
async fn check_repetition_is_refused(site: &Site<'_>, commands: &str, id: u64, cause: &str) -> Result<()> {
    for command in commands.lines() {
        let output = run_for_node(site, &format!("! {}", command.trim_end_matches(" &&")), id).await?;
        ensure!(output.contains(cause), "the refusal lacks {cause:?}");
    }
    Ok(())
}

/// The unique ids of the gateways' Service and of all volume claims, which no procedure may delete.
struct Kept(String);

impl Kept {
    async fn list(site: &Site<'_>) -> Result<Self> {
        let uids = "-o jsonpath='{..metadata.uid} '";
        Ok(Self(
            site.output(&format!("pi_kubectl get service pi-gateway {uids}; pi_kubectl get pvc {uids}"))
                .await?,
        ))
    }

    async fn check(&self, site: &Site<'_>) -> Result<()> {
        let Self(now) = Self::list(site).await?;
        for uid in self.0.split_whitespace() {
            ensure!(now.contains(uid), "the Service or the claim {uid} was deleted");
        }
        Ok(())
    }
}
