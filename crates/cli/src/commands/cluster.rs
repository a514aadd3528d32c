//! `pi cluster …`: operator commands for regions. This file dispatches them, and implements
//! `set-quota`.

mod backup;
mod file;
mod history;
mod keys;
mod members;
mod status;

use std::time::Duration;

use pi_client::Client;
use pi_client::admin::{SetQuotaRequest, SetQuotaResponse};
use pi_client::settings::Side;
use pi_types::RegionName;

use self::file::ClusterFile;
use self::file::apply::Mode;
use self::file::form::Forming;
use self::members::Members;
use super::api_credential::tenants::NewTenant;
use crate::args::{ClusterCommand, GlobalArgs, SetQuotaArgs, UpgradeCommand};
use crate::failure::Result;
use crate::fanout::labelled;
use crate::host::Host;
use crate::session::{Completion, Session};

/// Poll interval during a key rotation or a membership change.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The command fails after this long without progress, so that an operator investigates.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Runs `pi cluster …`.
pub(super) async fn run(command: ClusterCommand, global: &GlobalArgs, host: &mut Host) -> Result {
    match command {
        ClusterCommand::Form { file: Some(path), again, tenant, wait, .. } => {
            let forming = if again { Forming::Again } else { Forming::New };
            let file = ClusterFile::load(&path, wait, global)?;
            file::form::run(&file, forming, host).await?;
            file::credentials::create(&file, tenant, host).await
        }
        ClusterCommand::Apply { file: path, dry_run, wait } => {
            let mode = if dry_run { Mode::DryRun } else { Mode::Change };
            file::apply::run(&ClusterFile::load(&path, wait, global)?, mode, host).await
        }
        ClusterCommand::Rollout { file: path, check: false } => {
            file::rollout::run(&ClusterFile::load(&path, Duration::MAX, global)?, host).await
        }
        ClusterCommand::Rollout { file: path, check: true } => {
            file::rollout::check(&ClusterFile::load(&path, file::rollout::CHECK_WAIT, global)?, host).await
        }
        command => run_in_session(command, global, host).await,
    }
}

/// Runs a command that takes its regions from the settings, and not from a cluster file.
async fn run_in_session(command: ClusterCommand, global: &GlobalArgs, host: &mut Host) -> Result {
    let session = &Session::open_as(Side::Operator, global, host).await?;
    let region = || {
        session.targets.only("this command works on one region at a time. Specify one region with -r REGION")
    };

    let members = |validate_only| region().map(|region| Members { session, region, validate_only });
    match command {
        ClusterCommand::Status { output, ignore_warnings } => {
            status::run(output, ignore_warnings, session, host).await
        }
        ClusterCommand::Form { nodes, .. } => members(false)?.form(nodes, host).await,
        ClusterCommand::Apply { .. } | ClusterCommand::Rollout { .. } => {
            unreachable!("`run` handles the commands with a cluster file")
        }
        ClusterCommand::AddNode { node, address, dry_run } => {
            members(dry_run)?.add(node, address, None, host).await
        }
        ClusterCommand::ReplaceNode { old, new, address, dry_run } => {
            members(dry_run)?.add(new, address, Some(old), host).await
        }
        ClusterCommand::RemoveNode { node, dry_run } => members(dry_run)?.remove(node, host).await,
        ClusterCommand::MoveNode { node, address, dry_run } => {
            members(dry_run)?.move_node(node, &address, host).await
        }
        ClusterCommand::TransferLeader { to, dry_run } => members(dry_run)?.transfer_leader(to, host).await,
        ClusterCommand::Drain { node, dry_run } => members(dry_run)?.drain(node, host).await,
        ClusterCommand::Undrain { node } => members(false)?.undrain(node, host).await,
        ClusterCommand::Upgrade(UpgradeCommand::Finalize { dry_run }) => {
            members(dry_run)?.finalize_upgrade(host).await
        }
        ClusterCommand::Backup { output } => backup::run(region()?, &output, session, host).await,
        ClusterCommand::Keys { output } => keys::list(output, session, host).await,
        ClusterCommand::RotateKey { no_wait } => keys::rotate(no_wait, session, host).await,
        ClusterCommand::History(args) => history::run(&args, session, host).await,
        ClusterCommand::SetQuota(args) => set_quota(&args, session, host).await,
    }
}

/// Sets a tenant's quotas in each region, and prints how much of them it uses.
async fn set_quota(args: &SetQuotaArgs, session: &Session, host: &mut Host) -> Result {
    let work = async |region: &RegionName| {
        let tenant = args.tenant.to_string();
        let secrets_max = args.secrets;
        let pods_max = args.pods;
        let request = SetQuotaRequest { region: region.to_string(), tenant, secrets_max, pods_max };
        let quota = session.change(region, Completion::Typed, Client::set_quota, request).await;
        vec![quota.map(|quota| (region.clone(), quota))]
    };
    let tally = session.targets.change_all(host, work, |host, label, (region, quota)| {
        warn_if_full(args, &region, &quota, host);
        let pods = format!("pod: {}/{}", quota.pods_used, quota.pods_max);
        let secrets = format!("secret: {}/{}", quota.secrets_used, quota.secrets_max);
        host.line(labelled(label, &format!("tenant/{} {pods}, {secrets}", args.tenant)))
    });
    let tally = tally.await?;

    if tally.done > 0
        && let Some(tenant) = NewTenant::find(session, &args.tenant).await
    {
        tenant.report("If so, run the command again with that name", host);
    }
    tally.outcome()
}

/// Warns of a new quota that leaves no room, because the user may have meant "this many more".
fn warn_if_full(args: &SetQuotaArgs, region: &RegionName, quota: &SetQuotaResponse, host: &mut Host) {
    let tenant = &args.tenant;
    for (kind, max, used) in
        [("secrets", args.secrets, quota.secrets_used), ("pods", args.pods, quota.pods_used)]
    {
        let Some(max) = max.filter(|max| used > 0 && used >= *max) else { continue };
        let total = used.saturating_add(max.max(1));
        let command = match kind {
            "secrets" => format!("`pi cluster set-quota {tenant} --secrets {total} -r {region}`"),
            _ => format!("`pi cluster set-quota {tenant} --pods {total} -r {region}`"),
        };
        host.warn(&format!(
            "tenant {tenant} already has {used} {kind} in {region}, so with a quota of {max} it cannot create \
             any. Nothing was deleted. --{kind} sets the total. To allow {} more: {command}",
            total - used
        ));
    }
}
