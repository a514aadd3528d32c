//! The stages in which an upgrade with plain Helm fails, and `pi cluster deploy` repairs it.
//!
//! Helm handles SIGTERM like its timeout. The stages send it after an event, because a timeout
//! could expire too early on a busy machine.

use anyhow::{Result, ensure};

use crate::guide;
use crate::site::{DEPLOY, Site};
use crate::stages::{UID, UNINSTALL};

const GENERATE: &str = "pi-region generate cluster.toml";
const UPGRADE: &str = "helm upgrade pi $CHART -n pi -f us-central1/values.yaml -f values.yaml --timeout 30m";
const OBJECTS: &str = "kubectl get statefulsets,services,jobs -n pi -l app!=pi-backup -o name";

/// A new node cannot start, because its Secret is missing. The next upgrade does not list it.
pub async fn abandon_a_new_node(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let id = site.change_nodes(&[], 1);
    site.save()?;
    site.run(GENERATE).await?;
    let reserved = format!("node id {id} is reserved");
    site.interrupt(&format!("{UPGRADE} --wait --wait-for-jobs"), site.await_rollout(&reserved)).await?;

    site.nodes.pop();
    repair(site).await?;
    // The node has left a volume, and later stages use new ids.
    site.removed.push(id);
    ensure!(site.pods(UID).await? == before, "the pods of the members have changed");
    Ok(())
}

/// An image is mistyped. Helm's rollback works, unless a node has joined meanwhile.
pub async fn roll_back_automatically(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let option = if is_helm_3(site).await? { "--atomic" } else { "--rollback-on-failure" };
    let mistyped = |key| format!("{UPGRADE} {option} --wait-for-jobs --set {key}=localhost/pi-secrets:typo");

    // Not even the check starts. After SIGTERM, Helm would keep waiting for it during the rollback.
    let output = site.run(&format!("! {} --timeout 1m", mistyped("image"))).await?;
    ensure!(output.contains("has been rolled back"), "the rollback after a timeout has failed");
    check_objects(site).await?;

    let upgrade = mistyped("gateway.image");
    let gateways = "kubectl get pods -n pi -l app=pi-gateway";
    let output = site.interrupt(&upgrade, site.await_output(gateways, "ErrImageNeverPull")).await?;
    ensure!(output.contains("has been rolled back"), "the rollback has failed");
    check_objects(site).await?;

    let id = site.change_nodes(&[], 1);
    site.save()?;
    site.run(&format!("{GENERATE}; kubectl apply --server-side -f us-central1/secrets.yaml")).await?;
    let added = format!("node/{id} added");
    let output = site.interrupt(&upgrade, site.await_rollout(&added)).await?;
    ensure!(output.contains("is a member, but the file does not list it"), "the rollback was not refused");
    ensure!(site.pods(UID).await?.len() == 4, "a member's pod was deleted");

    // No successful revision has this node, so Helm does not delete it.
    site.follow("Roll back", "pending-upgrade").await?;
    site.change_nodes(&[id], 0);
    repair(site).await?;
    ensure!(site.pods(UID).await? == before, "the pods of the other members have changed");
    Ok(())
}

/// Tries another size of the volumes, and then values that have none of the region's nodes.
pub async fn refuse_upgrades(site: &Site<'_>) -> Result<()> {
    let (pods, objects) = (site.pods(UID).await?, site.output(OBJECTS).await?);
    site.refused(&format!("{DEPLOY} -- --set node.storage=50Gi"), "cannot change").await?;
    ensure!(site.output(OBJECTS).await? == objects, "a refused size changed the objects");

    // Each id gets the prefix 9.
    site.run(r#"sed -E '/^    (nodes = |"[0-9]+": )/ s/[0-9]+/9&/g' us-central1/values.yaml >other.yaml"#)
        .await?;
    site.refused(&UPGRADE.replace("us-central1/values.yaml", "other.yaml"), "Nothing was changed").await?;
    ensure!(site.pods(UID).await? == pods, "a refused upgrade changed the pods");
    Ok(())
}

/// Follows [`refuse_upgrades`], whose last revision has none of the running nodes.
pub async fn uninstall_after_refusal(site: &Site<'_>) -> Result<()> {
    let commands = guide::block(UNINSTALL, "uninstall")?;
    let (helm, rest) = commands.split_once('\n').unwrap_or_default();
    site.run(helm).await?;

    // A refusal leaves the last rollout Job alone. It is complete, and the next command deletes it.
    let running = "kubectl get pods -n pi --field-selector status.phase!=Succeeded -o name";
    let nodes = "kubectl get statefulsets,services -n pi -o name";
    let is_gone = format!("left=$({nodes}; {running}); grep -e pi-node -e pi-rollout <<<$left || echo gone");
    site.await_output(&is_gone, "gone").await?;

    site.run(rest).await?;
    let left = site.output("kubectl get all -n pi -o name").await?;
    ensure!(left.is_empty(), "the guide's commands have left {left}");
    site.follow(UNINSTALL, "deploy").await.map(drop)
}

/// Runs the guide's upgrade, as it advises after a failure.
async fn repair(site: &Site<'_>) -> Result<()> {
    if is_helm_3(site).await? {
        site.follow("After a failed upgrade", "--force").await?;
    } else {
        site.deploy().await?;
    }
    check_objects(site).await
}

/// Checks that only three nodes, the gateways' Service and one Job exist.
async fn check_objects(site: &Site<'_>) -> Result<()> {
    site.await_rollout("is rolled out").await?;
    let objects = site.output(OBJECTS).await?;
    let counts = ["statefulset.apps/", "service/", "job.batch/"].map(|kind| objects.matches(kind).count());
    ensure!(counts == [3, 4, 1], "the objects differ from the files: {objects}");
    site.await_output("kubectl get pods -n pi -l app=pi-region -o name | wc -l", "3").await.map(drop)
}

async fn is_helm_3(site: &Site<'_>) -> Result<bool> {
    Ok(site.output("helm version --short").await?.lines().any(|line| line.starts_with("v3.")))
}
