//! The stages that change certificates and the seal key.

use anyhow::{Result, ensure};

use crate::guide;
use crate::site::{DEPLOY, Site};
use crate::stages::{self, NODES_AND_GATEWAYS, UID};

const PUBLIC: &str = "Use a public certificate";
/// The heading of the section that rotates the seal key.
pub const ROTATE: &str = "Rotate the key";
const SEAL_SECRET: &str =
    "kubectl get pods -n pi -l app=pi-region -o yaml | grep -o 'pi-seal-[0-9a-z]*' | sort -u";

/// Gets a certificate from another CA, which `pi` and all later loads trust.
pub async fn trust_a_public_ca(site: &mut Site<'_>) -> Result<()> {
    let issue = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90'
        $new -keyout public-ca.key -out public-ca.crt -subj /CN=public
        $new -keyout keys/user.key -out user.crt -subj /CN=pi -CA public-ca.crt -CAkey public-ca.key \
            -addext subjectAltName=DNS:pi.example.com -addext basicConstraints=CA:FALSE";
    site.run(issue).await?;
    site.trusted = "trusted.crt";
    site.follow(PUBLIC, ">trusted.crt").await.map(drop)
}

/// The Jobs must reach a gateway that presents a public certificate.
pub async fn upgrade_with_a_public_certificate(site: &mut Site<'_>) -> Result<()> {
    let sections = site.sections.clone();
    site.sections += &guide::block(PUBLIC, "user_certificate")?;
    site.deploy().await?;
    site.await_one_gateway().await?;

    let image = site.use_new_image()?.into();
    stages::check_order(&site.deploy().await?)?;
    stages::check_upgraded(site, &image).await?;
    let steps = guide::block(PUBLIC, "--server")?;
    site.run(steps.lines().last().unwrap_or_default()).await?;

    // The writers of earlier stages trust only the cluster's CA.
    site.sections = sections;
    site.deploy().await?;
    site.await_one_gateway().await
}

/// All servers load new certificates without a restart.
pub async fn renew_certificates(site: &Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    site.run("pi-region generate cluster.toml --renew").await?;
    site.deploy().await?;

    let servers = site.output(&format!("{NODES_AND_GATEWAYS} -o name")).await?;
    ensure!(servers.lines().count() == 4, "expected three nodes and a gateway: {servers}");
    for pod in servers.lines() {
        site.await_output(&format!("kubectl logs -n pi {pod}"), "reloaded the TLS certificates").await?;
    }
    ensure!(site.pods(UID).await? == before, "a renewal restarted a node");
    Ok(())
}

/// The nodes get a second seal key, and lose it again.
pub async fn take_a_step_back(site: &Site<'_>) -> Result<()> {
    let before = site.output(SEAL_SECRET).await?;
    site.follow(ROTATE, "seal-key add").await?;
    ensure!(site.output(SEAL_SECRET).await? != before, "the nodes have no new key");

    site.run("pi-region rotate seal-key abandon cluster.toml").await?;
    site.refused(DEPLOY, "--step-back").await?;
    site.run(&format!("{DEPLOY} --step-back")).await?;
    ensure!(site.output(SEAL_SECRET).await? == before, "the nodes do not have the earlier keys");
    stages::check_nothing_restarts(site).await
}

/// All three steps of a rotation, after which no rollback brings the old key back.
pub async fn rotate_the_seal_key(site: &Site<'_>) -> Result<()> {
    let old = site.output(SEAL_SECRET).await?;
    site.follow(ROTATE, "seal-key add").await?;
    site.follow(ROTATE, "seal-key activate").await?;
    stages::check_rollback_is_refused(site, "would bring back the retired seal key").await?;

    // No command deletes a key.
    site.run(&format!("kubectl get secret -n pi {old}")).await.map(drop)
}
