//! The stages with the CronJob `pi-backup`. Once a stage has turned it on, it stays on.

use anyhow::{Context as _, Result, ensure};
use pi_e2e::object_store::Key;
use serde_json::{Value, json};

use crate::site::{DEPLOY, Site};
use crate::stages::{self, UID, UNINSTALL};
use crate::{bucket, gitops, guide, restores};

/// The heading of the section that turns the backups on.
pub const SCHEDULE: &str = "Schedule backups";
const FETCH: &str = "Fetch a backup from the bucket";
const RETAINED: &str = "The volumes outlived the namespace";

const EVERY_MINUTE: &str = "* * * * *";
const JOBS: &str = "kubectl get jobs -n pi -l app=pi-backup";
const STATUS: &str = "pi cluster status -r us-central1 || true";

/// Follows the guide from the keys' files to the values, which it does not apply.
pub async fn prepare(site: &mut Site<'_>) -> Result<()> {
    let example = guide::block(SCHEDULE, "RCLONE_S3_PROVIDER")?;
    site.write("keys/backup-upload.env", &site.bucket.key_file(&example, Key::Upload))?;
    site.write("backup-read.env", &site.bucket.key_file(&example, Key::Read))?;
    site.follow(SCHEDULE, "create secret").await?;

    let mut values: Value = serde_saphyr::from_str(&guide::block(SCHEDULE, "enabled: true")?)?;
    values["backup"]["upload"]["image"] = bucket::IMAGE.into();
    site.values["backup"] = values["backup"].take();
    Ok(())
}

/// Follows the guide up to the first backup, unless an earlier stage has.
pub async fn turn_on(site: &mut Site<'_>) -> Result<()> {
    if site.values["backup"]["enabled"] == true {
        return Ok(());
    }

    prepare(site).await?;
    ensure!(!site.deploy().await?.contains(SCHEDULE), "a task is to schedule backups, which are on");
    site.await_output(STATUS, "Last scheduled backup: none is stored yet").await?;
    run_now(site).await?;
    check_reported(site).await
}

/// Checks that the region knows of the run that has just completed.
pub async fn check_reported(site: &Site<'_>) -> Result<()> {
    let status = site.output(STATUS).await?;
    let is_age = |line: &str| line.starts_with("Last scheduled backup: ") && line.ends_with(" ago");
    ensure!(status.lines().any(is_age), "the status shows no backup: {status}");
    Ok(())
}

/// Starts a run by the guide, and returns the name of the first region's newest file.
pub async fn run_now(site: &Site<'_>) -> Result<String> {
    let before = site.bucket.files()?;
    site.follow(SCHEDULE, "create job").await?;

    let mut after = site.bucket.files()?;
    ensure!(before.iter().all(|name| after.contains(name)), "a run has deleted a backup");
    after.retain(|name| name.starts_with("us-central1-") && !before.contains(name));
    after.pop().context("the run has stored no backup")
}

/// While the bucket is down, a run fails, the nodes restart, and they raise an alarm. The next run
/// retries until the bucket is back, and succeeds without one of the nodes.
pub async fn outlast_an_outage(site: &mut Site<'_>) -> Result<()> {
    turn_on(site).await?;
    let (pods, files) = (site.pods(UID).await?, site.bucket.files()?);
    site.bucket.stop();

    site.values["backup"]["schedule"] = EVERY_MINUTE.into();
    site.values["backup"]["timeoutSeconds"] = 40.into();
    site.values["node"]["podAnnotations"] = json!({"restarted": "while the bucket is down"});
    site.deploy().await?;
    ensure!(stages::restarted(site, &pods).await?.len() == 3, "not every node has restarted");
    site.await_output(JOBS, "Failed").await?;
    site.await_output(STATUS, "BACKUP_FAILS").await?;

    site.values["backup"]["timeoutSeconds"] = 3600.into();
    site.deploy().await?;
    let job = await_failed_upload(site).await?;
    let shown = site.follow(SCHEDULE, "--all-containers").await?;
    for cause in ["DeadlineExceeded", "connection refused"] {
        ensure!(shown.contains(cause), "the guide's commands do not show {cause:?}");
    }

    let node = site.nodes[0];
    let scale = |count| format!("kubectl scale -n pi statefulset/pi-node-{node} --replicas={count}");
    site.run(&format!("{}; kubectl wait -n pi pod/pi-node-{node}-0 --for=delete --timeout 5m", scale(0)))
        .await?;
    site.bucket.start().await?;
    site.run(&format!("kubectl wait -n pi job/{job} --for=condition=Complete --timeout 10m")).await?;
    let after = site.bucket.files()?;
    ensure!(files.iter().all(|name| after.contains(name)), "a backup was lost during the outage");
    ensure!(after.len() > files.len(), "the run has stored no backup");

    site.run(&scale(1)).await?;
    use_default_schedule(site).await
}

/// Waits until an attempt of a run with the long timeout has failed to upload. Returns its Job.
async fn await_failed_upload(site: &Site<'_>) -> Result<String> {
    let newest = format!("{JOBS} --sort-by=.metadata.creationTimestamp -o jsonpath='{{.items[-1].");
    site.await_output(&format!("{newest}spec.activeDeadlineSeconds}}'"), "3600").await?;
    let job = site.output(&format!("{newest}metadata.name}}'")).await?;

    let cause = "jsonpath='{..initContainerStatuses[*].state.terminated.message}'";
    site.await_output(&format!("kubectl get pods -n pi -l job-name={job} -o {cause}"), "connection refused")
        .await?;
    Ok(job)
}

/// Deletes the namespace, forms an empty region by mistake, and then restores from the bucket.
pub async fn lose_the_namespace_and_restore(site: &mut Site<'_>) -> Result<()> {
    turn_on(site).await?;
    create_secret(site, "before-backup").await?;
    site.values["backup"]["schedule"] = EVERY_MINUTE.into();
    site.deploy().await?;
    let good = await_scheduled_backup(site).await?;

    // Without the bucket, no later run can save this secret.
    site.bucket.stop();
    create_secret(site, "after-backup").await?;
    delete_namespace(site).await?;
    site.bucket.start().await?;

    let empty = form_again_by_mistake(site).await?;
    delete_namespace(site).await?;
    ensure!(empty > good && group_of(&empty) != group_of(&good), "{empty} does not hide {good}");

    fetch(site, &good).await?;
    site.follow("Practise a restore", "--drill").await?;
    restore_without_a_namespace(site).await?;
    let listed = site.run("pi --config acme.yaml secret list").await?;
    ensure!(listed.contains("before-backup") && !listed.contains("after-backup"), "wrong secrets");

    let resumed = await_scheduled_backup(site).await?;
    ensure!(
        [&good, &empty].iter().all(|it| group_of(it) != group_of(&resumed)),
        "{resumed} has an old group"
    );
    use_default_schedule(site).await
}

/// Deletes the namespace, and starts the region again on its volumes.
pub async fn lose_the_namespace_but_not_the_volumes(site: &mut Site<'_>) -> Result<()> {
    turn_on(site).await?;
    let claims = Vec::from_iter(site.nodes.iter().map(|id| format!("data-pi-node-{id}-0"))).join(" ");
    let volumes = format!("kubectl get pvc -n pi {claims} -o jsonpath='{{..volumeName}}'");
    let volumes = site.output(&volumes).await?;
    delete_namespace(site).await?;
    site.refused(DEPLOY, "namespace").await?;

    let listed = site.follow(RETAINED, "get pv").await?;
    ensure!(volumes.split(' ').all(|volume| listed.contains(volume)), "the list lacks one of {volumes}");

    site.run(&format!("VOLUMES='{volumes}'\n{}", guide::block(RETAINED, "patch pv")?)).await?;
    site.follow(RETAINED, "create namespace").await?;
    refill_namespace(site).await?;
    site.follow(RETAINED, "deploy").await?;
    if site.argo.is_some() {
        gitops::start_a_sync(site).await?;
    }
    Ok(())
}

/// Creates a secret of the tenant `acme`.
pub async fn create_secret(site: &Site<'_>, name: &str) -> Result<()> {
    let login = "--docker-server=registry.example.com --docker-username=bob --docker-password-stdin";
    site.run(&format!("echo password | pi --config acme.yaml secret create {name} {login}")).await.map(drop)
}

/// Waits until the CronJob has completed a run that began after this call. Returns the newest file.
async fn await_scheduled_backup(site: &Site<'_>) -> Result<String> {
    let now = site.output("date --utc +%FT%TZ").await?;
    let succeeded = r#"jsonpath='{range .items[?(@.status.succeeded)]}{.status.startTime}{"\n"}{end}'"#;
    let later = format!("{JOBS} -o {succeeded} | awk '$1 > \"{}\" {{print \"later\"}}'", now.trim());
    site.await_output(&later, "later").await?;
    site.bucket.files()?.pop().context("the bucket is empty")
}

/// Deletes the region's namespace, and waits until it is gone.
pub async fn delete_namespace(site: &Site<'_>) -> Result<()> {
    site.follow(UNINSTALL, "delete namespace").await.map(drop)
}

/// Gives a new namespace what the operator had put into the lost one.
async fn refill_namespace(site: &Site<'_>) -> Result<()> {
    site.follow(SCHEDULE, "create secret").await?;
    site.restrict_namespace("pi").await
}

/// Returns the name of the empty region's backup.
async fn form_again_by_mistake(site: &Site<'_>) -> Result<String> {
    // Both the record and the removed nodes show that the region is not new.
    site.run(&format!("rm formed/us-central1; sed -i /^removed/d cluster.toml; {DEPLOY}")).await?;
    site.run("pi cluster form -f cluster.toml --wait 10m").await?;
    refill_namespace(site).await?;
    run_now(site).await
}

/// Follows the guide to the backup with the latest data, of the group and the day of `example`.
pub async fn fetch(site: &Site<'_>, example: &str) -> Result<()> {
    let day = &example["us-central1-".len()..][..8];
    let variables = format!("REGION=us-central1 GROUP={} DAY={day}", group_of(example));
    let run = async |commands: String| site.run(&format!("{variables}\n{commands}")).await;

    ensure!(run(guide::block(FETCH, "rclone ls")?).await?.contains(example), "the list lacks {example}");
    let verified = run(guide::block(FETCH, "rclone copy")?).await?;

    let times = verified.lines().filter_map(|line| line.split_once(": has every change up to "));
    let (path, _) = times.max_by_key(|(_, time)| *time).context("`verify` has printed no time")?;
    run(guide::block(FETCH, "fetched/FILE")?.replace("fetched/FILE", path)).await.map(drop)
}

/// Restores the fetched backup, which creates the namespace again.
pub async fn restore_without_a_namespace(site: &mut Site<'_>) -> Result<()> {
    restores::write_new_ids(site).await?;
    restores::stop_after_the_data(site).await?;
    let is_suspended =
        site.output("kubectl get cronjob pi-backup -n pi -o jsonpath='{.spec.suspend}'").await?;
    ensure!(is_suspended == "true", "backups are scheduled while a node is held");

    refill_namespace(site).await?;
    restores::restore(site).await
}

/// Spares the later stages a run in every minute.
async fn use_default_schedule(site: &mut Site<'_>) -> Result<()> {
    site.values["backup"].as_object_mut().context("backups are off")?.remove("schedule");
    site.deploy().await.map(drop)
}

/// The Raft group in a backup's name.
fn group_of(name: &str) -> &str {
    name.trim_end_matches(".pibackup").rsplit('-').next().unwrap_or_default()
}
