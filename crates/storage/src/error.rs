//! The errors of the store on disk, and their conversion to the `io::Error` that `Store` returns.
//!
//! None is retried: the caller stops the process ([`pi_raft::store`], rule 4). A message names the
//! place, the problem and the remedy. The cause is in `source()`.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use pi_types::RegionName;
use pi_types::phrases::NO_CHANGE;

use crate::position::Refused;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the RocksDB store.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message explains its fields")]
pub enum Error {
    /// A file operation failed.
    #[error("{path}: cannot {action}{}", remedy(.source))]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// RocksDB refused or failed.
    #[error("{path}: RocksDB cannot {action}{}", remedy(.source))]
    Rocks { action: &'static str, path: PathBuf, source: rocksdb::Error },
    /// Stored data is invalid. The node must not run again under its id. `why` never quotes data.
    #[error(
        "{place} is damaged: {why}. This node's data cannot be trusted. Keep the directory for inspection, \
         and replace the node in the cluster file, or without one with `pi cluster replace-node` \
         (/usr/share/doc/pi-secrets/operating/scaling.md)"
    )]
    Corrupt { place: String, why: String },
    /// The database lacks a vote or entries that this node acknowledged.
    #[error(
        "this node lost data that it had acknowledged: the Raft state in its database is older than the \
         state recorded in {path}. Recorded: {recorded}. In the database: {found}. Do not run this node \
         again. Keep its data directory for inspection, and replace the node in the cluster file, or \
         without one with `pi cluster replace-node` (/usr/share/doc/pi-secrets/operating/scaling.md)"
    )]
    BelowHighWater { path: PathBuf, recorded: String, found: String },
    /// The disk lost a part of the write-ahead log that had been synced.
    #[error(
        "{path} is damaged after byte {offset}: the disk lost data that it had reported as written. The \
         file was left as it is. Do not run this node again. Keep its data directory for inspection, and \
         replace the node in the cluster file, or without one with `pi cluster replace-node` \
         (/usr/share/doc/pi-secrets/operating/scaling.md)"
    )]
    LostSynced { path: PathBuf, offset: u64 },
    /// The log's files must be rewritten, and the disk lacks the space.
    #[error(
        "{path}: the node must rewrite its Raft log before it starts. That needs {needed_mib} MiB of free \
         disk space, but only {free_mib} MiB are free. Free up disk space and restart the node. No data was \
         lost (/usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up)"
    )]
    NoSpaceToRewrite { path: PathBuf, needed_mib: u64, free_mib: u64 },
    #[error(transparent)]
    Refused(#[from] Refused),
    /// An earlier write failed, so nothing more is written. `first` is that write's error with its
    /// cause, because the node may report this error instead, as its reason for stopping.
    #[error("storage is read-only until this node restarts, because an earlier write failed: {first}")]
    Poisoned { first: String },
    /// The marker file, which names the owner, is missing: never formatted, wiped, not mounted, or
    /// a wrong path.
    #[error(
        "the data directory has no node data: {path} is missing. Check that its disk is mounted. If this is \
         a new node, run `pi-region init --config FILE`. If node {node_id} has run before and its data is \
         lost, its id must not be reused. In that case, replace it in the cluster file, or without one with \
         `pi cluster replace-node {node_id} -r {region}`"
    )]
    NoMarker { path: PathBuf, node_id: u64, region: RegionName },
    /// The marker cannot be read.
    #[error(
        "cannot read {path}: {why}. Check the path and its permissions. Do not initialize the directory \
         again"
    )]
    UnreadableMarker { path: PathBuf, why: String },
    /// The marker names another cluster, region or node.
    #[error(
        "the data directory belongs to another node. In {path}, {field} is {found}, but the configured \
         value is {expected}. Set data_dir to this node's own directory. For a new node, use an empty \
         directory and run `pi-region init --config FILE`"
    )]
    ForeignMarker { path: PathBuf, field: &'static str, found: String, expected: String },
    /// A data directory of another format version.
    #[error(
        "{path} has format version {found}, but this release supports format version {read}. Use the \
         release that wrote the data, or upgrade"
    )]
    Format { path: PathBuf, found: u32, read: u32 },
    /// A restore or a recovery was interrupted.
    #[error("{path}: the node cannot start because `pi-region {work}` did not finish. Run the command again")]
    Unfinished { path: PathBuf, work: &'static str },
    /// `format` requires an empty directory.
    #[error(
        "{path} is not empty (it contains {entry}). `pi-region init` and `pi-region restore` need an \
         empty directory"
    )]
    NotEmpty { path: PathBuf, entry: String },
    /// `format` found the marker of a node, or a restore found a member's data.
    #[error(
        "{path} is not empty: it holds a node's data and, by default, its audit trail. {NO_CHANGE}. \
         To run that node: `pi-region serve --config FILE`. If the region is already restored, do not \
         restore it again: that would lose every later write (/usr/share/doc/pi-secrets/operating/backups.md)"
    )]
    HoldsNode { path: PathBuf },
    /// The database or the file `high-water` comes from another data directory than the marker.
    #[error(
        "files from two data directories are mixed: {path} comes from the directory with id {found}, but \
         this directory has id {expected}. Replace the node in the cluster file, or without one with \
         `pi cluster replace-node` (/usr/share/doc/pi-secrets/operating/scaling.md)"
    )]
    Mixed { path: PathBuf, found: String, expected: String },
    /// Another process has the directory open.
    #[error(
        "{path} is locked: another process is using this data directory. Find it with `fuser {}` and \
         stop it",
        pi_types::terminal::shell_path(path)
    )]
    Locked { path: PathBuf },
}

/// A part of a cause's message, and the operator's remedy. The text is matched because RocksDB
/// reports the system's error only as text.
const REMEDIES: [(&str, &str); 6] = [
    (
        "No space left on device",
        "; the disk is full. Free up disk space and restart the node. No data was lost \
         (/usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up)",
    ),
    ("Read-only file system", DISK_FAILS),
    ("Input/output error", DISK_FAILS),
    // RocksDB's errors for a thread that uses the write-ahead log just after another has failed.
    ("Writer has previous error", DISK_FAILS),
    ("Seen error. Skip writing buffer", DISK_FAILS),
    (
        "Corruption: ",
        "; the database is damaged, so this node's data cannot be trusted. Keep the directory for \
         inspection, and replace the node in the cluster file, or without one with `pi cluster replace-node` \
         (/usr/share/doc/pi-secrets/operating/scaling.md)",
    ),
];
const DISK_FAILS: &str = "; the disk is not writable. Fix the disk and restart the node, or replace the \
     node in the cluster file, or without one with `pi cluster replace-node` \
     (/usr/share/doc/pi-secrets/reference/alarms.md#a-disk-fails)";

fn remedy(source: &dyn Display) -> &'static str {
    let message = source.to_string();
    REMEDIES.iter().find(|(word, _)| message.contains(word)).map_or("", |(_, remedy)| remedy)
}

impl Error {
    pub(crate) fn corrupt(place: impl Display, why: impl Display) -> Self {
        Error::Corrupt { place: place.to_string(), why: why.to_string() }
    }

    /// The message, followed by that of its cause.
    pub(crate) fn with_cause(&self) -> String {
        match std::error::Error::source(self) {
            Some(cause) => format!("{self}: {cause}"),
            None => self.to_string(),
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        use io::ErrorKind::{InvalidData, InvalidInput, Other, ResourceBusy, StorageFull};
        let kind = match &error {
            Error::File { source, .. } => source.kind(),
            Error::Rocks { source, .. } => match source.kind() {
                rocksdb::ErrorKind::Corruption => InvalidData,
                _ => Other,
            },
            Error::Corrupt { .. } | Error::BelowHighWater { .. } | Error::LostSynced { .. } => InvalidData,
            Error::Poisoned { .. } => Other,
            Error::NoSpaceToRewrite { .. } => StorageFull,
            Error::Locked { .. } => ResourceBusy,
            // The remaining errors mean that a call broke the rules of `Store`, or named the wrong
            // directory.
            _ => InvalidInput,
        };
        io::Error::new(kind, error)
    }
}
