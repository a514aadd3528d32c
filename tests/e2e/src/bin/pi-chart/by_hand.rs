//! The stage of an operator who runs Helm by the reference page.

use anyhow::Result;

use crate::site::Site;
use crate::{guide, restores};

const REFERENCE: &str = "Install and change";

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
    site.run(&(guide::block(REFERENCE, "apply_secrets()")? + commands)).await.map(drop)
}
