//! `pi cluster …`: operator commands for regions. This file dispatches them, and implements
//! `backup` and `set-quota`.

mod history;
mod keys;
mod members;
mod status;

use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use pi_client::admin::{BackupRequest, SetQuotaRequest, SetQuotaResponse};
use pi_client::settings::Side;
use pi_client::{Client, plain};
use pi_proto::raft::v1::BackupHeader;
use pi_types::RegionName;
use prost::Message as _;

use self::members::Members;
use super::api_credential::tenants::NewTenant;
use crate::args::{ClusterCommand, GlobalArgs, SetQuotaArgs, UpgradeCommand};
use crate::failure::{Failure, Result};
use crate::fanout::labelled;
use crate::host::Host;
use crate::output;
use crate::partial::Partial;
use crate::session::{Completion, Session};

/// Poll interval during a key rotation or a membership change.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The command fails after this long without progress, so that an operator investigates.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The first bytes of every backup file.
const BACKUP_MAGIC: &[u8] = b"pibackup";
/// A backup's header lies within this many bytes from its start.
const BACKUP_START_BYTES: usize = 64 * 1024;

/// Runs `pi cluster …`.
pub async fn run(command: ClusterCommand, global: &GlobalArgs, host: &mut Host) -> Result {
    let session = &Session::open_as(Side::Operator, global, host).await?;
    let region = || {
        session.targets.only("this command works on one region at a time. Specify one region with -r REGION")
    };

    let members = |validate_only| region().map(|region| Members { session, region, validate_only });
    match command {
        ClusterCommand::Status { output, ignore_warnings } => {
            status::run(output, ignore_warnings, session, host).await
        }
        ClusterCommand::Form { nodes } => members(false)?.form(nodes, host).await,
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
        ClusterCommand::Backup { output } => backup(region()?, &output, session, host).await,
        ClusterCommand::Keys { output } => keys::list(output, session, host).await,
        ClusterCommand::RotateKey { no_wait } => keys::rotate(no_wait, session, host).await,
        ClusterCommand::History(args) => history::run(&args, session, host).await,
        ClusterCommand::SetQuota(args) => set_quota(&args, session, host).await,
    }
}

/// Downloads a region's backup. The file appears at `path` only once it is complete.
async fn backup(region: &RegionName, path: &Path, session: &Session, host: &mut Host) -> Result {
    let shown = &path.display().to_string();
    let failed = |what, cause: io::Error| Failure::local(format!("cannot write {what}: {}", plain(&cause)));

    if !is_replaceable(path).map_err(|cause| failed(shown.as_str(), cause))? {
        return Err(Failure::local(format!(
            "{shown} exists and is not a backup, so it was not replaced. Pass another file name to --output"
        )));
    }

    // The file has mode 0600, because only the payloads in a backup are encrypted, not the names.
    let mut partial = Partial::create(path).map_err(|cause| failed(shown.as_str(), cause))?;
    let mut stream =
        session.read(region, Client::backup, BackupRequest { region: region.to_string() }).await?;
    let mut revision = 0;
    let mut size = 0;
    let mut start = Vec::new();
    while let Some(piece) = stream.next().await? {
        revision = piece.revision.max(revision);
        size += piece.data.len() as u64;
        start.extend(piece.data.iter().take(BACKUP_START_BYTES - start.len()));
        partial.file.write_all(&piece.data).map_err(|cause| failed("the backup", cause))?;
    }

    // The file is read only now, because another backup may have finished during the download.
    let old = start_of(path).ok().and_then(|start| Source::of(&start));
    if let Some((old, new)) = old.zip(Source::of(&start)).filter(|(old, new)| old != new) {
        let is_namesake = (&old.cluster, &old.region) == (&new.cluster, &new.region);
        let which =
            if is_namesake { " (another installation, or from before a restore or recovery)" } else { "" };
        return Err(Failure::local(format!(
            "{shown} is a backup of region {} of cluster {}{which}, so it was not replaced. Pass another \
             file name to --output, or delete the file if you do not need it",
            old.region, old.cluster
        )));
    }

    partial.persist().map_err(|cause| failed(shown, cause))?;
    host.line(format!("region/{region} backed up: {shown} ({}, revision {revision})", output::bytes(size)))?;
    host.note(&format!(
        "note: after copying the backup to its destination, verify it there: `pi-region backup verify \
         {shown}`"
    ));
    Ok(())
}

/// Whether `path` is absent, an empty file or an earlier backup. Any other file may be the only
/// copy of a key.
fn is_replaceable(path: &Path) -> io::Result<bool> {
    match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Ok(metadata) if !metadata.is_file() => return Ok(false),
        _ => {}
    }

    let start = start_of(path)?;
    Ok(start.is_empty() || start.starts_with(BACKUP_MAGIC))
}

fn start_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    std::fs::File::open(path)?.take(BACKUP_START_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

/// Whose data a backup holds.
#[derive(PartialEq)]
struct Source {
    cluster: String,
    region: String,
    group: Vec<u8>,
}

impl Source {
    /// Reads the header, which follows the magic, its own length (4 bytes) and its hash (8 bytes).
    fn of(start: &[u8]) -> Option<Self> {
        let (length, rest) = start.strip_prefix(BACKUP_MAGIC)?.split_first_chunk()?;
        let header = rest.get(8..)?.get(..u32::from_le_bytes(*length) as usize)?;
        let header = BackupHeader::decode(header).ok()?;
        let snapshot = header.snapshot?;
        Some(Self { cluster: snapshot.cluster, region: snapshot.region, group: header.group.to_vec() })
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
