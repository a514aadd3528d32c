//! Files that hold keys, and syncing of directories.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// Writes and syncs a new file that only its owner can ever read. Never replaces a file.
pub fn create_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    // An unusual umask also removes the owner's permissions.
    file.set_permissions(Permissions::from_mode(0o600))
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        // A partial file would make the next attempt fail.
        .inspect_err(|_| _ = fs::remove_file(path))
}

/// Makes the creation, renaming and removal of a directory's files durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
