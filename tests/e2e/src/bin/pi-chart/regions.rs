//! The stage with a second region, in a second namespace. Both regions have a domain, whose names
//! resolve to the nodes' external Services.

use anyhow::{Result, ensure};
use serde_json::json;

use crate::backups::{self, SCHEDULE};
use crate::guide::{self, REGIONS};
use crate::site::Site;
use crate::stages::{CHANGE, UID};

const GATEWAYS: [&str; 2] = ["pi.example.com:7100", "eu.pi.example.com:7100"];

/// Adds a region, replaces one of its nodes, and removes it. The first region's nodes keep running.
pub async fn add_and_remove_a_region(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    backups::turn_on(site).await?;
    add(site).await?;
    back_up_both_regions(site).await?;
    rotate_through_each_gateway(site, "added").await?;

    replace_a_node(site).await?;
    rotate_through_each_gateway(site, "replaced").await?;

    remove(site).await?;
    ensure!(site.pods(UID).await? == before, "a node of the first region has restarted");
    Ok(())
}

async fn add(site: &mut Site<'_>) -> Result<()> {
    site.create_namespace("pi-eu").await?;
    site.values["node"]["externalService"] = json!({"type": "ClusterIP"});
    site.second_region = Some("nodes = [1, 2, 3]");
    follow_in_second_region(site, "Install", 1).await?;

    site.follow(REGIONS, 2).await?;
    site.follow(REGIONS, 3).await?;
    site.await_one_gateway().await?;

    // The checklist copies quotas and credentials, and then the secrets.
    site.run(&guide::block("Add", "sh", 0)?).await?;
    site.run(&guide::block("Add", "sh", 1)?).await?;
    Ok(())
}

/// The new region gets the upload key, and the first one keeps its backups.
async fn back_up_both_regions(site: &Site<'_>) -> Result<()> {
    follow_in_second_region(site, SCHEDULE, 1).await?;
    follow_in_second_region(site, SCHEDULE, 2).await?;
    follow_in_second_region(site, SCHEDULE, 3).await?;

    let files = site.bucket.files()?;
    ensure!(
        files.iter().any(|name| name.starts_with("eu-west1-")),
        "the new region has no backup: {files:?}"
    );
    backups::run_now(site).await.map(drop)
}

async fn replace_a_node(site: &mut Site<'_>) -> Result<()> {
    site.second_region = Some("nodes = [1, 3, 4]\nremoved = [2]");
    follow_in_second_region(site, CHANGE, 0).await?;
    site.follow(CHANGE, 0).await?;

    let services = site.run("kubectl get services -n pi-eu -l secrets.pi/node -o name").await?;
    ensure!(services.lines().count() == 6 && !services.contains("pi-node-2"), "wrong Services: {services}");

    // The first region's gateway must reach the new node while it leads.
    site.await_output("pi cluster transfer-leader --to 4 -r eu-west1", "").await?;
    site.follow(REGIONS, 3).await?;
    site.verify().await
}

async fn remove(site: &mut Site<'_>) -> Result<()> {
    site.second_region = None;
    site.follow(CHANGE, 0).await?;
    site.await_one_gateway().await?;
    follow_in_second_region(site, "Uninstall", 0).await?;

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
        site.run(&format!("echo {password} | {pi} secret rotate {login}")).await?;

        for region in ["us-central1", "eu-west1"] {
            let payload = site.output(&format!("{pi} secret get regcred --reveal -r {region}")).await?;
            ensure!(payload.contains(&password), "{region} lacks the password from {gateway}");
        }
    }
    Ok(())
}

async fn follow_in_second_region(site: &Site<'_>, heading: &str, index: usize) -> Result<()> {
    site.save()?;
    site.run(&format!("use_eu\n{}", guide::commands(heading, index)?)).await.map(drop)
}
