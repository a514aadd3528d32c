//! A small file system in memory. Unlike on a [disk](crate::disk), its free space is exact.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use crate::disk::free_bytes;
use crate::run;

/// A tmpfs that is unmounted on drop.
pub struct Tmpfs(tempfile::TempDir);

impl Tmpfs {
    /// Mounts `mib` MiB. Returns `None` if this process may not mount.
    pub fn of(mib: u64) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={mib}m");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path())).ok()?;
        Some(Self(dir))
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Uses up all space but `bytes`.
    pub fn leave_free(&self, bytes: u64) {
        // Creating the file frees what an earlier call took.
        let filler = File::create(self.path().join("filler")).unwrap();
        fallocate(&filler, FallocateFlags::empty(), 0, free_bytes(self.path()).unwrap() - bytes).unwrap();
        assert_eq!(free_bytes(self.path()).unwrap(), bytes);
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // A lazy unmount also works while files are open.
        _ = run(Command::new("umount").arg("-l").arg(self.path()));
    }
}
