//! The stages of operators who run Helm or kubectl themselves: by the reference page, or by the
//! guides of earlier releases, whose commands are copied here.

use anyhow::{Result, ensure};
use serde_json::json;

use crate::site::Site;
use crate::stages::{self, ROLLED_OUT};
use crate::{backups, guide, restores};

const REFERENCE: &str = "Install and change";

// Compatibility with 0.13.0: its guides had operators paste these definitions, and run these steps.
const DEFINITIONS: &str = r#"REGION=us-central1 NS=pi CONTEXT=$(kubectl config current-context) VALUES=values.yaml
pi_kubectl() { kubectl --context "$CONTEXT" -n "$NS" "$@"; }
pi_helm() { helm --kube-context "$CONTEXT" -n "$NS" "$@"; }
roll_out() {
    pi-region generate cluster.toml &&
    pi_kubectl apply --server-side -f $REGION/secrets.yaml &&
    pi_helm upgrade pi $CHART -f $REGION/values.yaml -f $VALUES --wait --wait-for-jobs --timeout 30m "$@"
}"#;
const INSTALL: &str = "pi-region generate cluster.toml --new &&
pi_helm install pi $CHART --create-namespace -f $REGION/values.yaml -f $VALUES &&
pi_kubectl apply --server-side -f $REGION/secrets.yaml";
const GENERATE: &str = "pi-region generate cluster.toml --backup $REGION.pibackup";
const HOLD: &str = "pi_helm upgrade --install pi $CHART -f $REGION/values.yaml -f $VALUES";
const AWAIT_HELD_POD: &str = r#"pi_kubectl wait pod/pi-node-$NODE-0 --for=create --timeout 10m &&
pi_kubectl apply --server-side -f $REGION/secrets.yaml &&
pi_kubectl wait pods -l "secrets.pi/node in ($OLD)" --for=delete --timeout 10m &&
pi_kubectl wait pod/pi-node-$NODE-0 --for=condition=Ready --timeout 10m"#;
const RESTORE: &str = "pi_kubectl exec -i pi-node-$NODE-0 -- \
    pi-region restore --config /etc/pi-region/pi-region.toml --alone - <$REGION.pibackup";

// Compatibility with 0.12.0: its restore uninstalled the release, and then ran these commands.
const INSTALL_HELD: &str = r#"pi-region generate cluster.toml &&
pi_helm install pi $CHART --create-namespace -f $REGION/values.yaml -f $VALUES \
    --set "hold={$NODE}" --set protectCa=false &&
pi_kubectl apply --server-side -f $REGION/secrets.yaml &&
pi_kubectl wait pod/pi-node-$NODE-0 --for=create --for=condition=Ready --timeout 10m"#;

/// Installs the region by the reference page, up to the step that forms it.
pub async fn install(site: &Site<'_>) -> Result<()> {
    run_by_reference(site, &guide::block(REFERENCE, "--new")?).await
}

/// Restores the first three nodes by the reference page.
pub async fn restore(site: &mut Site<'_>) -> Result<()> {
    let load = site.start_load().await?;
    site.stop_load(load).await?;
    let kept = restores::back_up_and_spoil(site).await?;

    site.change_nodes(&[1, 2, 3], 3);
    run_by_reference(site, &guide::block("Restore", "--backup")?).await?;
    run_by_reference(site, &guide::block("Restore", "pi-region restore")?).await?;
    restores::check_restored(site, &kept).await?;
    site.verify().await
}

async fn run_by_reference(site: &Site<'_>, commands: &str) -> Result<()> {
    site.save()?;
    site.run(&(guide::block(REFERENCE, "roll_out")? + commands)).await.map(drop)
}

/// Installs the region with 0.13.0's functions, up to the step that forms it.
pub async fn install_as_in_0_13(site: &Site<'_>) -> Result<()> {
    run_as_in_0_13(site, INSTALL).await
}

/// Saves the files, and runs commands with 0.13.0's functions.
pub async fn run_as_in_0_13(site: &Site<'_>, commands: &str) -> Result<()> {
    site.save()?;
    site.run(&format!("{DEFINITIONS}\n{commands}")).await.map(drop)
}

/// Replaces the wrong data of a serving region by two changes of the values.
pub async fn restore_as_in_0_13(site: &mut Site<'_>) -> Result<()> {
    let kept = restores::back_up_and_spoil(site).await?;
    let variables = replace_all_nodes(site);
    site.values["hold"] = json!([site.nodes[0]]);
    run_as_in_0_13(site, &format!("{variables}\n{GENERATE}\n{HOLD}\n{AWAIT_HELD_POD} &&\n{RESTORE}")).await?;

    site.remove_hold()?;
    run_as_in_0_13(site, "roll_out").await?;
    restores::check_restored(site, &kept).await?;
    check_repetition_is_refused(site, &variables).await
}

async fn check_repetition_is_refused(site: &Site<'_>, variables: &str) -> Result<()> {
    site.refused(&format!("{DEFINITIONS}\n{variables}\n{RESTORE}"), "do not restore again").await.map(drop)
}

/// Uninstalls the release, and installs it again with a held node.
pub async fn restore_as_in_0_12(site: &mut Site<'_>) -> Result<()> {
    restores::back_up_and_spoil(site).await?;
    stages::uninstall(site).await?;

    let variables = replace_all_nodes(site);
    run_as_in_0_13(site, &format!("{variables}\n{INSTALL_HELD} &&\n{RESTORE} &&\nroll_out")).await?;
    restores::check_data(site).await
}

/// Gives the region new ids. Returns the variables that name the held node and the old nodes.
fn replace_all_nodes(site: &mut Site<'_>) -> String {
    let old = site.nodes.clone();
    let held = site.change_nodes(&old, 3);
    format!("NODE={held} OLD={}", Vec::from_iter(old.iter().map(u64::to_string)).join(","))
}

/// kubectl applies the rendered chart, changes the region, and restores it. Afterwards, Helm no
/// longer knows the region.
pub async fn apply_the_rendered_chart(site: &mut Site<'_>) -> Result<()> {
    backups::prepare(site).await?;
    stages::uninstall(site).await?;
    apply_and_wait(site).await?;

    let load = site.start_load().await?;
    let image = site.use_new_image()?.into();
    site.change_nodes(&[site.nodes[0]], 1);
    run_as_in_0_13(
        site,
        "pi-region generate cluster.toml; pi_kubectl apply --server-side -f $REGION/secrets.yaml",
    )
    .await?;
    apply_and_wait(site).await?;
    stages::check_images(site, &image).await?;

    site.values["backup"] = json!({"enabled": false});
    apply_and_wait(site).await?;
    let left = site.output("kubectl get cronjobs,serviceaccounts -n pi -o name").await?;
    ensure!(!left.contains("pi-backup"), "backups are off, but kubectl has not pruned all of {left}");
    site.stop_load(load).await?;

    // Without a hook, only kubectl's pruning stops the old nodes.
    let kept = restores::back_up_and_spoil(site).await?;
    let variables = replace_all_nodes(site);
    site.values["hold"] = json!([site.nodes[0]]);
    run_as_in_0_13(site, GENERATE).await?;
    apply(site).await?;
    run_as_in_0_13(site, &format!("{variables}\n{AWAIT_HELD_POD} &&\n{RESTORE}")).await?;

    site.remove_hold()?;
    apply_and_wait(site).await?;
    restores::check_restored(site, &kept).await
}

async fn apply(site: &Site<'_>) -> Result<()> {
    run_by_reference(site, &guide::block("Without a Helm release", "--prune")?).await
}

async fn apply_and_wait(site: &Site<'_>) -> Result<()> {
    apply(site).await?;
    site.await_rollout(ROLLED_OUT).await.map(drop)
}
