//! The layout of a data directory, its lock, and durable file operations.
//!
//! | path | purpose |
//! |---|---|
//! | `LOCK` | held while a process uses the directory; synced to time the disk |
//! | `marker.json` | names the node that owns the data ([`crate::marker`]) |
//! | `FORMATTING` | exists until `format` has finished |
//! | `high-water` | the acknowledged vote and log end ([`crate::high_water`]) |
//! | `db/` | the RocksDB database |
//! | `incoming/` | snapshots being received; removed at open |
//! | `reserve` | preallocated space, released so that an open works on a full disk |
//! | `.before-restore/` | earlier data that an operator has set aside; never read or changed |
//! | `.set-aside/` | the data of earlier nodes, which `pi-region install --set-aside` has moved |
//! | `restored-from` | names the backup that `pi-region restore` has filled the directory with |
//! | `restored-amendments` | the restore's changes to credentials, until the audit trail has them |
//! | `restored-damage` | the number of payloads that did not open in that restore |

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::error::{Error, Result};

/// The limit of [`read_small`]. The marker, its largest file, has about 200 bytes.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// Reads a file of one line, such as the marker.
pub(crate) fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(SMALL_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > SMALL_BYTES_MAX {
        return Err(io::Error::other(format!("the content exceeds the limit of {SMALL_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// The paths of one data directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
    pub(crate) lock: PathBuf,
    pub(crate) marker: PathBuf,
    pub(crate) formatting: PathBuf,
    pub(crate) high_water: PathBuf,
    pub(crate) db: PathBuf,
    pub(crate) incoming: PathBuf,
    pub(crate) reserve: PathBuf,
}

impl Layout {
    pub(crate) fn of(root: &Path) -> Self {
        Layout {
            root: root.to_owned(),
            lock: root.join("LOCK"),
            marker: root.join("marker.json"),
            formatting: root.join("FORMATTING"),
            high_water: root.join("high-water"),
            db: root.join("db"),
            incoming: root.join("incoming"),
            reserve: root.join("reserve"),
        }
    }
}

/// Adds the action and the path to an I/O error.
pub(crate) fn at<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Error + 'a {
    move |source| Error::File { action, path: path.to_owned(), source }
}

/// Locks the directory without waiting, until the file is dropped or the process exits.
pub(crate) fn lock(path: &Path) -> Result<File> {
    let file = open_or_create(path).map_err(at("open the lock file", path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::Locked { path: path.to_owned() }),
        Err(TryLockError::Error(source)) => Err(at("lock", path)(source)),
    }
}

fn open_or_create(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(false).write(true).open(path)
}

pub(crate) fn is_absent(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

pub(crate) fn list(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(at("list", dir))
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(at("sync the directory", dir))
}

/// Makes a file's content durable.
pub(crate) fn sync_file(path: &Path) -> Result<()> {
    File::open(path).and_then(|file| file.sync_all()).map_err(at("sync", path))
}

/// Overwrites the first byte of the lock file and syncs it. The sync of an unchanged file may not
/// reach the disk.
pub(crate) fn probe(lock: &Path) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(lock)?;
    file.write_all(b"\n")?;
    file.sync_data()
}

/// Durably replaces a file. A crash leaves either the old content or the new one.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary).map_err(at("create", &temporary))?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(at("write", &temporary))?;
    fs::rename(&temporary, path).map_err(at("rename the temporary file", path))?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Removes a directory recursively, if it exists.
pub(crate) fn remove_dir(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(source) if !is_absent(&source) => Err(at("remove", dir)(source)),
        _ => Ok(()),
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(source) if !is_absent(&source) => Err(at("remove", path)(source)),
        _ => Ok(()),
    }
}

/// Bytes an unprivileged process may still write to the file system that holds `dir`.
pub(crate) fn free_bytes(dir: &Path) -> Result<u64> {
    let stat = rustix::fs::statvfs(dir).map_err(|errno| at("check free disk space", dir)(errno.into()))?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Preallocates a file of exactly `bytes`; 0 removes it. If it cannot grow, it keeps its size.
pub(crate) fn reserve_space(path: &Path, bytes: u64) -> Result<()> {
    if bytes == 0 {
        return remove_file(path);
    }

    let file = open_or_create(path).map_err(at("create", path))?;
    let before = file.metadata().map_err(at("read file metadata", path))?.len();
    if before >= bytes {
        return file.set_len(bytes).map_err(at("truncate", path));
    }

    let Err(errno) = fallocate(&file, FallocateFlags::empty(), 0, bytes) else { return Ok(()) };
    // Release a partial allocation: no caller would know that it holds that space.
    file.set_len(before).map_err(at("truncate", path))?;
    if errno != Errno::OPNOTSUPP {
        return Err(at("reserve disk space", path)(errno.into()));
    }

    tracing::warn!(
        "data_dir is on a file system that cannot preallocate space. If the disk fills up, the node may fail \
         to start"
    );
    Ok(())
}
