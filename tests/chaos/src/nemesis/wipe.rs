//! Restarts nodes with an empty data directory. Such a node must not help to elect a leader that
//! lacks an acknowledged write, also right after a restore. A restored region must also refuse a
//! key that was revoked after its backup.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use pi_client::{CallOptions, Client, secrets};
use pi_dev::{Cluster, Role};
use pi_e2e::command::program;
use pi_e2e::{Exit, Pi, TestCluster, US, eventually, one_region, payload, pi_region};
use rand::RngExt;

use super::{Target, replace};

/// Wipes a node, and replaces it after a while.
pub(super) async fn one(target: &mut Target, region: &str) -> Result<String> {
    let node = target.leader_or_any(region).await?;
    reset(&mut target.cluster, region, node, &["init"]).await?;
    target.cluster.start(Role::Region, region, node)?;
    let held = target.hold(Duration::from_secs(1)).await;

    let new = replace::with_new_node(target, region, node).await?;
    Ok(format!("node {node} ran with an empty disk for {held:.1?}; node {new} took its place"))
}

/// Restores a region, lets its empty nodes join one at a time, and wipes the second. The region is
/// in a cluster of its own, because a restore ends the histories that the checkers need.
pub(super) async fn after_restore(target: &mut Target) -> Result<String> {
    let mut cluster = TestCluster::start("chaos-restore", one_region).await?;
    let client = cluster.client("restored", US).await?;
    create(&client, "before").await?;
    let revocation = if target.rng.random() { "delete" } else { "disable" };
    let revoked = restore(&mut cluster, revocation).await?;

    let early = target.rng.random_range(2..=3);
    let late = 5 - early;
    let mut acknowledged = vec!["before".to_owned()];
    let mut served_revoked = false;
    cluster.start(Role::Region, US, 1)?;
    for node in [early, late] {
        cluster.start(Role::Region, US, node)?;
        tokio::time::sleep(Duration::from_millis(target.rng.random_range(500..3_000))).await;
        let name = format!("with-{node}");
        acknowledged.extend(create(&client, &name).await.is_ok().then_some(name));
        served_revoked |= is_served(&revoked).await?;
        cluster.kill(Role::Region, US, node).await?;
    }

    // Only node 1 has all writes, and the other two are a majority.
    cluster.kill(Role::Region, US, 1).await?;
    reset(&mut cluster, US, late, &["init"]).await?;
    [early, late].into_iter().try_for_each(|node| cluster.start(Role::Region, US, node))?;
    let held = target.hold(Duration::from_secs(3)).await;
    cluster.start(Role::Region, US, 1)?;

    let list = || async { client.list(secrets::ListRequest::default(), CallOptions::default()).await.ok() };
    let problem = match eventually("the restored region serves", list).await {
        Ok(listed) => {
            let lost = acknowledged.iter().find(|name| listed.secrets.iter().all(|it| it.name != **name));
            lost.map(|name| format!("the acknowledged secret {name} is lost"))
        }
        Err(error) => Some(format!("{error:#}")),
    };
    served_revoked |= is_served(&revoked).await?;
    let revived = served_revoked.then(|| format!("a key was served after `{revocation}` and a restore"));
    if let Some(problem) = problem.or(revived) {
        cluster.keep()?;
        target.broken.push(format!("{problem}; see {}", cluster.dir().display()));
    }
    Ok(format!("node {late} was wiped, and ran with {early} for {held:.1?}; written: {acknowledged:?}"))
}

/// Takes a backup, and revokes a credential with the verb `revocation`. Restores the backup on node
/// 1 with that revocation, as `pi cluster restore` does, and empties the other nodes. All nodes are
/// down then. Returns the revoked credential's holder.
async fn restore(cluster: &mut TestCluster, revocation: &str) -> Result<Pi> {
    let operator = Pi::configured(cluster.dir()).patient();
    let run = async |args: &[&str]| {
        let ran = operator.run(&[args, &["-r", US]].concat()).await?;
        ensure!(ran.code == Exit::Success, "pi {}: {}", args.join(" "), ran.err.trim());
        Ok(())
    };
    let [key, backup, saved, copy] = ["revoked.yaml", "region.pibackup", "saved", "copy"]
        .map(|name| cluster.dir().join(name).display().to_string());

    run(&["credential", "create", "revoked", "--tenant=restored", "--role=read", "--output", &key]).await?;
    let listed = Pi::with_config(&key).patient().run(&["secret", "list", "-r", US]).await?;
    ensure!(listed.code == Exit::Success, "the new key is refused: {}", listed.err.trim());
    run(&["cluster", "backup", "--output", &backup]).await?;
    run(&["credential", revocation, "restored:revoked"]).await?;
    fs::create_dir(&saved)?;
    run(&["cluster", "backup", "--output", &saved]).await?;

    let mut amend = program("pi-region");
    amend.args(["describe", "amended", "--saved-dir", &saved, &backup]);
    let amended = amend.stdin(Stdio::null()).stdout(File::create(&copy)?).output()?;
    ensure!(amended.status.success(), "pi-region describe: {}", String::from_utf8_lossy(&amended.stderr));

    reset(cluster, US, 2, &["init"]).await?;
    reset(cluster, US, 3, &["init"]).await?;
    reset(cluster, US, 1, &["restore", &copy]).await?;
    Ok(Pi::with_config(key))
}

async fn is_served(holder: &Pi) -> Result<bool> {
    Ok(holder.run(&["secret", "list", "-r", US, "--request-timeout=3s"]).await?.code == Exit::Success)
}

/// Kills a node, deletes its data directory, and creates a new one with a command of `pi-region`.
async fn reset(cluster: &mut Cluster, region: &str, node: u64, command: &[&str]) -> Result<()> {
    cluster.kill(Role::Region, region, node).await?;
    let process = cluster.process(Role::Region, region, node);
    fs::remove_dir_all(process.dir.join("data"))?;
    let ran = pi_region(process, command);
    ensure!(ran.code == Exit::Success, "pi-region {}: {}", command.join(" "), ran.err.trim());
    Ok(())
}

async fn create(client: &Client, name: &str) -> Result<()> {
    let request =
        secrets::CreateRequest { name: name.to_owned(), payload: payload(name), ..Default::default() };
    client.create(request, CallOptions::default()).await?;
    Ok(())
}
