//! The stage that upgrades a running region of the previous release.

use anyhow::{Result, ensure};
use pi_test_report::RELEASED_BIN_DIR;
use serde_json::json;

use crate::site::{Release, Site};
use crate::{backups, stages};

/// With this option, the new chart gets the old chart's defaults, which lack every new value.
const REUSE_VALUES: &str = "helm upgrade pi -n pi --reuse-values --wait --wait-for-jobs --timeout 30m";

/// The programs and the chart of the previous release.
pub fn release() -> Result<Release> {
    let source = crate::path_in("PI_RELEASED_SOURCE")?;
    Ok(Release { programs: crate::path_in(RELEASED_BIN_DIR)?, deploy: source.join("deploy") })
}

/// Tries this checkout's chart with plain Helm, and returns to the previous one. Then one
/// `pi cluster deploy` upgrades the chart, the nodes and the gateways.
pub async fn upgrade(site: &mut Site<'_>) -> Result<()> {
    let load = site.start_load().await?;
    let checkout = Release::of_checkout()?;
    let chart = checkout.deploy.join("helm/pi-secrets");

    let output = site.run(&format!("{REUSE_VALUES} {chart:?}")).await?;
    ensure!(output.contains("takes no backups"), "the notes do not warn of a region without backups");
    let cron_jobs = site.output("kubectl get cronjobs -n pi -o name").await?;
    ensure!(cron_jobs.is_empty(), "the upgrade has created {cron_jobs}");

    // These values stay in values.yaml, so the backups are on during the upgrade. The first run has
    // the previous image, which reports nothing.
    backups::prepare(site).await?;
    site.write("backup.yaml", &json!({"backup": site.values["backup"]}).to_string())?;
    site.run(&format!("{REUSE_VALUES} {chart:?} -f backup.yaml")).await?;
    let name = backups::run_now(site).await?;
    backups::fetch(site, &name).await?;
    site.deploy().await?;

    let image = site.use_release(&checkout).await?.into();
    stages::check_order(&site.deploy().await?)?;
    stages::check_upgraded(site, &image).await?;
    site.run("pi cluster upgrade finalize -r us-central1").await?;
    stages::check_nothing_restarts(site).await?;
    backups::run_now(site).await?;
    backups::check_reported(site).await?;

    site.stop_load(load).await?;
    site.verify().await
}
