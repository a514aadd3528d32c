//! The stages of a run. Each begins and ends with a healthy region of three nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::site::{DEPLOY, Site};
use crate::{
    backups, by_hand, company, failures, gitops, guide, keys, kills, kms, previous, regions, restores,
};

/// The stages that share a cluster, in the order of a full run. The first one installs the region.
pub const SERIES: [&[&str]; 7] = [
    &[
        "install",
        "upgrade",
        "killed",
        "outage",
        "bucket",
        "retained",
        "public",
        "broken",
        "scale",
        "regions",
        "abandoned",
        "atomic",
        "refused",
        "volume",
        "issuers",
        "audit",
        "renew",
        "back",
        "seal",
        "reinstall",
        "restore",
        "recover",
        "rewind",
        "cancel",
        "resumed",
        "another",
        "older",
    ],
    &[
        "argo",
        "restart",
        "replace",
        "policy",
        "waiting",
        "recover",
        "rewind",
        "cancel",
        "revert",
        "recreate",
        "namespace",
        "retained",
    ],
    &["trial", "killed", "abandoned", "atomic", "refused", "resumed"],
    &["kms", "evict", "rewind", "adopt"],
    &["company", "hopeless", "rewind"],
    &["plain"],
    &["previous"],
];

/// The stages in which the region stops serving, so that the load runs only before them.
const WITH_DOWNTIME: [&str; 12] = [
    "bucket",
    "retained",
    "reinstall",
    "restore",
    "recover",
    "rewind",
    "cancel",
    "resumed",
    "another",
    "older",
    "recreate",
    "namespace",
];

/// The heading of the section that removes a region.
pub const UNINSTALL: &str = "Uninstall";
/// The last line of a successful Job `pi-rollout`.
pub const ROLLED_OUT: &str = "is rolled out";
/// Where a pod has its unique id.
pub const UID: &str = "/metadata/uid";
const IMAGE: &str = "/spec/containers/0/image";
/// Lists the pods of all servers.
pub const NODES_AND_GATEWAYS: &str = "kubectl get pods -n pi -l 'app in (pi-region, pi-gateway)'";
/// Long enough for a Job that would wrongly restart another pod to do so.
pub const OBSERVE_FOR: Duration = Duration::from_secs(20);

/// Runs a stage, and reads back every payload that any stage so far has written.
pub async fn run(name: &str, site: &mut Site<'_>) -> Result<()> {
    if SERIES.iter().any(|series| series[0] == name) {
        return install(name, site).await;
    }
    if name == "public" {
        keys::trust_a_public_ca(site).await?;
    }

    let load = site.start_load().await?;
    if WITH_DOWNTIME.contains(&name) {
        site.stop_load(load).await?;
        with_downtime(name, site).await?;
    } else {
        under_load(name, site).await?;
        site.stop_load(load).await?;
    }
    if name == "refused" {
        failures::uninstall_after_refusal(site).await?;
    }
    site.verify().await
}

async fn under_load(name: &str, site: &mut Site<'_>) -> Result<()> {
    match name {
        "upgrade" => upgrade_and_roll_back(site).await,
        "killed" => kills::kill_a_deployment(site).await,
        "outage" => backups::outlast_an_outage(site).await,
        "public" => keys::upgrade_with_a_public_certificate(site).await,
        "broken" => roll_back_a_broken_release(site).await,
        "scale" => grow_and_shrink(site).await,
        "regions" => regions::add_and_remove_a_region(site).await,
        "abandoned" => failures::abandon_a_new_node(site).await,
        "atomic" => failures::roll_back_automatically(site).await,
        "refused" => failures::refuse_upgrades(site).await,
        "volume" => replace_a_lost_volume(site).await,
        "issuers" => trust_issuers(site).await,
        "audit" => read_the_audit_trails(site).await,
        "renew" => keys::renew_certificates(site).await,
        "back" => keys::take_a_step_back(site).await,
        "seal" => keys::rotate_the_seal_key(site).await,
        "evict" => kms::evict_while_the_kms_refuses(site).await,
        "hopeless" => company::try_hopeless_restores(site).await,
        "adopt" => gitops::adopt_a_helm_release(site).await,
        "restart" => gitops::restart_the_nodes(site).await,
        "replace" => gitops::replace_a_node(site).await,
        "policy" => gitops::keep_the_policy(site).await,
        "waiting" => gitops::end_a_waiting_sync(site).await,
        "revert" => gitops::revert_to_held_commits(site).await,
        _ => bail!("unknown stage"),
    }
}

async fn with_downtime(name: &str, site: &mut Site<'_>) -> Result<()> {
    match name {
        "bucket" => backups::lose_the_namespace_and_restore(site).await,
        "retained" => backups::lose_the_namespace_but_not_the_volumes(site).await,
        "reinstall" => uninstall_and_reinstall(site).await,
        "restore" => restores::lose_everything_and_restore(site).await,
        "recover" => restores::recover_from_one_volume(site).await,
        "rewind" => restores::replace_wrong_data(site).await,
        "cancel" => restores::abandon_a_restore(site).await,
        "resumed" => restores::kill_after_each_step(site).await,
        "another" => restores::continue_with_another_backup(site).await,
        "older" => restores::restore_with_older_keys(site).await,
        "recreate" => gitops::create_the_application_at_an_earlier_commit(site).await,
        "namespace" => gitops::lose_the_namespace_and_restore(site).await,
        _ => bail!("unknown stage"),
    }
}

async fn install(name: &str, site: &mut Site<'_>) -> Result<()> {
    match name {
        "argo" => gitops::install(site).await?,
        "trial" => install_a_trial(site).await?,
        "kms" => kms::install(site).await?,
        "company" => company::install(site).await?,
        "plain" => by_hand::install(site).await?,
        _ => drop(site.follow("Install", "--new").await?),
    }
    site.restrict_namespace("pi").await?;
    site.follow("Install", "cluster form").await?;
    site.await_rollout(ROLLED_OUT).await?;
    site.await_output("pi --config acme.yaml secret get regcred --reveal", "not-a-real-password").await?;

    match name {
        "plain" => by_hand::restore(site).await,
        "previous" => previous::upgrade(site).await,
        _ => Ok(()),
    }
}

/// The operator learns only after the installation that the nodes must share the one machine.
async fn install_a_trial(site: &mut Site<'_>) -> Result<()> {
    let running =
        "kubectl get pods -n pi -l app=pi-region --field-selector status.phase=Running -o name | wc -l";
    site.values["node"]["ownMachine"] = true.into();
    site.follow("Install", "--new").await?;
    site.await_output(running, "1").await?;

    site.values["node"]["ownMachine"] = false.into();
    site.deploy().await?;
    site.await_output(running, "3").await.map(drop)
}

async fn upgrade_and_roll_back(site: &mut Site<'_>) -> Result<()> {
    check_nothing_restarts(site).await?;

    let old = site.values["image"].clone();
    let revision = current_revision(site).await?;
    let new = site.use_new_image()?.into();
    check_order(&site.deploy().await?)?;
    check_upgraded(site, &new).await?;

    site.values["image"] = old.clone();
    roll_back(site, &revision).await?;
    check_order(&site.await_rollout(ROLLED_OUT).await?)?;
    check_images(site, &old).await?;

    // A second run must not return to the new image.
    roll_back(site, &revision).await?;
    site.await_rollout(ROLLED_OUT).await?;
    check_images(site, &old).await
}

/// Deploys unchanged files, after which the same nodes and gateways must run.
pub async fn check_nothing_restarts(site: &Site<'_>) -> Result<()> {
    let servers = format!("{NODES_AND_GATEWAYS} -o jsonpath='{{.items[*].metadata.uid}} {{..restartCount}}'");
    site.await_one_gateway().await?;
    let before = site.output(&servers).await?;
    site.deploy().await?;
    ensure!(site.output(&servers).await? == before, "unchanged files have restarted a server");
    Ok(())
}

/// Checks that all servers have `image`, and that the gateway has got it after the last node.
pub async fn check_upgraded(site: &Site<'_>, image: &Value) -> Result<()> {
    check_images(site, image).await?;

    let newest = "--sort-by=.metadata.creationTimestamp -o jsonpath='{.items[-1].spec.containers[0].image} \
                  {.items[-1].metadata.labels.app} {.items[-1].status.containerStatuses[0].ready}'";
    let newest = site.output(&format!("{NODES_AND_GATEWAYS} {newest}")).await?;
    let image = image.as_str().unwrap_or_default();
    ensure!(newest == format!("{image} pi-gateway true"), "the newest pod is no ready gateway: {newest}");
    Ok(())
}

async fn current_revision(site: &Site<'_>) -> Result<String> {
    let history: Vec<Value> = serde_json::from_str(&site.output("helm history pi -n pi -o json").await?)?;
    let deployed = history.iter().rfind(|release| release["status"] == "deployed").context("no release")?;
    Ok(deployed["revision"].to_string())
}

async fn roll_back(site: &Site<'_>, revision: &str) -> Result<()> {
    site.save()?;
    site.run(&guide::block("Roll back", "REVISION")?.replace("REVISION", revision)).await.map(drop)
}

/// Checks in the Job's log that it has drained each node once, and the leader last.
pub fn check_order(log: &str) -> Result<()> {
    let drains =
        Vec::from_iter(log.lines().filter(|line| line.contains("node/") && line.contains("drained")));
    ensure!(drains.len() == 3 && !drains[..2].concat().contains("as the leader"), "wrong order: {drains:?}");
    Ok(())
}

/// Checks that exactly three nodes have pods, all with `image`.
pub async fn check_images(site: &Site<'_>, image: &Value) -> Result<()> {
    let images = site.pods(IMAGE).await?;
    ensure!(images.len() == 3 && images.values().all(|it| it == image), "expected {image}: {images:?}");
    Ok(())
}

async fn roll_back_a_broken_release(site: &mut Site<'_>) -> Result<()> {
    let (before, revision) = (site.pods(UID).await?, current_revision(site).await?);
    site.values["node"]["env"] = json!([{"name": "PI_REGION_RAFT__HEARTBEAT_MS", "value": "never"}]);
    let crashes = site.await_output("kubectl get pods -n pi -l app=pi-region", "CrashLoopBackOff");
    site.interrupt(DEPLOY, crashes).await?;

    let failure = site.refused(&format!("{DEPLOY} --wait {}s", OBSERVE_FOR.as_secs()), "pi-node-").await?;
    let broken = restarted(site, &before).await?;
    ensure!(broken.iter().all(|pod| failure.contains(pod)), "the failure does not name {broken:?}");

    site.values["node"]["env"] = json!([]);
    roll_back(site, &revision).await?;
    site.await_rollout(ROLLED_OUT).await?;
    let restarted = restarted(site, &before).await?;
    ensure!(restarted.len() == 1, "a broken release must stop one node, but restarted {restarted:?}");
    Ok(())
}

async fn grow_and_shrink(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let first = site.change_nodes(&[], 2);
    site.deploy().await?;
    site.await_output("pi cluster status || true", "survives the failure of 2 nodes").await?;
    check_rollback_is_refused(site, "is a member, but the file does not list it").await?;

    site.change_nodes(&[first, first + 1], 0);
    site.deploy().await?;
    site.await_output("kubectl get pods -n pi -l app=pi-region -o name | wc -l", "3").await?;
    ensure!(site.pods(UID).await? == before, "a change of members restarted a node");
    check_rollback_is_refused(site, "its id was used before").await
}

/// Rolls back to the release before the last successful one.
pub async fn check_rollback_is_refused(site: &Site<'_>, cause: &str) -> Result<()> {
    let before = site.pods(UID).await?;
    let history: Vec<Value> = serde_json::from_str(&site.output("helm history pi -n pi -o json").await?)?;
    let earlier =
        history.iter().rfind(|release| release["status"] == "superseded").context("no earlier release")?;

    site.refused(&format!("helm rollback pi {} -n pi", earlier["revision"]), cause).await?;
    site.follow("Roll back", "pending-upgrade").await?;
    ensure!(site.pods(UID).await? == before, "a refused rollback changed the pods");
    site.verify().await
}

async fn replace_a_lost_volume(site: &mut Site<'_>) -> Result<()> {
    let (before, lost) = (site.pods(UID).await?, site.nodes[1]);
    let pod = format!("pi-node-{lost}-0");
    site.run(&format!("kubectl delete -n pi pvc/data-{pod} pod/{pod}")).await?;

    // The node is less than a day old, so it formats its new volume. Its peers refuse that.
    site.await_output("pi cluster status || true", "DATA_LOST").await?;
    site.use_new_image()?;
    site.interrupt(DEPLOY, site.await_rollout(&format!("node {lost} has the alarm"))).await?;
    tokio::time::sleep(OBSERVE_FOR).await;
    ensure!(restarted(site, &before).await? == [pod], "an upgrade stopped a second node");

    site.change_nodes(&[lost], 1);
    site.deploy().await?;
    let delete = guide::block("Change the region", "delete pvc")?;
    let deleted = site.run(&delete.replace("=2", &format!("={lost}"))).await?;
    ensure!(deleted.lines().count() == 2, "expected one volume and one Secret");
    Ok(())
}

async fn trust_issuers(site: &mut Site<'_>) -> Result<()> {
    site.follow("Issuers", "serviceaccount").await?;
    site.run("kubectl get --raw /openid/v1/jwks >jwks.json").await?;
    let own = guide::block("Issuers", "token_file")?;
    site.sections +=
        &own.replace("https://kubernetes.default.svc.cluster.local", site.cluster.control_plane.url());
    site.sections += "[[regions.us-central1.issuers]]\nname = 'copied'\nkind = 'kubernetes'\n\
                      url = 'https://copied.invalid'\nkeys_file = 'jwks.json'\n";
    site.deploy().await?;

    let status = site.run("pi get issuers; pi cluster status || true").await?;
    ensure!(status.contains("copied") && !status.contains("ISSUER"), "a node lacks an issuer's keys");
    let login = r#"pi apply -f - <<<'{"apiVersion": "secrets.pi/v1", "kind": "Credential",
            "metadata": {"name": "pod", "tenant": "acme"},
            "spec": {"roles": ["admin"], "issuer": "us-cluster",
                     "claims": {"sub": "system:serviceaccount:pi:default"}}}'
        pi credential export acme:pod >pod.yaml
        PI_TOKEN=$(kubectl create token default -n pi --audience pi/acme:pod) pi --config pod.yaml secret list"#;
    ensure!(site.run(login).await?.contains("regcred"), "a pod's token does not log in");
    Ok(())
}

/// Earlier stages have removed nodes, and deleted some of their volumes, so the code may be 6.
async fn read_the_audit_trails(site: &Site<'_>) -> Result<()> {
    let allow_warnings = |block: String| format!("{{ {} || [ $? = 6 ]; }} 2>&1", block.trim_end());
    site.output("pi --config acme.yaml secret get regcred --reveal").await?;

    let report = site.run(&allow_warnings(guide::block("Verify it", "cluster audit")?)).await?;
    for id in &site.nodes {
        ensure!(report.contains(&format!("node {id} of us-central1: whole")), "node {id} is not verified");
    }
    let records = site.output(&allow_warnings(guide::block("Search as an operator", "--secret")?)).await?;
    ensure!(records.contains("access_secret"), "the search finds no read");

    let readers = site.output("kubectl get jobs,pods -n pi -l app=pi-audit -o name").await?;
    ensure!(readers.trim().is_empty(), "the command has left {readers}");
    Ok(())
}

async fn uninstall_and_reinstall(site: &Site<'_>) -> Result<()> {
    uninstall(site).await?;
    site.follow(UNINSTALL, "deploy").await.map(drop)
}

/// Follows the guide, and checks that no node is left.
pub async fn uninstall(site: &Site<'_>) -> Result<()> {
    site.follow(UNINSTALL, "uninstall").await?;
    let pods = site.pods(UID).await?;
    ensure!(pods.is_empty(), "nodes run after the release is uninstalled: {pods:?}");
    Ok(())
}

/// The pods that are not those of `before`.
pub async fn restarted(site: &Site<'_>, before: &BTreeMap<String, Value>) -> Result<Vec<String>> {
    let now = site.pods(UID).await?;
    Ok(before.keys().filter(|name| now.get(*name) != before.get(*name)).cloned().collect())
}
