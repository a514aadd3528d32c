//! Kills `pi` at an exact point, and has the stage that does so with `pi cluster deploy`.
//!
//! A script takes the place of kubectl and Helm on `PATH`. It runs the real program, and then sends
//! its caller SIGKILL. So the point does not depend on the machine's speed.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use anyhow::{Context as _, Result, ensure};

use crate::site::{DEPLOY, Site};
use crate::stages;

/// Conditions on `$call`, which has a program's name and arguments.
pub const SECRETS: &str = "$call == kubectl*' apply '*";
pub const HELM: &str = "$call == helm*' upgrade '*";
pub const HELM_WITHOUT_HOLD: &str = "$call == helm*' upgrade '*'hold=[]'*";
pub const RESTORED_DATA: &str = "$call == kubectl*' exec '*' restore '*";
const HELM_FOR_GATEWAYS: &str = "$call == helm*' upgrade '* && $call != *gateway.image=*";
const JOB_LOG: &str = "$call == kubectl*' logs '*pi-rollout*";

const SIGKILL: i32 = 9;

/// Waits for the real program to end.
const AFTERWARDS: &str = r#"$program "$@""#;
/// Kills Helm too, as soon as it has recorded its revision. It then still waits for the hook.
const WHILE_PENDING: &str = r#"$program "$@" &
until kubectl get secrets -n pi -l status=pending-upgrade -o name | grep -q .; do kill -0 $! || exit; done
kill -KILL $!"#;

/// Prepares `command`, so that it is killed after its first call that meets `condition`.
pub fn after(site: &Site<'_>, condition: &str, command: &str) -> Result<String> {
    with_script(site, condition, AFTERWARDS, command)
}

fn with_script(site: &Site<'_>, condition: &str, before_the_kill: &str, command: &str) -> Result<String> {
    let script = format!(
        r#"#!/bin/bash
PATH=${{PATH#*:}} program=${{0##*/}}
call="$program $* "
[[ {condition} && $call != *--dry-run* ]] || exec $program "$@"
{before_the_kill}
kill -KILL $PPID
"#
    );
    site.write(".kill", &script)?;
    Ok(format!(
        "install -D .kill .kills/kubectl; install .kill .kills/helm\nPATH=~/.kills:$PATH exec {command}"
    ))
}

/// Fails unless a command from [`after`] has reached its point.
pub fn check_killed(status: ExitStatus) -> Result<()> {
    ensure!(status.signal() == Some(SIGKILL), "the command was not killed, but ended with {status}");
    Ok(())
}

/// Runs `command` once for each condition, and kills it there.
pub async fn kill_after_each(site: &Site<'_>, conditions: &[&str], command: &str) -> Result<()> {
    site.save()?;
    for condition in conditions {
        println!("-- killed after: {condition}");
        check_killed(site.start(&after(site, condition, command)?)?.finish().await?.0)?;
    }
    Ok(())
}

/// Kills `command` together with Helm. The next run must refuse, and its repair is followed.
pub async fn kill_with_helm(site: &Site<'_>, command: &str) -> Result<()> {
    site.save()?;
    check_killed(site.start(&with_script(site, HELM, WHILE_PENDING, command)?)?.finish().await?.0)?;

    let refusal = site.refused(command, "pending").await?;
    let repair = refusal.split(['`', '\n']).map(str::trim).find(|part| part.starts_with("kubectl "));
    site.run(repair.context("the refusal has no command")?).await.map(drop)
}

/// One change upgrades the region and replaces a node. Each run is killed later than the last.
pub async fn kill_a_deployment(site: &mut Site<'_>) -> Result<()> {
    let image = site.use_new_image()?.into();
    site.change_nodes(&[site.nodes[0]], 1);

    kill_after_each(site, &[SECRETS], DEPLOY).await?;
    kill_with_helm(site, DEPLOY).await?;
    kill_after_each(site, &[HELM, JOB_LOG, HELM_FOR_GATEWAYS], DEPLOY).await?;
    site.deploy().await?;
    stages::check_upgraded(site, &image).await
}
