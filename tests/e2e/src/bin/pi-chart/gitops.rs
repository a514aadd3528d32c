//! The stages in which Argo CD runs the chart, with the guide's Application, and the commits for
//! which `pi` waits there.

use anyhow::{Context as _, Result, bail, ensure};

use crate::argo::Argo;
use crate::background::Background;
use crate::site::{DEPLOY, Site};
use crate::stages::{self, UID, UNINSTALL};
use crate::{backups, guide};

const SYNC_FAILS: &str = "If a sync fails or waits";
const EXAMPLE_REPOSITORY: &str = "https://git.example.com/ops/pi.git";
const POLICY: &str = "validatingadmissionpolicy,validatingadmissionpolicybinding pi-ca.pi.pi";

const UNDO_THE_REVERT: &str = "git revert --no-edit HEAD && git push --quiet";
/// As `argocd app delete pi` does.
const DELETE_APPLICATION: &str = r#"kubectl -n argocd patch application pi --type merge \
    -p '{"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}}'
kubectl -n argocd delete application pi --timeout 10m"#;

/// The operator's directory is also the home directory, and has files that only the test needs.
const CREATE_CLONE: &str = "git init --quiet --initial-branch=main
git config user.name operator; git config user.email operator@example.com; git config push.default current
printf '%s\\n' '/.*' '!.gitignore' /image.tar /backup-read.env /env >.git/info/exclude";

/// `await_sync PATTERN` waits until the application has such a state at the latest commit.
pub const FUNCTIONS: &str = r#"
sync_state() {
    kubectl -n argocd get application pi -o \
        jsonpath='{.status.sync.revision} {.status.operationState.phase} {.status.sync.status} {.status.health.status}'
}
await_sync() {
    local end=$((SECONDS + 600))
    until [[ $(sync_state) == "$(git rev-parse HEAD) "$1* ]]; do
        ((SECONDS < end)) || { kubectl -n argocd get application pi -o yaml; return 1; }
        sleep 2
    done
}
push() { git add . && git commit --quiet --message "$1" && git push --quiet; }
"#;
/// Waits until the latest commit is rolled out.
pub const AWAIT_HEALTHY: &str = "await_sync 'Succeeded Synced Healthy'";

/// Installs the region from Git, up to the step that forms it.
pub async fn install(site: &mut Site<'_>) -> Result<()> {
    start_argo(site).await?;
    site.follow("Prepare the repository", "--new").await?;
    create_application(site).await?;
    site.run("await_sync 'Succeeded Synced Progressing'").await.map(drop)
}

/// Argo CD takes over a region that Helm has installed, and restarts no node. A commit then
/// replaces a node.
pub async fn adopt_a_helm_release(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    start_argo(site).await?;
    site.follow("Switch from Helm to Argo CD", "git push").await?;
    create_application(site).await?;
    // Argo CD renders the Job of revision 1. If Helm is still at that one, no sync runs by itself.
    site.run("await_sync '?(Succeeded) Synced Healthy'").await?;
    start_a_sync(site).await?;
    site.follow("Switch from Helm to Argo CD", "delete secrets").await?;
    ensure!(site.pods(UID).await? == before, "the switch has restarted a node");

    let from_old_clone = format!("sed -i /kubernetes.gitops/d cluster.toml && {DEPLOY}");
    site.refused(&from_old_clone, "Argo CD has applied the chart").await?;

    replace_a_node(site).await
}

/// Starts Argo CD, and makes the operator's directory a clone of its repository.
async fn start_argo(site: &mut Site<'_>) -> Result<()> {
    let argo = Argo::start(&site.cluster.control_plane).await?;
    let repository = argo.repository();
    site.argo = Some(argo);
    site.run(&format!("{CREATE_CLONE}\ngit remote add origin {repository}")).await.map(drop)
}

async fn create_application(site: &Site<'_>) -> Result<()> {
    let repository = site.argo.as_ref().context("Argo CD does not run")?.repository();
    let application = guide::block("Argo CD", "kind: Application")?.replace(EXAMPLE_REPOSITORY, &repository);
    site.run(&format!("kubectl apply -f - <<END\n{application}END")).await.map(drop)
}

/// Edits `hold` and commits whenever a running `pi` asks for that, until it ends.
pub async fn commit_when_asked(site: &mut Site<'_>, command: &mut Background) -> Result<()> {
    while let Some(line) = command.next_line().await? {
        let Some(line) = line.strip_prefix("waiting for a commit: ") else { continue };
        if let Some(ids) = line.strip_prefix("write the line `hold: ").and_then(|rest| rest.split('`').next())
        {
            site.values["hold"] = serde_json::from_str(ids)?;
            let commit = commit_the_hold(site).await?;
            site.argo.as_mut().context("Argo CD does not run")?.held_commits.push(commit);
        } else {
            ensure!(line.starts_with("remove the line `hold`"), "unknown request");
            site.remove_hold()?;
            commit_the_hold(site).await?;
        }
    }
    Ok(())
}

/// Returns the commit's id.
async fn commit_the_hold(site: &Site<'_>) -> Result<String> {
    site.follow("Restore or recover by two commits", "git push").await?;
    Ok(site.output("git rev-parse HEAD").await?.trim().to_owned())
}

/// A commit restarts the nodes, the leader last. A second one upgrades the gateway.
pub async fn restart_the_nodes(site: &mut Site<'_>) -> Result<()> {
    stages::check_nothing_restarts(site).await?;

    site.values["gateway"]["image"] = site.values["image"].clone();
    let image = site.use_new_image()?.into();
    site.deploy().await?;
    stages::check_order(&site.await_rollout(stages::ROLLED_OUT).await?)?;

    site.values["gateway"]["image"] = "".into();
    site.deploy().await?;
    stages::check_upgraded(site, &image).await
}

/// A commit replaces a running node, whose volume stays.
pub async fn replace_a_node(site: &mut Site<'_>) -> Result<()> {
    let (before, old) = (site.pods(UID).await?, site.nodes[1]);
    site.change_nodes(&[old], 1);
    site.deploy().await?;

    let pod = format!("pi-node-{old}-0");
    site.run(&format!("kubectl wait -n pi pod/{pod} --for=delete --timeout 5m")).await?;
    site.run(&format!("kubectl get pvc -n pi data-{pod}")).await?;
    ensure!(stages::restarted(site, &before).await? == [pod], "another node has restarted");
    Ok(())
}

/// The policy of `protectCa` outlives the value, and the application is synced nevertheless.
pub async fn keep_the_policy(site: &mut Site<'_>) -> Result<()> {
    for is_on in [true, false] {
        site.values["protectCa"] = is_on.into();
        site.deploy().await?;
        site.run(&format!("kubectl get {POLICY}")).await?;
    }
    site.follow(UNINSTALL, "validatingadmissionpolicy").await.map(drop)
}

/// The hook of a mistyped image cannot start. The operator ends that sync, corrects the image, and
/// starts a sync by hand.
pub async fn end_a_waiting_sync(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let image = std::mem::replace(&mut site.values["image"], "localhost/pi-secrets:typo".into());
    site.save()?;
    site.run("push 'Mistype the image'").await?;
    site.await_output("kubectl get pods -n pi -l app=pi-check", "ErrImageNeverPull").await?;

    site.follow(SYNC_FAILS, "Terminating").await?;
    site.run("await_sync Failed").await?;

    // The objects already match this commit, so Argo CD starts no sync by itself.
    site.values["image"] = image;
    site.save()?;
    site.run("push 'Correct the image'; await_sync 'Failed Synced'").await?;
    start_a_sync(site).await?;
    ensure!(site.pods(UID).await? == before, "a node has restarted");
    Ok(())
}

/// Starts a sync by hand, and waits until the region is healthy.
pub async fn start_a_sync(site: &Site<'_>) -> Result<()> {
    site.follow(SYNC_FAILS, "prune").await?;
    site.run(AWAIT_HEALTHY).await.map(drop)
}

/// Git returns to the held commit of the recovery, none of whose nodes is still a member, and then
/// to that of the abandoned restore.
pub async fn revert_to_held_commits(site: &Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let [recovery, _, abandoned, _] = &site.argo.as_ref().context("Argo CD does not run")?.held_commits[..]
    else {
        bail!("run the stages `recover`, `rewind` and `cancel` first");
    };

    for (commit, cause) in [(recovery, "in neither `nodes` nor `removed`"), (abandoned, "are no members")] {
        revert_to(site, commit).await?;
        check_refusal(site, cause).await?;
        ensure!(site.pods(UID).await? == before, "the refused commit has changed the pods");

        // The objects still match the latest files, so Argo CD starts no sync by itself.
        site.run(&format!("{UNDO_THE_REVERT} && await_sync 'Failed Synced Healthy'")).await?;
        start_a_sync(site).await?;
    }
    Ok(())
}

/// Git returns to its first commit, whose nodes still have their volumes with old data. The
/// operator deletes the refused Application with all its objects, and creates it again.
pub async fn create_the_application_at_an_earlier_commit(site: &Site<'_>) -> Result<()> {
    ensure!(site.nodes.iter().all(|id| *id > 3), "run the stage `rewind` first");
    revert_to(site, "$(git rev-list --max-parents=0 HEAD)").await?;

    site.run(DELETE_APPLICATION).await?;
    create_application(site).await?;
    site.run("await_sync Failed").await?;
    check_refusal(site, "in neither `nodes` nor `removed`").await?;
    let pods = site.pods(UID).await?;
    ensure!(pods.is_empty(), "the earlier commit has started {pods:?}");
    site.run(&format!("{UNDO_THE_REVERT} && {AWAIT_HEALTHY}")).await.map(drop)
}

/// Pushes the region's files as they were in `commit`, and waits until that sync has failed.
async fn revert_to(site: &Site<'_>, commit: &str) -> Result<()> {
    site.run(&format!(
        "git checkout {commit} -- cluster.toml values.yaml us-central1
         git commit --quiet --message Revert; git push --quiet; await_sync Failed"
    ))
    .await
    .map(drop)
}

/// Checks the hook's log, and gives Argo CD the time to apply the commit nevertheless.
async fn check_refusal(site: &Site<'_>, cause: &str) -> Result<()> {
    let log = site.run(&guide::block(SYNC_FAILS, "app=pi-check")?).await?;
    ensure!(log.contains(cause), "the refusal lacks {cause:?}");
    tokio::time::sleep(stages::OBSERVE_FOR).await;
    Ok(())
}

/// Deletes the namespace, and restores the backup that the CronJob has taken.
pub async fn lose_the_namespace_and_restore(site: &mut Site<'_>) -> Result<()> {
    backups::turn_on(site).await?;
    let backup = backups::run_now(site).await?;
    backups::delete_namespace(site).await?;

    backups::fetch(site, &backup).await?;
    backups::restore_without_a_namespace(site).await?;

    let committed = site.output("git log --name-only --format=").await?;
    for private in ["keys/", "secrets.yaml", "acme.yaml", ".pibackup"] {
        ensure!(!committed.contains(private), "Git has {private}:\n{committed}");
    }
    Ok(())
}
