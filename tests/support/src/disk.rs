//! A disk that can fill up, fail, stall or lose power. Requires root.
//!
//! The disk is an ext4 image on a loop device. `xfs_io shutdown` stops the file system without
//! flushing it, as the kernel's file system tests do, so unsynced data is lost. The image is
//! unlinked and the device detaches on last close, so a crashed run leaves nothing behind.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::privileges::may_not_mount;
use crate::run;

/// The file that fills the disk.
const FILLER: &str = "filler";

/// The free space of the file system at `mount`.
pub(crate) fn free_bytes(mount: &Path) -> Result<u64> {
    let stat = statvfs(mount)?;
    Ok(stat.f_bavail * stat.f_frsize)
}

/// A mounted loop device; unmounted on drop. Drop it after the processes that use it.
pub struct Disk {
    device: PathBuf,
    _held: File,
    mount: PathBuf,
    /// The directory to remove on drop, unless the test fails.
    cluster_dir: Option<PathBuf>,
}

impl Disk {
    /// The reason why this machine cannot mount a disk, if any.
    pub fn skip_reason() -> Option<&'static str> {
        if !Path::new("/dev/loop-control").exists() {
            return Some("this machine has no loop devices");
        }
        let cannot_format = || run(Command::new("mkfs.ext4").arg("-V")).is_err();
        may_not_mount().or_else(|| cannot_format().then_some("the package e2fsprogs is not installed"))
    }

    /// Fails if the program for [`Self::cut_power`] is missing.
    pub fn require_power_cuts() -> Result<()> {
        run(Command::new("xfs_io").arg("-V")).map(drop)
    }

    /// Creates an empty, sparse disk of `mib` MiB and mounts it.
    pub fn mount(at: &Path, mib: u64) -> Result<Self> {
        let image = tempfile::NamedTempFile::new()?;
        image.as_file().set_len(mib << 20)?;
        // Reserve no blocks for root, because the tests' nodes run as root.
        run(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(image.path()))?;

        let device = run(Command::new("losetup").args(["--find", "--show"]).arg(image.path()))?;
        let device = PathBuf::from(device.trim());
        let held = File::open(&device)?;
        // The detach takes effect on last close.
        run(Command::new("losetup").arg("--detach").arg(&device))?;

        let disk = Self { device, _held: held, mount: at.to_owned(), cluster_dir: None };
        disk.attach()?;
        Ok(disk)
    }

    /// Moves the directory `data` of a stopped node to a new disk. The mount keeps the cluster from
    /// removing `cluster_dir`, so the disk does that when it is dropped.
    pub fn under(data: &Path, mib: u64, cluster_dir: &Path) -> Result<Self> {
        let before = data.with_extension("before");
        fs::rename(data, &before)?;
        let mut disk = Self::mount(data, mib)?;

        run(Command::new("cp").arg("-a").arg(before.join(".")).arg(data))?;
        // The original was synced, so the copy must survive a disk failure too.
        disk.run("sync", &["-f"])?;
        fs::remove_dir_all(&before)?;

        disk.cluster_dir = Some(cluster_dir.to_owned());
        Ok(disk)
    }

    /// Free space in bytes.
    pub fn free(&self) -> Result<u64> {
        free_bytes(&self.mount)
    }

    /// Like [`Self::try_to_fill`], but fails if 1 MiB is left.
    pub fn fill(&self) -> Result<()> {
        let left = self.try_to_fill()?;
        ensure!(left < 1 << 20, "{left} bytes are left");
        Ok(())
    }

    /// Allocates the free space, but no reserve that a node releases meanwhile. Returns how many
    /// bytes of it are left, because busy nodes may allocate and free space at the same time.
    pub fn try_to_fill(&self) -> Result<u64> {
        let filler = File::options().create(true).append(true).open(self.mount.join(FILLER))?;
        let end = filler.metadata()?.len() + self.free()?;
        let mut step = 64 << 20;
        while step >= 4_096 {
            let len = filler.metadata()?.len();
            if len + step > end || fallocate(&filler, FallocateFlags::empty(), len, step).is_err() {
                step /= 2;
            }
        }

        Ok(end.saturating_sub(filler.metadata()?.len()).min(self.free()?))
    }

    /// Frees the space that [`Self::fill`] allocated.
    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_file(self.mount.join(FILLER))?)
    }

    /// Triggers a file system error, upon which the kernel remounts the disk read-only.
    pub fn fail(&self) -> Result<()> {
        let trigger =
            format!("/sys/fs/ext4/{}/trigger_fs_error", self.device.strip_prefix("/dev")?.display());
        fs::write(&trigger, "a test").context(trigger)
    }

    /// Runs `e2fsck` and remounts the disk. No process may have files open on it.
    pub fn repair(&self) -> Result<()> {
        self.unmount()?;
        // Exit code 1 means that errors were corrected.
        let checked = Command::new("e2fsck").arg("-fp").arg(&self.device).output()?;
        ensure!(checked.status.code().is_some_and(|code| code <= 1), "{checked:?}");
        self.attach()
    }

    /// Blocks all writes.
    pub fn stall(&self) -> Result<()> {
        self.run("fsfreeze", &["--freeze"])
    }

    /// Unblocks writes after [`Self::stall`].
    pub fn resume(&self) -> Result<()> {
        self.run("fsfreeze", &["--unfreeze"])
    }

    /// Stops all writes immediately and discards unsynced data.
    pub fn cut_power(&self) -> Result<()> {
        self.run("xfs_io", &["-x", "-c", "shutdown"])
    }

    /// Remounts the disk after a power cut. Waits briefly for processes to close their files on it.
    pub async fn restore_power(&self) -> Result<()> {
        let mut left = 100;
        while let Err(error) = self.unmount() {
            left -= 1;
            ensure!(left > 0, "{error:#}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.attach()
    }

    /// Copies the content to a plain directory, which replaces the mount point on drop.
    pub fn keep(&self) -> Result<()> {
        run(Command::new("cp").arg("-a").arg(&self.mount).arg(self.copy())).map(drop)
    }

    fn copy(&self) -> PathBuf {
        self.mount.with_extension("kept")
    }

    /// Unmounts the disk in all mount namespaces. One that a concurrent test has created meanwhile
    /// has a copy of the mount, which keeps the file system open until the mount point is removed.
    fn unmount(&self) -> Result<()> {
        self.run("umount", &[])?;
        Ok(fs::remove_dir(&self.mount)?)
    }

    fn attach(&self) -> Result<()> {
        fs::create_dir_all(&self.mount)?;
        run(Command::new("mount").args(["-o", "errors=remount-ro"]).args([&self.device, &self.mount]))
            .map(drop)
    }

    /// Runs a program with the mount point as its last argument.
    fn run(&self, program: &str, options: &[&str]) -> Result<()> {
        run(Command::new(program).args(options).arg(&self.mount)).map(drop)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        _ = self.run("umount", &["--lazy"]);
        _ = fs::remove_dir(&self.mount);
        _ = fs::rename(self.copy(), &self.mount);

        // The mount blocked the removal of the directories above it.
        _ = self.mount.parent().map(fs::remove_dir);
        if !std::thread::panicking() {
            _ = self.cluster_dir.as_ref().map(fs::remove_dir_all);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_disk_is_repaired_while_another_mount_namespace_has_a_copy_of_its_mount() {
        if let Some(reason) = Disk::skip_reason() {
            return pi_test_report::skip(reason);
        }
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().join("disk");
        let disk = Disk::mount(&at, 16).unwrap();

        // The shell reports that its namespace exists, and then runs until its input ends.
        let mut other = Command::new("unshare");
        other.args(["--mount", "sh", "-c", "echo; cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut other = other.spawn().unwrap();
        other.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        disk.fail().unwrap();
        fs::write(at.join("file"), "text").unwrap_err();
        let repaired = disk.repair();
        other.wait().unwrap();
        repaired.unwrap();
        fs::write(at.join("file"), "text").unwrap();
    }

    #[tokio::test]
    async fn a_power_cut_loses_only_unsynced_data() {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().join("disk");
        let disk = match Disk::require_power_cuts().and_then(|()| Disk::mount(&at, 1_024)) {
            Ok(disk) => disk,
            Err(error) => return pi_test_report::skip(&format!("{error:#}")),
        };
        let mut file = File::create(at.join("log")).unwrap();
        file.write_all(b"synced").unwrap();
        file.sync_all().unwrap();
        file.write_all(b", and not").unwrap();
        File::create(at.join("new")).unwrap();
        disk.cut_power().unwrap();
        assert!(file.write_all(b"too late").and_then(|()| file.sync_all()).is_err());
        drop(file);
        disk.restore_power().await.unwrap();
        assert_eq!(fs::read(at.join("log")).unwrap(), b"synced");
        assert!(!at.join("new").exists());

        disk.fill().unwrap();
        let full = fs::write(at.join("more"), vec![1; 100_000]).unwrap_err();
        assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
        disk.make_room().unwrap();
        fs::write(at.join("more"), vec![1; 100_000]).unwrap();
        drop(disk);
        assert!(!at.exists());
    }
}
