//! The stage with a second region, in a second namespace. Both regions have a domain, whose names
//! resolve to the nodes' external Services.

use anyhow::{Result, ensure};
use serde_json::json;

use crate::backups::{self, SCHEDULE};
use crate::site::{DEPLOY, Site};
use crate::stages::{UID, UNINSTALL};
use crate::{guide, restores};

/// Keeps a rotation from calling a registry. kubectl must not get this variable.
const CLOSED_PROXY: &str = "HTTPS_PROXY=http://127.0.0.1:1";

const ADD: &str = "Add a region";
/// The guide's two contexts both lead to the one Kubernetes cluster.
const CREATE_CONTEXTS: &str = r"
read -r cluster user <<<$(kubectl config view --minify -o jsonpath='{.clusters[0].name} {.users[0].name}')
for name in us-cluster eu-cluster; do kubectl config set-context $name --cluster $cluster --user $user; done";
const GATEWAYS: [&str; 2] = ["pi.example.com:7100", "eu.pi.example.com:7100"];

/// Adds a region, replaces one of its nodes, restores it, and removes it. The first region's nodes
/// keep running.
pub async fn add_and_remove_a_region(site: &mut Site<'_>) -> Result<()> {
    backups::turn_on(site).await?;
    let before = site.pods(UID).await?;
    add(site).await?;
    back_up_both_regions(site).await?;
    rotate_through_each_gateway(site, "added").await?;

    replace_a_node(site).await?;
    rotate_through_each_gateway(site, "replaced").await?;

    restore(site).await?;
    rotate_through_each_gateway(site, "restored").await?;

    remove(site).await?;
    ensure!(site.pods(UID).await? == before, "a node of the first region has restarted");
    Ok(())
}

async fn add(site: &mut Site<'_>) -> Result<()> {
    site.run(CREATE_CONTEXTS).await?;
    site.values["node"]["externalService"] = json!({"type": "ClusterIP"});
    site.second_region = Some("nodes = [1, 2, 3]");
    site.follow(ADD, "--new").await?;
    site.restrict_namespace("pi-eu").await?;
    site.follow(ADD, "cluster form").await?;
    site.await_one_gateway().await?;

    // The guide copies quotas and credentials, and then the secrets.
    site.follow("Add", "credential copy").await?;
    site.follow("Add", "secret copy").await?;
    Ok(())
}

/// The new region gets the upload key, and the first one keeps its backups.
async fn back_up_both_regions(site: &Site<'_>) -> Result<()> {
    site.run(&in_second_region(&guide::block(SCHEDULE, "create secret")?)).await?;
    site.run(&in_second_region(&guide::block(SCHEDULE, "create job")?)).await?;

    let files = site.bucket.files()?;
    ensure!(
        files.iter().any(|name| name.starts_with("eu-west1-")),
        "the new region has no backup: {files:?}"
    );
    backups::run_now(site).await.map(drop)
}

async fn replace_a_node(site: &mut Site<'_>) -> Result<()> {
    site.second_region = Some("nodes = [1, 3, 4]\nremoved = [2]");
    site.deploy().await?;

    let services = site.run("kubectl get services -n pi-eu -l secrets.pi/node -o name").await?;
    ensure!(services.lines().count() == 6 && !services.contains("pi-node-2"), "wrong Services: {services}");

    // The first region's gateway must reach the new node while it leads.
    site.await_output("pi cluster transfer-leader --to 4 -r eu-west1", "").await?;
    site.follow(ADD, "cluster form").await?;
    site.verify().await
}

/// The first region's gateway learns the new nodes from the deployment that the restore asks for.
async fn restore(site: &mut Site<'_>) -> Result<()> {
    site.run(&in_second_region(restores::TAKE_BACKUP)).await?;
    let login = "--docker-server=registry.example.com --docker-password-stdin";
    site.run(&format!(
        "echo wrong | {CLOSED_PROXY} pi --config acme.yaml secret rotate regcred -r eu-west1 {login}"
    ))
    .await?;

    site.second_region = Some("nodes = [5, 6, 7]\nremoved = [1, 2, 3, 4]");
    site.save()?;
    let output = site.run(&in_second_region(&restores::command()?)).await?;
    ensure!(output.contains("cluster deploy"), "no task deploys the other region");
    site.deploy().await?;
    site.await_one_gateway().await?;

    for gateway in GATEWAYS {
        let get = format!("pi --config acme.yaml --server {gateway} secret get regcred --reveal -r eu-west1");
        ensure!(site.output(&get).await?.contains("password-replaced-1"), "{gateway} has the wrong data");
    }
    Ok(())
}

async fn remove(site: &mut Site<'_>) -> Result<()> {
    site.second_region = None;
    site.refused(DEPLOY, "would lose region eu-west1").await?;
    site.run(&format!("{DEPLOY} --force")).await?;
    site.await_one_gateway().await?;
    site.run(&in_second_region(&guide::block(UNINSTALL, "uninstall")?)).await?;

    let left = site.output("kubectl get all -n pi-eu -o name").await?;
    ensure!(left.is_empty(), "the guide's commands have left {left}");
    let listed = site.run("pi --config acme.yaml secret list --all-regions").await?;
    ensure!(!listed.contains("eu-west1"), "the gateway still lists the removed region");
    Ok(())
}

/// Checks that a client with only one gateway changes the password in both regions.
async fn rotate_through_each_gateway(site: &Site<'_>, round: &str) -> Result<()> {
    for (number, gateway) in GATEWAYS.iter().enumerate() {
        let pi = format!("pi --config acme.yaml --server {gateway}");
        let password = format!("password-{round}-{number}");
        let login = "regcred --docker-server=registry.example.com --docker-password-stdin";
        site.run(&format!("echo {password} | {CLOSED_PROXY} {pi} secret rotate {login}")).await?;

        for region in ["us-central1", "eu-west1"] {
            let payload = site.output(&format!("{pi} secret get regcred --reveal -r {region}")).await?;
            ensure!(payload.contains(&password), "{region} lacks the password from {gateway}");
        }
    }
    Ok(())
}

fn in_second_region(commands: &str) -> String {
    commands.replace("-n pi ", "-n pi-eu ").replace("us-central1", "eu-west1")
}
