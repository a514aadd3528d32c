//! The writer of the files that `pi` edits: its own configuration, and that of Docker or Podman.
//!
//! **Invariant:** a file is replaced in one step or not at all. It keeps its mode, its owner and
//! its ACL, and symbolic links to it stay links. Concurrent runs lose none of each other's changes.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use pi_runtime::files::parent_dir;
use pi_runtime::partial::Partial;

/// The size up to which `pi` and the plugins read a configuration.
const FILE_BYTES_MAX: usize = 1024 * 1024;
/// The longest chain of symbolic links that Linux follows.
const LINKS_MAX: usize = 40;
/// An edit takes milliseconds, but any program that can read a directory can keep it locked.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// A file that no other run of `pi` edits while this value exists. The file need not exist.
pub(crate) struct UserFile {
    /// The file's path, after following symbolic links.
    pub target: PathBuf,
    original: Option<File>,
    /// The locked directory. A lock on the file itself would end with its replacement.
    _lock: Option<File>,
}

impl UserFile {
    /// Creates the file's directory, and waits for other edits. Read the file only after this call.
    pub(crate) fn lock(path: &Path) -> io::Result<Self> {
        let target = follow_links(path)?;
        let directory = parent_dir(&target);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let lock = lock_directory(directory)?;

        let original = match target.try_exists()? {
            false => None,
            true if target.is_file() => Some(File::open(&target)?),
            true => return Err(io::Error::other("it is not a regular file")),
        };
        Ok(Self { target, original, _lock: lock })
    }

    /// Writes the future content of `path`, for the users who can access this file. `path` is this
    /// file or one beside it, and is unchanged until [`Partial::persist`].
    pub(crate) fn prepare(&self, path: &Path, content: &[u8]) -> io::Result<Partial> {
        if content.len() > FILE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "it would have {} bytes, and pi reads at most {FILE_BYTES_MAX}. Remove unused entries from it",
                content.len()
            )));
        }

        let mut partial = Partial::create(path)?;
        if let Some(original) = &self.original {
            partial.copy_access(original).map_err(|cause| {
                let cause = pi_client::plain(&cause);
                io::Error::other(format!("its owner and permissions cannot be kept ({cause})"))
            })?;
        }
        partial.file.write_all(content)?;
        Ok(partial)
    }
}

/// Returns `None` if the directory is not readable, or its file system has no locks.
fn lock_directory(path: &Path) -> io::Result<Option<File>> {
    let Ok(directory) = File::open(path) else { return Ok(None) };

    // The system call has no time limit, so a thread makes it.
    let (sender, locked) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || sender.send(directory.lock().is_ok().then_some(directory)))?;
    locked.recv_timeout(LOCK_TIMEOUT).map_err(|_| {
        io::Error::other(format!(
            "another program has kept {} locked for {LOCK_TIMEOUT:?}. Repeat the command when it has finished",
            path.display()
        ))
    })
}

/// The file that `path` leads to. It need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path = parent_dir(&path).join(target);
    }
    Err(io::Error::other("too many levels of symbolic links"))
}
