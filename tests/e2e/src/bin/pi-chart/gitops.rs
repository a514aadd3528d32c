//! The stages in which Argo CD runs the chart, with the guide's Application. The operator's shell
//! then commits where it would call Helm, so `restores.rs` serves both ways.

use anyhow::{Result, bail, ensure};

use crate::argo::Argo;
use crate::site::Site;
use crate::stages::{self, CHANGE, UID};
use crate::{backups, guide, restores};

const GITOPS: &str = "GitOps";
const EXAMPLE_REPOSITORY: &str = "https://git.example.com/ops/pi.git";
const POLICY: &str = "validatingadmissionpolicy,validatingadmissionpolicybinding pi-ca.pi.pi";

/// The operator's directory is also the home directory, and has files that only the test needs.
const CREATE_CLONE: &str = "git init --quiet --initial-branch=main
git config user.name operator; git config user.email operator@example.com; git config push.default current
printf '%s\\n' '/.*' '!.gitignore' /image.tar /backup-read.env /env >.git/info/exclude";

/// `await_sync STATE` waits until the application has that state at the latest commit.
const FUNCTIONS: &str = r#"
sync_state() {
    kubectl -n argocd get application pi -o \
        jsonpath='{.status.sync.revision} {.status.operationState.phase} {.status.sync.status} {.status.health.status}'
}
await_sync() {
    local end=$((SECONDS + 600))
    until [[ $(sync_state) == "$(git rev-parse HEAD) $1"* ]]; do
        ((SECONDS < end)) || { kubectl -n argocd get application pi -o jsonpath='{.status}'; return 1; }
        sleep 2
    done
}
push() { git add . && git commit --quiet --message "$1" && git push --quiet; }
pi_helm() { push 'Hold a node'; }
"#;
const AWAIT_HEALTHY: &str = "await_sync 'Succeeded Synced Healthy'";

/// The shell functions with which the guides' blocks commit instead of calling Helm.
pub fn definitions() -> Result<String> {
    let commit = guide::commands(GITOPS, 1)?;
    Ok(format!("{FUNCTIONS}roll_out() {{\n{} && {AWAIT_HEALTHY}\n}}\n", commit.trim_end()))
}

/// Installs the region from Git, up to the step that forms it.
pub async fn install(site: &mut Site<'_>) -> Result<()> {
    let argo = Argo::start(&site.cluster.control_plane).await?;
    let repository = argo.repository();
    site.argo = Some(argo);

    site.run(&format!("{CREATE_CLONE}\ngit remote add origin {repository}")).await?;
    site.follow(GITOPS, 0).await?;
    site.restrict_namespace().await?;

    let application = guide::block(GITOPS, "yaml", 0)?.replace(EXAMPLE_REPOSITORY, &repository);
    site.run(&format!("kubectl apply -f - <<END\n{application}END")).await?;
    site.run("await_sync 'Succeeded Synced Progressing'").await.map(drop)
}

/// A commit restarts the nodes, the leader last.
pub async fn restart_the_nodes(site: &mut Site<'_>) -> Result<()> {
    let image = site.use_new_image()?.into();
    site.follow(CHANGE, 0).await?;
    stages::check_rolled(site, &image).await
}

/// A commit replaces a running node, whose volume stays.
pub async fn replace_a_node(site: &mut Site<'_>) -> Result<()> {
    let (before, old) = (site.pods(UID).await?, site.nodes[1]);
    site.change_nodes(&[old], 1);
    site.follow(CHANGE, 0).await?;

    let pod = format!("pi-node-{old}-0");
    site.run(&format!("pi_kubectl wait pod/{pod} --for=delete --timeout 5m; pi_kubectl get pvc data-{pod}"))
        .await?;
    ensure!(stages::restarted(site, &before).await? == [pod], "another node has restarted");
    Ok(())
}

/// The policy of `protectCa` outlives the value, and the application is synced nevertheless.
pub async fn keep_the_policy(site: &mut Site<'_>) -> Result<()> {
    for is_on in [true, false] {
        site.values["protectCa"] = is_on.into();
        site.follow(CHANGE, 0).await?;
        site.run(&format!("kubectl get {POLICY}")).await?;
    }
    site.follow("Uninstall", 1).await.map(drop)
}

/// The hook of a mistyped image cannot start. The operator ends that sync, corrects the image, and
/// starts a sync by hand.
pub async fn end_a_waiting_sync(site: &mut Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let image = std::mem::replace(&mut site.values["image"], "localhost/pi-secrets:typo".into());
    site.save()?;
    site.run("push 'Mistype the image'").await?;
    site.await_output("pi_kubectl get pods -l app=pi-check", "ErrImageNeverPull").await?;

    site.follow(GITOPS, 4).await?;
    site.run("await_sync Failed").await?;

    // The objects already match this commit, so Argo CD starts no sync by itself.
    site.values["image"] = image;
    site.save()?;
    site.run("push 'Correct the image'; await_sync 'Failed Synced'").await?;
    start_a_sync(site).await?;
    ensure!(site.pods(UID).await? == before, "a node has restarted");
    Ok(())
}

async fn start_a_sync(site: &Site<'_>) -> Result<()> {
    site.follow(GITOPS, 3).await?;
    site.run(AWAIT_HEALTHY).await.map(drop)
}

/// Git returns to the held commit of the recovery, none of whose nodes is still a member, and then
/// to that of the abandoned restore.
pub async fn revert_to_held_commits(site: &Site<'_>) -> Result<()> {
    let before = site.pods(UID).await?;
    let held = site.output("git log --reverse --grep='^Hold a node' --format=%H").await?;
    let [recovery, _, abandoned, _] = Vec::from_iter(held.lines())[..] else {
        bail!("run the stages `recover`, `rewind` and `cancel` first");
    };

    for (commit, cause) in [(recovery, "in neither `nodes` nor `removed`"), (abandoned, "are no members")] {
        site.run(&format!("git checkout {commit} -- . && push Revert && await_sync Failed")).await?;
        ensure!(site.follow(GITOPS, 2).await?.contains(cause), "the refusal lacks {cause:?}");
        tokio::time::sleep(stages::OBSERVE_FOR).await;
        ensure!(site.pods(UID).await? == before, "the refused commit has changed the pods");

        // This commits the latest files again.
        site.follow(CHANGE, 0).await?;
    }
    Ok(())
}

/// Deletes the namespace, and restores the backup that the CronJob has taken.
pub async fn lose_the_namespace_and_restore(site: &mut Site<'_>) -> Result<()> {
    backups::turn_on(site).await?;
    let backup = backups::run_now(site).await?;
    backups::delete_namespace(site).await?;

    backups::fetch(site, &backup).await?;
    backups::create_namespace_again(site).await?;
    let held = restores::hold_a_new_node(site).await?;
    restores::restore_onto(site, held).await?;
    restores::remove_hold(site).await?;

    let committed = site.output("git log --name-only --format=").await?;
    for private in ["keys/", "secrets.yaml", "acme.yaml", ".pibackup"] {
        ensure!(!committed.contains(private), "Git has {private}:\n{committed}");
    }
    Ok(())
}

/// The last step after the volumes have outlived the namespace.
pub async fn install_again(site: &Site<'_>) -> Result<()> {
    site.run("pi-region generate cluster.toml; pi_kubectl apply --server-side -f $REGION/secrets.yaml")
        .await?;
    start_a_sync(site).await
}
