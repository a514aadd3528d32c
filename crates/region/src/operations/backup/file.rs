//! A backup file: what it is of, then the state in the frames that snapshots travel in. Knows nothing of nodes or disks.
//!
//! `pibackup`, then messages, each behind its length (4 bytes, little-endian) and its hash (8 bytes, XXH3): first a `BackupHeader`, then
//! `SnapshotFrame`s up to the end, and nothing behind it. The frames number and count themselves (`pi_transport::frames`), the state
//! has a digest of its pairs: of a file that reads to its end no bit is another than it was.

use std::io::{self, Read, Write};
use std::path::Path;

use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::snapshot_frame::{Begin, Frame};
use pi_raft::codec::SnapshotManifest;
use pi_raft::store::StateView;
use pi_raft::{GroupId, codec};
use pi_state::{DigestCheck, Fatal};
use pi_transport::frames::{self, CHUNK_BYTES_MAX, Decoder, Encoder, Progress, Put};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Identity;

/// The format of the files that this build writes and reads.
const FORMAT: u32 = 1;
const MAGIC: &[u8; 8] = b"pibackup";
/// A chunk, and what is around it.
const MESSAGE_BYTES_MAX: usize = CHUNK_BYTES_MAX + 64 * 1024;

/// Why a file is no good backup.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It does not begin as one.
    #[error("this is no backup of Pi Secrets")]
    NotABackup,
    /// A later version wrote it.
    #[error(
        "the backup has format {0}, this build reads {FORMAT}; use the version that wrote it, or a later one"
    )]
    Format(u32),
    /// It is not as it was written, or was not written to its end.
    #[error("the backup is damaged: {0}; use another one")]
    Damaged(String),
    /// It cannot be read, or what it holds cannot be put where it shall go.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Fatal> for Error {
    fn from(fatal: Fatal) -> Self {
        Self::Damaged(fatal.to_string())
    }
}

impl From<codec::Error> for Error {
    fn from(error: codec::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl From<frames::Error> for Error {
    fn from(error: frames::Error) -> Self {
        match error {
            frames::Error::Put(error) => Self::Io(error),
            other => Self::Damaged(other.to_string()),
        }
    }
}

/// Who takes a backup, and when.
pub struct Origin<'a> {
    /// The node.
    pub identity: &'a Identity,
    /// The life of its region's group.
    pub group: GroupId,
    /// Milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// What a backup is of.
#[derive(Clone, Debug, PartialEq)]
pub struct About {
    /// When it was taken, milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The software that took it.
    pub version: String,
    /// The node that took it.
    pub node_id: u64,
    /// The life of the region's group.
    pub group: GroupId,
    /// The region's revision.
    pub revision: u64,
    /// Cluster, region, members, and what the state covers.
    pub manifest: SnapshotManifest,
}

impl std::fmt::Display for About {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { revision, node_id, group, manifest, .. } = self;
        let time = jiff::Timestamp::from_millisecond(self.time_ms).unwrap_or_default();
        write!(f, "region {} of cluster {} at revision {revision}, ", manifest.region, manifest.cluster)?;
        write!(f, "taken by node {node_id} at {time}, {} keys, group {group}", manifest.keys)
    }
}

/// Reads a backup to its end, which checks all of it.
pub fn verify(path: &Path) -> Result<About, Error> {
    Backup::open(io::BufReader::new(std::fs::File::open(path)?))?.pairs(&mut |_, _| Ok(()))
}

/// Writes a frozen state. It is read twice.
pub fn write(view: &dyn StateView, origin: &Origin<'_>, out: &mut dyn Write) -> io::Result<()> {
    let (keys, digest) = view.totals()?;
    let manifest = SnapshotManifest {
        cluster: origin.identity.cluster.to_string(),
        region: origin.identity.region.to_string(),
        meta: view.meta().clone(),
        snapshot_id: String::new(),
        keys,
        digest,
    };
    let begin = Begin { meta: Some(codec::snapshot_to_proto(&manifest)), ..Begin::default() };
    let header = pb::BackupHeader {
        format: FORMAT,
        time_ms: origin.time_ms,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node_id: origin.identity.node_id,
        group: origin.group.to_wire(),
        revision: revision(view)?,
        snapshot: begin.meta.clone(),
    };
    out.write_all(MAGIC)?;
    put(out, &header)?;
    let mut encoder = Encoder::new(&begin);
    let mut send = |frame| put(out, &pb::SnapshotFrame { frame: Some(frame) });
    view.visit(&mut |key, value| match encoder.pair(key, value).map_err(io::Error::other)? {
        Some(frame) => send(frame),
        None => Ok(()),
    })?;
    let (last, end) = encoder.end();
    last.map_or(Ok(()), &mut send)?;
    send(end)?;
    out.flush()
}

/// The region's revision stands in the first pair; the rest is not read.
fn revision(view: &dyn StateView) -> io::Result<u64> {
    let mut revision = None;
    let ended = view.visit(&mut |key, value| {
        let mut first = DigestCheck::default();
        first.add(key, value).map_err(io::Error::other)?;
        revision = Some(first.header().revision);
        Err(io::ErrorKind::BrokenPipe.into())
    });
    revision.map_or_else(|| ended.map(|()| 0), Ok)
}

fn put(out: &mut dyn Write, message: &impl Message) -> io::Result<()> {
    let bytes = message.encode_to_vec();
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_le_bytes())?;
    out.write_all(&xxh3_64(&bytes).to_le_bytes())?;
    out.write_all(&bytes)
}

/// A backup that is being read.
pub struct Backup<R> {
    /// What it is of.
    pub about: About,
    begin: Begin,
    input: R,
}

impl<R: Read> Backup<R> {
    /// Reads what it is of.
    pub fn open(mut input: R) -> Result<Self, Error> {
        let mut magic = [0; MAGIC.len()];
        input.read_exact(&mut magic).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::NotABackup,
            _ => Error::Io(error),
        })?;
        if magic != *MAGIC {
            return Err(Error::NotABackup);
        }
        let header: pb::BackupHeader = take(&mut input)?;
        if header.format != FORMAT {
            return Err(Error::Format(header.format));
        }
        let damaged = |what: &str| Error::Damaged(format!("its header has no {what}"));
        let begin = Begin { meta: header.snapshot, ..Begin::default() };
        let about = About {
            time_ms: header.time_ms,
            version: header.version,
            node_id: header.node_id,
            group: GroupId::from_wire(&header.group).ok_or_else(|| damaged("group"))?,
            revision: header.revision,
            manifest: codec::snapshot_from_proto(begin.meta.as_ref().ok_or_else(|| damaged("snapshot"))?)?,
        };
        Ok(Self { about, begin, input })
    }

    /// Hands each pair of the state to `put`, in order. What was handed on counts for nothing before this has returned.
    pub fn pairs(mut self, put: &mut Put<'_>) -> Result<About, Error> {
        let (mut decoder, mut check) = (Decoder::new(&self.begin), DigestCheck::default());
        let mut unsound = None;
        loop {
            let frame: pb::SnapshotFrame = take(&mut self.input)?;
            let frame: Frame = frame.frame.ok_or_else(|| Error::Damaged("a frame is empty".to_owned()))?;
            let progress = decoder.frame(frame, &mut |key, value| {
                if let Err(fatal) = check.add(key, value) {
                    unsound = Some(fatal);
                }
                put(key, value)
            })?;
            if progress == Progress::Complete {
                break;
            }
        }
        if let Some(fatal) = unsound {
            return Err(fatal.into());
        }
        check.finish()?;
        match self.input.read(&mut [0])? {
            0 => Ok(self.about),
            _ => Err(Error::Damaged("it goes on behind its end".to_owned())),
        }
    }
}

fn take<M: Message + Default>(input: &mut impl Read) -> Result<M, Error> {
    let early = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::Damaged("it ends early".to_owned()),
        _ => Error::Io(error),
    };
    let (mut length, mut hash) = ([0; 4], [0; 8]);
    input.read_exact(&mut length).map_err(early)?;
    input.read_exact(&mut hash).map_err(early)?;
    let length = u32::from_le_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(Error::Damaged(format!(
            "a message of {length} bytes; at most {MESSAGE_BYTES_MAX} are possible"
        )));
    }
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes).map_err(early)?;
    if xxh3_64(&bytes).to_le_bytes() != hash {
        return Err(Error::Damaged("a hash does not hold".to_owned()));
    }
    M::decode(&*bytes).map_err(|error| Error::Damaged(error.to_string()))
}

#[cfg(test)]
mod tests;
