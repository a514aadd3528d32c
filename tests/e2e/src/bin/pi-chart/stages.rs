//! The stages of a run. Each begins and ends with a healthy region of three nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::restores::RESTORE;
use crate::site::Site;
use crate::{backups, failures, gitops, guide, previous, regions, restores};

/// In the order of a full run with Helm. After the last one, Helm no longer knows the region.
pub const STAGES: [&str; 24] = [
    "install",
    "trial",
    "previous",
    "upgrade",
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
    "renew",
    "seal",
    "reinstall",
    "restore",
    "recover",
    "rewind",
    "cancel",
    "template",
];

/// In the order of a full run under Argo CD.
pub const ARGO_STAGES: [&str; 11] = [
    "argo",
    "restart",
    "replace",
    "policy",
    "waiting",
    "recover",
    "rewind",
    "cancel",
    "revert",
    "namespace",
    "retained",
];

/// The stages that install the region. A run has only the first one that is chosen.
pub const INSTALLATIONS: [&str; 4] = ["install", "trial", "previous", "argo"];

/// The stages in which the region stops serving, so that the load runs only before them.
const WITH_DOWNTIME: [&str; 9] =
    ["bucket", "retained", "reinstall", "restore", "recover", "rewind", "cancel", "namespace", "template"];

/// The heading of the ordinary upgrade.
pub const CHANGE: &str = "Change the region";
const RENDERED: &str = "Without a Helm release";
const PUBLIC: &str = "Use a public certificate";
const ROTATE: &str = "Rotate the key";
/// The last line of a successful Job `pi-rollout`.
pub const ROLLED_OUT: &str = "is rolled out";
/// Where a pod has its unique id.
pub const UID: &str = "/metadata/uid";
const IMAGE: &str = "/spec/containers/0/image";
/// Long enough for a Job that would wrongly restart another pod to do so.
pub const OBSERVE_FOR: Duration = Duration::from_secs(20);

/// Runs a stage, and checks that no write of any stage so far is lost.
pub async fn run(name: &str, site: &mut Site<'_>) -> Result<()> {
    if INSTALLATIONS.contains(&name) {
        install(name, site).await?;
        return if name == "previous" { previous::upgrade(site).await } else { Ok(()) };
    }
    if name == "public" {
        trust_a_public_ca(site).await?;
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
        "outage" => backups::outlast_an_outage(site).await,
        "public" => upgrade_with_a_public_certificate(site).await,
        "broken" => roll_back_a_broken_release(site).await,
        "scale" => grow_and_shrink(site).await,
        "regions" => regions::add_and_remove_a_region(site).await,
        "abandoned" => failures::abandon_a_new_node(site).await,
        "atomic" => failures::roll_back_automatically(site).await,
        "refused" => failures::refuse_upgrades(site).await,
        "volume" => replace_a_lost_volume(site).await,
        "issuers" => trust_issuers(site).await,
        "renew" => renew_certificates(site).await,
        "seal" => rotate_the_seal_key(site).await,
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
        "namespace" => gitops::lose_the_namespace_and_restore(site).await,
        "template" => apply_the_rendered_chart(site).await,
        _ => bail!("unknown stage"),
    }
}

async fn install(name: &str, site: &mut Site<'_>) -> Result<()> {
    let is_trial = name == "trial";
    site.values["node"]["ownMachine"] = is_trial.into();
    if name == "argo" {
        gitops::install(site).await?;
    } else {
        site.create_namespace("pi").await?;
        site.follow("Install", 1).await?;
    }

    if is_trial {
        let running =
            "kubectl get pods -n pi -l app=pi-region --field-selector status.phase=Running -o name | wc -l";
        site.await_output(running, "1").await?;
        site.values["node"]["ownMachine"] = false.into();
        site.follow("Try it on one machine", 0).await?;
        site.await_output(running, "3").await?;
    }
    site.follow("Install", 2).await?;
    site.await_rollout(ROLLED_OUT).await?;
    site.await_output("pi --config acme.yaml secret list", "regcred").await.map(drop)
}

async fn upgrade_and_roll_back(site: &mut Site<'_>) -> Result<()> {
    let old = site.values["image"].clone();
    let revision = current_revision(site).await?;
    let new = site.use_new_image()?.into();
    site.values["gateway"]["image"] = old.clone();
    site.follow(CHANGE, 0).await?;
    check_rolled(site, &new).await?;
    let gateway = site.output("kubectl get deployment pi-gateway -n pi -o jsonpath='{..image}'").await?;
    ensure!(gateway == old, "the gateway was upgraded before the nodes: {gateway}");

    site.values["image"] = old.clone();
    site.values["gateway"]["image"] = "".into();
    roll_back(site, &revision).await?;
    check_rolled(site, &old).await?;

    // A second run must not return to the new image.
    roll_back(site, &revision).await?;
    site.await_rollout(ROLLED_OUT).await?;
    let images = site.pods(IMAGE).await?;
    ensure!(images.values().all(|it| *it == old), "expected {old}: {images:?}");
    Ok(())
}

/// Gets a certificate from another CA, which `pi` and all later loads trust.
async fn trust_a_public_ca(site: &mut Site<'_>) -> Result<()> {
    let issue = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90'
        $new -keyout public-ca.key -out public-ca.crt -subj /CN=public
        $new -keyout keys/user.key -out user.crt -subj /CN=pi -CA public-ca.crt -CAkey public-ca.key \
            -addext subjectAltName=DNS:pi.example.com -addext basicConstraints=CA:FALSE";
    site.run(issue).await?;
    site.trusted = "trusted.crt";
    site.follow(PUBLIC, 0).await.map(drop)
}

async fn upgrade_with_a_public_certificate(site: &mut Site<'_>) -> Result<()> {
    let sections = site.sections.clone();
    site.sections += &guide::block(PUBLIC, "toml", 0)?;
    change_gateways(site).await?;

    let image = site.use_new_image()?.into();
    change_gateways(site).await?;
    check_rolled(site, &image).await?;
    site.follow(PUBLIC, 2).await?;

    // The writers of earlier stages trust only the cluster's CA.
    site.sections = sections;
    change_gateways(site).await
}

/// Changes the region, and waits until the earlier gateway has stopped.
async fn change_gateways(site: &Site<'_>) -> Result<()> {
    site.follow(CHANGE, 0).await?;
    site.await_one_gateway().await
}

async fn current_revision(site: &Site<'_>) -> Result<String> {
    let history: Vec<Value> = serde_json::from_str(&site.output("helm history pi -n pi -o json").await?)?;
    let deployed = history.iter().rfind(|release| release["status"] == "deployed").context("no release")?;
    Ok(deployed["revision"].to_string())
}

async fn roll_back(site: &Site<'_>, revision: &str) -> Result<()> {
    site.save()?;
    site.run(&guide::commands("Roll back", 0)?.replace("REVISION", revision)).await.map(drop)
}

/// Checks that the Job has drained and restarted each node once, and the leader last.
pub async fn check_rolled(site: &Site<'_>, image: &Value) -> Result<()> {
    let log = site.await_rollout(ROLLED_OUT).await?;
    let drains: Vec<_> =
        log.lines().filter(|line| line.starts_with("node/") && line.contains("drained")).collect();
    ensure!(drains.len() == 3 && !drains[..2].concat().contains("as the leader"), "wrong order: {drains:?}");

    let images = site.pods(IMAGE).await?;
    ensure!(images.len() == 3 && images.values().all(|it| it == image), "expected {image}: {images:?}");
    Ok(())
}

async fn roll_back_a_broken_release(site: &mut Site<'_>) -> Result<()> {
    let (before, revision) = (site.pods(UID).await?, current_revision(site).await?);
    site.values["node"]["env"] = json!([{"name": "PI_REGION_RAFT__HEARTBEAT_MS", "value": "never"}]);
    follow_without_waiting(site, CHANGE, 0).await?;
    site.await_output("kubectl get pods -n pi -l app=pi-region", "CrashLoopBackOff").await?;
    tokio::time::sleep(OBSERVE_FOR).await;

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
    site.follow(CHANGE, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;
    site.await_output("pi cluster status || true", "survives the failure of 2 nodes").await?;
    check_rollback_is_refused(site, "is a member, but the file does not list it").await?;

    site.change_nodes(&[first, first + 1], 0);
    site.follow(CHANGE, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;
    site.await_output("kubectl get pods -n pi -l app=pi-region -o name | wc -l", "3").await?;
    ensure!(site.pods(UID).await? == before, "a change of members restarted a node");
    check_rollback_is_refused(site, "its id was used before").await
}

/// Rolls back to the release before the last successful one.
async fn check_rollback_is_refused(site: &Site<'_>, cause: &str) -> Result<()> {
    let before = site.pods(UID).await?;
    let history: Vec<Value> = serde_json::from_str(&site.output("helm history pi -n pi -o json").await?)?;
    let earlier =
        history.iter().rfind(|release| release["status"] == "superseded").context("no earlier release")?;

    let output = site.run(&format!("! helm rollback pi {} -n pi", earlier["revision"])).await?;
    ensure!(output.contains(cause), "the refusal lacks {cause:?}");
    site.follow("Roll back", 1).await?;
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
    follow_without_waiting(site, CHANGE, 0).await?;
    site.await_rollout(&format!("node {lost} has the alarm")).await?;
    tokio::time::sleep(OBSERVE_FOR).await;
    ensure!(restarted(site, &before).await? == [pod], "an upgrade stopped a second node");

    site.change_nodes(&[lost], 1);
    site.follow(CHANGE, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;
    let deleted = site.run(&guide::commands(CHANGE, 2)?.replace("=2", &format!("={lost}"))).await?;
    ensure!(deleted.lines().count() == 2, "expected one volume and one Secret");
    Ok(())
}

async fn trust_issuers(site: &mut Site<'_>) -> Result<()> {
    site.follow("Issuers", 0).await?;
    site.run("kubectl get --raw /openid/v1/jwks >jwks.json").await?;
    let own = guide::block("Issuers", "toml", 0)?;
    site.sections +=
        &own.replace("https://kubernetes.default.svc.cluster.local", site.cluster.control_plane.url());
    site.sections += "[[regions.us-central1.issuers]]\nname = 'copied'\nkind = 'kubernetes'\n\
                      url = 'https://copied.invalid'\nkeys_file = 'jwks.json'\n";
    site.follow(CHANGE, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;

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

async fn renew_certificates(site: &Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    site.run("pi-region generate cluster.toml --renew").await?;
    site.follow(CHANGE, 0).await?;

    let servers = site.output("kubectl get pods -n pi -l 'app in (pi-region, pi-gateway)' -o name").await?;
    ensure!(servers.lines().count() == 4, "expected three nodes and a gateway: {servers}");
    for pod in servers.lines() {
        site.await_output(&format!("kubectl logs -n pi {pod}"), "reloaded the TLS certificates").await?;
    }
    ensure!(site.pods(UID).await? == before, "a renewal restarted a node");
    Ok(())
}

async fn rotate_the_seal_key(site: &Site<'_>) -> Result<()> {
    // The guide's blocks are for machines. It tells Helm's users to make these two changes.
    let steps = guide::commands(ROTATE, 0)? + &guide::commands(ROTATE, 1)?;
    let steps = steps.replace("pi cluster deploy -f cluster.toml", "roll_out");
    site.save()?;
    site.run(&steps.replace("cluster.toml", "cluster.toml -r $REGION")).await?;

    check_rollback_is_refused(site, "would bring back the retired seal key").await?;

    let secrets = site.run("kubectl get secrets -n pi -o name").await?;
    ensure!(secrets.matches("pi-seal-").count() == 4, "an earlier seal key is gone");
    Ok(())
}

async fn uninstall_and_reinstall(site: &Site<'_>) -> Result<()> {
    uninstall(site).await?;
    site.follow("Uninstall", 2).await?;
    site.await_rollout(ROLLED_OUT).await.map(drop)
}

async fn apply_the_rendered_chart(site: &mut Site<'_>) -> Result<()> {
    uninstall(site).await?;
    site.follow(RENDERED, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;

    let load = site.start_load().await?;
    let image = site.use_new_image()?;
    site.change_nodes(&[site.nodes[0]], 1);
    site.save()?;
    site.run("pi-region generate cluster.toml; kubectl apply --server-side -f us-central1/secrets.yaml")
        .await?;
    site.follow(RENDERED, 0).await?;
    site.await_rollout(ROLLED_OUT).await?;

    let images = site.pods(IMAGE).await?;
    ensure!(images.len() == 3 && images.values().all(|it| *it == *image), "expected {image}: {images:?}");

    site.values["backup"] = json!({"enabled": false});
    site.follow(RENDERED, 0).await?;
    let left = site.output("kubectl get cronjobs,serviceaccounts -n pi -o name").await?;
    ensure!(!left.contains("pi-backup"), "backups are off, but kubectl has not pruned all of {left}");
    site.await_rollout(ROLLED_OUT).await?;
    site.stop_load(load).await?;
    restore_with_the_rendered_chart(site).await
}

/// Without a hook, only kubectl's pruning stops the old nodes.
async fn restore_with_the_rendered_chart(site: &mut Site<'_>) -> Result<()> {
    site.follow("Take a backup", 0).await?;
    let old = site.nodes.clone();
    let held = site.change_nodes(&old, 3);
    site.values["hold"] = json!([held]);
    site.follow(RESTORE, 1).await?;
    site.follow(RENDERED, 0).await?;
    restores::await_held_pod(site, held, &old).await?;
    restores::restore_onto(site, held).await?;

    site.values["hold"] = json!([]);
    site.follow(RENDERED, 0).await?;
    site.await_rollout(ROLLED_OUT).await.map(drop)
}

/// Follows the guide, and checks that no node is left.
pub async fn uninstall(site: &Site<'_>) -> Result<()> {
    site.follow("Uninstall", 0).await?;
    let pods = site.pods(UID).await?;
    ensure!(pods.is_empty(), "nodes run after the release is uninstalled: {pods:?}");
    Ok(())
}

/// Runs a block of the guides with a `roll_out` that does not wait for pods and Jobs.
pub async fn follow_without_waiting(site: &Site<'_>, heading: &str, index: usize) -> Result<()> {
    site.save()?;
    let definitions = guide::definitions()?.replace(" --wait --wait-for-jobs", "");
    site.run(&(definitions + &guide::commands(heading, index)?)).await.map(drop)
}

/// The pods that are not those of `before`.
pub async fn restarted(site: &Site<'_>, before: &BTreeMap<String, Value>) -> Result<Vec<String>> {
    let now = site.pods(UID).await?;
    Ok(before.keys().filter(|name| now.get(*name) != before.get(*name)).cloned().collect())
}
