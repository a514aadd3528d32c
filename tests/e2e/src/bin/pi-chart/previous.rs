//! The stage that upgrades a running region of the previous release.

use anyhow::{Result, ensure};
use pi_test_report::RELEASED_BIN_DIR;
use serde_json::json;

use crate::backups;
use crate::site::{Release, Site};
use crate::stages::{self, CHANGE};

/// With this option, the new chart gets the old chart's defaults, which lack every new value.
const UPGRADE: &str = "pi_helm upgrade pi $CHART --reuse-values --wait --wait-for-jobs --timeout 30m";

/// The programs and the chart of the previous release.
pub fn release() -> Result<Release> {
    let source = crate::path_in("PI_RELEASED_SOURCE")?;
    Ok(Release { programs: crate::path_in(RELEASED_BIN_DIR)?, deploy: source.join("deploy") })
}

/// Upgrades the nodes and then the gateways to this checkout, and turns backups on.
pub async fn upgrade(site: &mut Site<'_>) -> Result<()> {
    let load = site.start_load().await?;
    let old = site.values["image"].clone();
    let new = site.use_release(Release::of_checkout()?).await?;

    let output = site.run(&format!("{UPGRADE} --set image={new} --set gateway.image={old}")).await?;
    stages::check_rolled(site, &new.into()).await?;
    ensure!(output.contains(backups::WARNING), "the notes do not warn of a region without backups");
    let cron_jobs = site.output("kubectl get cronjobs -n pi -o name").await?;
    ensure!(cron_jobs.is_empty(), "the upgrade has created {cron_jobs}");

    backups::prepare(site).await?;
    site.write("backup.yaml", &json!({"backup": site.values["backup"]}).to_string())?;
    site.run(&format!("{UPGRADE} --set gateway.image= -f backup.yaml")).await?;
    let backup = backups::run_now(site).await?;
    backups::fetch(site, &backup).await?;

    site.run("pi cluster upgrade finalize -r $REGION").await?;
    site.follow(CHANGE, 0).await?;
    site.stop_load(load).await?;
    site.verify().await
}
