//! Atomic file replacement for configurations, backups and cached keys: write a temporary file of
//! mode 0600 in the same directory, sync it, rename it, then sync the directory.

use std::fs::{File, OpenOptions, Permissions, remove_file, rename};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// A temporary file that is removed on drop, unless [`Partial::persist`] has renamed it.
pub struct Partial {
    /// The temporary file, open for writing.
    pub file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Partial {
    /// Creates the temporary file for the destination `path`.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".partial-{}", std::process::id()));
        Self::create_at(path.with_file_name(name), path)
    }

    /// Like [`Self::create`], for a destination with one writer. A fixed name for the temporary
    /// file keeps crashes from leaving more and more of them.
    pub fn create_at(temporary: PathBuf, path: &Path) -> io::Result<Self> {
        // An earlier process may have left this file behind.
        let _ = remove_file(&temporary);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;

        // An unusual umask also removes the owner's permissions. Some file systems have no modes.
        let _ = file.set_permissions(Permissions::from_mode(0o600));
        Ok(Self { file, temporary, path: path.to_owned() })
    }

    /// Gives the new file the owner, the mode and, on Linux, the access control list of `original`.
    pub fn copy_access(&self, original: &File) -> io::Result<()> {
        let metadata = original.metadata()?;
        let owned = fchown(&self.file, Some(metadata.uid()), Some(metadata.gid()));

        // After `chown USER`, a file has a group that its owner may be unable to assign. The group
        // of a private file does not matter.
        if metadata.mode() & 0o077 != 0 || self.file.metadata()?.uid() != metadata.uid() {
            owned?;
        }

        // With an ACL, a mode's group bits are only a mask; without one, they grant access. So copy
        // the ACL first. That also sets the mode. Avoid a second chmod: NFS may then drop the ACL.
        crate::platform::copy_acl(original, &self.file)?;
        if self.file.metadata()?.mode() != metadata.mode() {
            self.file.set_permissions(metadata.permissions())?;
        }
        Ok(())
    }

    /// Replaces the destination, so that the new file survives a power cut.
    pub fn persist(self) -> io::Result<()> {
        (&self.file).flush()?;
        self.file.sync_all()?;
        rename(&self.temporary, &self.path)?;
        crate::directory::sync_parent(&self.path)
    }

    /// Changes the destination to `path`, which must be in the same directory.
    pub fn set_destination(&mut self, path: &Path) {
        path.clone_into(&mut self.path);
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // This fails harmlessly after the rename.
        let _ = remove_file(&self.temporary);
    }
}
