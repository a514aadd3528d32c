//! The stages that restore or recover the region, with `pi cluster restore` and
//! `pi cluster deploy --hold`. Most of them run both with Helm and under Argo CD.

use std::process::ExitStatus;

use anyhow::{Result, ensure};

use crate::keys::ROTATE;
use crate::site::{DEPLOY, Site};
use crate::{backups, gitops, guide, kills, stages};

const RECOVER: &str = "A majority is lost for good";
/// Writes the file that the guide restores.
pub const TAKE_BACKUP: &str = "pi cluster backup -r us-central1 --output ~/us-central1.pibackup";

/// All volumes are lost, and the nodes run again with empty ones.
pub async fn lose_everything_and_restore(site: &mut Site<'_>) -> Result<()> {
    site.run(TAKE_BACKUP).await?;
    stages::uninstall(site).await?;
    site.run("kubectl delete pvc -n pi --all").await?;

    // The nodes are new enough to be formatted again, but nothing forms the region.
    site.interrupt(DEPLOY, site.await_rollout("has no data")).await?;
    site.refused("pi cluster form -f cluster.toml", "backups.md").await?;

    write_new_ids(site).await?;
    restore(site).await
}

/// The region serves, but has a secret that the backup lacks. A key was revoked after the backup.
pub async fn replace_wrong_data(site: &mut Site<'_>) -> Result<()> {
    site.run("pi credential create leaked --tenant acme --role read -r us-central1 --output ~/leaked.yaml")
        .await?;
    let kept = back_up_and_spoil(site).await?;
    site.run("pi credential delete acme:leaked -r us-central1").await?;
    write_new_ids(site).await?;

    let backups = "find . -name '*.pibackup' | wc -l";
    let before: usize = site.output(backups).await?.trim().parse()?;
    restore(site).await?;
    let after: usize = site.output(backups).await?.trim().parse()?;
    ensure!(after == before + 1, "the restore has saved no backup of the replaced data");
    check_restored(site, &kept).await?;
    site.refused("pi --config ~/leaked.yaml secret list -r us-central1", "is disabled").await?;
    site.run("pi credential delete acme:leaked -r us-central1 && rm ~/leaked.yaml").await?;

    // A repeated command must keep what was written after the restore.
    backups::create_secret(site, "later").await?;
    restore(site).await?;
    site.run("pi --config acme.yaml secret delete later").await.map(drop)
}

/// Each run of one restore is killed a step later than the last.
pub async fn kill_after_each_step(site: &mut Site<'_>) -> Result<()> {
    let kept = back_up_and_spoil(site).await?;
    write_new_ids(site).await?;

    kills::kill_with_helm(site, &command()?).await?;
    let steps = [kills::HELM, kills::SECRETS, kills::RESTORED_DATA, kills::HELM_WITHOUT_HOLD];
    kills::kill_after_each(site, &steps, &command()?).await?;
    restore(site).await?;
    check_restored(site, &kept).await
}

/// The wrong backup is already on the held volume when the operator restores the right one.
pub async fn continue_with_another_backup(site: &mut Site<'_>) -> Result<()> {
    let kept = back_up_and_spoil(site).await?;
    site.run(&format!("mv us-central1.pibackup right.pibackup; {TAKE_BACKUP}")).await?;
    write_new_ids(site).await?;
    stop_after_the_data(site).await?;

    site.run("mv right.pibackup us-central1.pibackup").await?;
    write_new_ids(site).await?;
    restore(site).await?;
    check_restored(site, &kept).await
}

/// The only copy of `keys` is from before a rotation of the seal key, and so is the backup.
pub async fn restore_with_older_keys(site: &mut Site<'_>) -> Result<()> {
    let kept = back_up_and_spoil(site).await?;
    site.run("cp -a keys older-keys").await?;
    site.follow(ROTATE, "seal-key add").await?;
    site.follow(ROTATE, "seal-key activate").await?;
    site.run("rm -r keys; mv older-keys keys").await?;
    site.refused(DEPLOY, "outdated").await?;

    write_new_ids(site).await?;
    restore(site).await?;
    check_restored(site, &kept).await?;
    stages::check_nothing_restarts(site).await
}

/// The operator restores the backup onto a held node, and then returns to the old nodes.
pub async fn abandon_a_restore(site: &mut Site<'_>) -> Result<()> {
    let (old, kept) = (site.nodes.clone(), back_up_and_spoil(site).await?);
    write_new_ids(site).await?;
    stop_after_the_data(site).await?;

    let new = std::mem::replace(&mut site.nodes, old.clone());
    site.removed.retain(|id| !old.contains(id));
    site.removed.extend(&new);
    let steps = guide::block("Abandon a restore in Kubernetes", "--hold")?;
    let hold = steps.split("&&").next().unwrap_or_default();
    run_and_commit(site, &for_node(hold, old[0])).await?;
    site.remove_hold()?;
    site.deploy().await?;

    // Only the old nodes have this secret.
    site.run("pi --config acme.yaml secret delete wrong").await?;
    kept.check(site).await
}

/// Two of the three nodes lose their volumes.
pub async fn recover_from_one_volume(site: &mut Site<'_>) -> Result<()> {
    let (survivor, lost) = (site.nodes[0], site.nodes[1..].to_vec());
    for id in &lost {
        site.run(&format!("kubectl delete -n pi pvc/data-pi-node-{id}-0 pod/pi-node-{id}-0")).await?;
    }
    site.run(&format!(
        "kubectl wait -n pi pod/pi-node-{survivor}-0 --for=condition=Ready=false --timeout 5m"
    ))
    .await?;
    let kept = Kept::list(site).await?;

    site.change_nodes(&lost, 2);
    run_and_commit(site, &for_node(&guide::block(RECOVER, "--hold")?, survivor)).await?;
    site.run(&for_node(&guide::block(RECOVER, "kubectl")?, survivor)).await?;
    let recover = for_node(&guide::block(RECOVER, "pi-region/pi-region.toml --accept-loss")?, survivor);
    ensure!(!site.run(&recover).await?.contains("pi-region serve"), "the next step is one for machines");

    site.remove_hold()?;
    site.deploy().await?;
    kept.check(site).await?;
    site.refused(&recover, "this pod is not held").await.map(drop)
}

/// The guide's restore, without its question.
pub fn command() -> Result<String> {
    Ok(format!("{} --yes", guide::block("Restore a region", "pi cluster restore")?.trim_end()))
}

/// Gives the region new ids, which must be those that the command prints.
pub async fn write_new_ids(site: &mut Site<'_>) -> Result<()> {
    let refusal = site.refused(&command()?, "removed = ").await?;
    site.change_nodes(&site.nodes.clone(), 3);
    site.removed.sort_unstable();

    for line in [format!("nodes = {:?}", site.nodes), format!("removed = {:?}", site.removed)] {
        ensure!(refusal.contains(&line), "the refusal lacks {line:?}");
    }
    Ok(())
}

/// Runs the restore to its end, after which the region must serve immediately.
pub async fn restore(site: &mut Site<'_>) -> Result<()> {
    run_and_commit(site, &command()?).await?;
    site.verify().await
}

/// Kills the restore when the held volume has the backup.
pub async fn stop_after_the_data(site: &mut Site<'_>) -> Result<()> {
    let command = kills::after(site, kills::RESTORED_DATA, &command()?)?;
    kills::check_killed(attend(site, &command).await?)
}

async fn run_and_commit(site: &mut Site<'_>, command: &str) -> Result<()> {
    let status = attend(site, command).await?;
    ensure!(status.success(), "{status} of {command}");
    Ok(())
}

/// Saves the files, and runs a command that waits for commits under Argo CD.
async fn attend(site: &mut Site<'_>, command: &str) -> Result<ExitStatus> {
    site.save()?;
    let mut running = site.start(command)?;
    if site.argo.is_some() {
        gitops::commit_when_asked(site, &mut running).await?;
    }
    Ok(running.finish().await?.0)
}

/// The guides' examples are for node 1.
fn for_node(commands: &str, id: u64) -> String {
    commands.replace("--hold 1", &format!("--hold {id}")).replace("pi-node-1-", &format!("pi-node-{id}-"))
}

/// Takes a backup, and then creates the secret `wrong`.
pub async fn back_up_and_spoil(site: &Site<'_>) -> Result<Kept> {
    site.run(TAKE_BACKUP).await?;
    backups::create_secret(site, "wrong").await?;
    Kept::list(site).await
}

/// Like [`check_data`], and also checks that no volume or Service is gone.
pub async fn check_restored(site: &Site<'_>, kept: &Kept) -> Result<()> {
    check_data(site).await?;
    kept.check(site).await
}

/// Checks that only three nodes run, with the data of [`back_up_and_spoil`]'s backup.
pub async fn check_data(site: &Site<'_>) -> Result<()> {
    let listed = site.run("pi --config acme.yaml secret list").await?;
    ensure!(listed.contains("regcred") && !listed.contains("wrong"), "wrong secrets");
    stages::check_images(site, &site.values["image"]).await
}

/// The unique ids of the gateways' Service and of all volume claims, which no procedure may delete.
pub struct Kept(String);

impl Kept {
    async fn list(site: &Site<'_>) -> Result<Self> {
        let uids = "-o jsonpath='{..metadata.uid} '";
        let commands = format!("kubectl get -n pi service pi-gateway {uids}; kubectl get -n pi pvc {uids}");
        Ok(Self(site.output(&commands).await?))
    }

    async fn check(&self, site: &Site<'_>) -> Result<()> {
        let Self(now) = Self::list(site).await?;
        for uid in self.0.split_whitespace() {
            ensure!(now.contains(uid), "the Service or the claim {uid} was deleted");
        }
        Ok(())
    }
}
