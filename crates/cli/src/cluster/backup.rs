//! `pi cluster backup`: downloads a region's backup, and overwrites nothing but an earlier one.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use pi_client::admin::BackupRequest;
use pi_client::{Client, plain};
use pi_proto::raft::v1::BackupHeader;
use pi_runtime::partial::Partial;
use pi_types::backup_name::{self, TIME_FORMAT};
use pi_types::terminal::shell_word;
use prost::Message as _;

use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Region;

/// The first bytes of every backup file.
const BACKUP_MAGIC: &[u8] = b"pibackup";
/// A backup's header lies within this many bytes from its start.
const BACKUP_START_BYTES: usize = 64 * 1024;
/// The Helm chart's CronJob sets this variable, because it uploads only after this command has
/// succeeded. Its own check of the file then fails the run.
const VERIFIED_LATER: &str = "CHART_VERIFIES_BACKUP";

/// A complete backup in a temporary file.
pub(super) struct Download {
    pub partial: Partial,
    pub header: Option<BackupHeader>,
    revision: u64,
    size: u64,
}

impl Download {
    /// Downloads a region's backup for the destination `path`.
    pub(super) async fn to(region: Region<'_>, path: &Path) -> Result<Self> {
        // The mode is 0600, because only the payloads in a backup are encrypted, not the names.
        let mut partial = Partial::create(path).map_err(|cause| failed(&path.to_string_lossy(), cause))?;
        let mut stream = region.read(Client::backup, BackupRequest { region: region.to_string() }).await?;

        let mut revision = 0;
        let mut size = 0;
        let mut start = Vec::new();
        while let Some(piece) = stream.next().await? {
            revision = piece.revision.max(revision);
            size += piece.data.len() as u64;
            start.extend(piece.data.iter().take(BACKUP_START_BYTES - start.len()));
            partial.file.write_all(&piece.data).map_err(|cause| failed("the backup", cause))?;
        }
        Ok(Self { partial, header: header_of(&start), revision, size })
    }

    /// Downloads a region's backup for `output`, a file or a directory. Returns its destination.
    async fn for_output(region: Region<'_>, output: &Path) -> Result<(Self, PathBuf)> {
        if !output.is_dir() {
            check_replaceable(output)?;
            let path = follow_link(output)?;
            return Ok((Self::to(region, &path).await?, path));
        }

        // The name has the time and the Raft group, which only the download reveals.
        let prefix = region.to_string();
        let mut download = Self::to(region, &output.join(&prefix)).await?;
        let header = download.header.as_ref().ok_or_else(|| {
            Failure::local("cannot name the backup, because its header is unreadable")
                .advise("Pass a file name to --output")
        })?;
        let time = Timestamp::from_millisecond(header.time_ms).unwrap_or_default().strftime(TIME_FORMAT);
        let path = output.join(backup_name::of(&prefix, time, &header.group));

        check_replaceable(&path)?;
        download.partial.set_destination(&path);
        Ok((download, path))
    }
}

/// The error for a file that cannot be written.
pub(super) fn failed(what: &str, cause: io::Error) -> Failure {
    Failure::local(format!("cannot write {what}: {}", plain(&cause)))
}

/// Downloads a region's backup. The file gets its name only once it is complete.
pub(super) async fn run(region: Region<'_>, output: &Path) -> Result {
    let cx = region.cx();
    let (Download { partial, revision, size, header: new }, path) =
        Download::for_output(region, output).await?;
    let shown = &path.display().to_string();

    // The file is read only now, because another backup may have finished during the download.
    let old = start_of(&path).ok().and_then(|start| header_of(&start));
    if let Some(aside) = old.zip(new.as_ref()).and_then(|(old, new)| Aside::of(&old, new)) {
        // Keep the old backup under a new name. An error would stop scheduled scripts.
        let kept = path.with_added_extension(aside.extension);
        std::fs::rename(&path, &kept).map_err(|cause| failed(shown.as_str(), cause))?;
        cx.changes.record();
        cx.warn(&format!("{shown} was {}. It was moved to {}{}", aside.what, kept.display(), aside.advice));
    }

    partial.persist().map_err(|cause| failed(shown, cause))?;
    cx.changes.record();
    cx.line(format!("region/{region} backed up: {shown} ({}, revision {revision})", output::bytes(size)));

    let verify = format!("`pi-region backup verify {}`", shell_word(shown));
    let Some(unconfirmed) = new.filter(|header| header.confirmed == Some(false)) else {
        cx.note(&format!("note: after copying the backup to its destination, verify it there: {verify}"));
        return Ok(());
    };

    let doubt = format!(
        "the backup may be out of date: no majority of region {region} confirmed the data of node {}. The file \
         was kept. To see the time of its last change: {verify}. Take another backup when the region has a leader",
        unconfirmed.node_id
    );
    if cx.var(VERIFIED_LATER).is_none() {
        return Err(Failure::local(doubt));
    }
    cx.warn(&doubt);
    Ok(())
}

/// The file that the new backup replaces. A link's target must exist, because it may be missing
/// only while its disk is not mounted.
fn follow_link(output: &Path) -> Result<PathBuf> {
    let Ok(target) = output.read_link() else { return Ok(output.to_owned()) };
    let shown = &output.display().to_string();
    output.canonicalize().map_err(|cause| {
        Failure::local(format!(
            "cannot follow the symbolic link {shown} to {}: {}",
            target.display(),
            plain(&cause)
        ))
        .advise(format!(
            "Check that the target's disk is mounted. Before the first backup to a file there, create that \
             file: `touch {}`",
            shell_word(shown)
        ))
    })
}

fn check_replaceable(path: &Path) -> Result {
    let shown = path.display().to_string();
    if is_replaceable(path).map_err(|cause| failed(&shown, cause))? {
        return Ok(());
    }
    Err(Failure::local(format!("{shown} exists and is not a backup, so it was not replaced"))
        .advise("Pass another file name to --output"))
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

/// Reads the header, which follows the magic, its own length (4 bytes) and its hash (8 bytes).
fn header_of(start: &[u8]) -> Option<BackupHeader> {
    let (length, rest) = start.strip_prefix(BACKUP_MAGIC)?.split_first_chunk()?;
    BackupHeader::decode(rest.get(8..)?.get(..u32::from_le_bytes(*length) as usize)?).ok()
}

/// A backup that is renamed instead of replaced, because it has data that the new one lacks.
struct Aside {
    /// What is added to the file's name.
    extension: String,
    what: String,
    advice: &'static str,
}

impl Aside {
    /// `None` if `new` may replace `old`. A restore or recovery changes the Raft group.
    fn of(old: &BackupHeader, new: &BackupHeader) -> Option<Self> {
        let (was, is) = (old.snapshot.as_ref()?, new.snapshot.as_ref()?);
        let is_namesake = (&was.cluster, &was.region) == (&is.cluster, &is.region);
        if is_namesake && old.group == new.group {
            return (old.revision > new.revision).then(|| Self {
                extension: format!("revision-{}", old.revision),
                what: format!("a backup with later changes, up to revision {}", old.revision),
                advice: "",
            });
        }

        let which =
            if is_namesake { " (another installation, or from before a restore or recovery)" } else { "" };
        Some(Self {
            extension: old.group.iter().take(4).map(|byte| format!("{byte:02x}")).collect(),
            what: format!("a backup of region {} of cluster {}{which}", was.region, was.cluster),
            advice: ". Pass a file name for each region to --output",
        })
    }
}
