//! Receives a snapshot into sorted files under `incoming/`, with one block of it in memory.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::{fs, io};

use pi_raft::store::{ReceivedSnapshot, StateReceiver};
use pi_raft::types::SnapshotMeta;
use rocksdb::SstFileWriter;

use super::database::{Database, failed_to};
use super::options;
use crate::digest::StreamCheck;
use crate::error::Result;
use crate::files::{at, remove_dir, sync_dir, sync_file};

/// Static, because a writer borrows its options for as long as it lives.
static FILE_OPTIONS: LazyLock<rocksdb::Options> = LazyLock::new(options::snapshot_file);

pub(super) struct Receiver {
    check: StreamCheck,
    dir: PathBuf,
    file: Option<OpenFile>,
    closed_files: u64,
    file_bytes_max: usize,
    /// Removes `dir` when dropped. Its metadata is set by `finish`.
    snapshot: ReceivedSnapshot,
}

struct OpenFile {
    path: PathBuf,
    writer: SstFileWriter<'static>,
    bytes: usize,
}

impl Receiver {
    pub(super) fn new(database: &Database, number: u64) -> Result<Self> {
        let dir = database.layout.incoming.join(number.to_string());
        remove_dir(&dir)?;
        fs::create_dir_all(&dir).map_err(at("create", &dir))?;
        sync_dir(&database.layout.incoming)?;
        let file_bytes_max = database.setup.options.snapshot_file_bytes;
        let snapshot = ReceivedSnapshot { meta: Default::default(), dir: Some(dir.clone()), pairs: vec![] };
        Ok(Self { check: StreamCheck::default(), dir, file: None, closed_files: 0, file_bytes_max, snapshot })
    }

    fn close_file(&mut self) -> Result<()> {
        let Some(mut file) = self.file.take() else { return Ok(()) };
        file.writer.finish().map_err(failed_to("finish a received snapshot", &file.path))?;
        self.closed_files += 1;
        sync_file(&file.path)
    }
}

impl StateReceiver for Receiver {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.check.add(key, value)?;
        if self.file.as_ref().is_some_and(|file| file.bytes >= self.file_bytes_max) {
            self.close_file()?;
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let path = self.dir.join(format!("{:08}.sst", self.closed_files));
                let writer = SstFileWriter::create(&FILE_OPTIONS);
                writer.open(&path).map_err(failed_to("write a received snapshot", &path))?;
                self.file.insert(OpenFile { path, writer, bytes: 0 })
            }
        };
        file.bytes += key.len() + value.len();
        Ok(file.writer.put(key, value).map_err(failed_to("write a received snapshot", &file.path))?)
    }

    fn finish(
        mut self: Box<Self>,
        meta: SnapshotMeta,
        keys: u64,
        digest: [u8; 16],
    ) -> io::Result<ReceivedSnapshot> {
        self.close_file()?;
        self.check.finish(keys, digest)?;
        sync_dir(&self.dir)?;
        self.snapshot.meta = meta;
        Ok(self.snapshot)
    }
}
