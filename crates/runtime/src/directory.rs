//! Finds and syncs the directory of a file.

use std::fs::File;
use std::io;
use std::path::Path;

/// Makes the creation, renaming and removal of a directory's files durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// The directory that contains `path`. For a bare file name, that is `.`.
pub fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.is_empty()).unwrap_or(Path::new("."))
}

/// Makes the name of a file durable after it was created or renamed.
///
/// Does nothing in a directory that this user may write but not read, or on a file system that
/// cannot sync directories. The file itself is complete in both cases.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    match sync_dir(parent_dir(path)) {
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => Ok(()),
        synced => synced,
    }
}
