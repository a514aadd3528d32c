//! A disk for a region's nodes that can lose power, stall or fill up. Requires root.
//!
//! The disk is an ext4 image on a loop device. `xfs_io shutdown` stops the file system without
//! flushing it, as the kernel's file system tests do, so unsynced data is lost. The image is
//! unlinked and the device detaches on last close, so a crashed run leaves nothing behind.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// Size of the sparse image.
const BYTES: u64 = 8 << 30;
/// Name prefix of the files that fill the disk.
const FILLER: &str = "filler";

/// A mounted loop device; unmounted on drop.
pub struct Disk {
    device: PathBuf,
    _held: File,
    mount: PathBuf,
}

impl Disk {
    /// Creates an empty disk and mounts it.
    ///
    /// # Errors
    /// The process may not mount, or a required program is missing.
    pub fn mount(at: &Path) -> Result<Self> {
        let image = tempfile::NamedTempFile::new()?;
        image.as_file().set_len(BYTES)?;
        let device = run("losetup", ["--find".as_ref(), "--show".as_ref(), image.path()])?;
        let device = PathBuf::from(device.trim());
        let held = File::open(&device)?;
        // The detach takes effect on last close.
        run("losetup", ["--detach".as_ref(), device.as_path()])?;
        run("mkfs.ext4", ["-q".as_ref(), "-m0".as_ref(), device.as_path()])?;
        // Fail early if `xfs_io` is missing.
        run("xfs_io", ["-V".as_ref()])?;
        fs::create_dir_all(at)?;
        let disk = Self { device, _held: held, mount: at.to_owned() };
        run("mount", [disk.device.as_path(), at])?;
        Ok(disk)
    }

    /// Stops all writes immediately and discards unsynced data.
    ///
    /// # Errors
    /// `xfs_io` fails.
    pub fn cut_power(&self) -> Result<()> {
        run("xfs_io", ["-x".as_ref(), "-c".as_ref(), "shutdown".as_ref(), self.mount.as_path()]).map(drop)
    }

    /// Remounts the disk after a power cut.
    ///
    /// # Errors
    /// A process still has files open on it.
    pub async fn restore_power(&self) -> Result<()> {
        let mut left = 100;
        while let Err(error) = run("umount", [self.mount.as_path()]) {
            // The observer may have a file open briefly.
            left -= 1;
            ensure!(left > 0, "{error:#}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        run("mount", [self.device.as_path(), self.mount.as_path()]).map(drop)
    }

    /// Blocks all writes.
    ///
    /// # Errors
    /// `fsfreeze` fails.
    pub fn stall(&self) -> Result<()> {
        run("fsfreeze", ["--freeze".as_ref(), self.mount.as_path()]).map(drop)
    }

    /// Unblocks writes after [`Self::stall`].
    ///
    /// # Errors
    /// The disk is not stalled.
    pub fn resume(&self) -> Result<()> {
        run("fsfreeze", ["--unfreeze".as_ref(), self.mount.as_path()]).map(drop)
    }

    /// Allocates all free space.
    ///
    /// # Errors
    /// The free space cannot be determined.
    pub fn fill(&self) -> Result<()> {
        let free = run("df", ["--output=avail".as_ref(), "-B1".as_ref(), self.mount.as_path()])?;
        let free = free.lines().last().context("df printed nothing")?.trim().to_owned();
        // Nodes write concurrently, so halve the size whenever an allocation fails.
        let mut part: u64 = free.parse()?;
        for number in 0.. {
            let file = self.mount.join(format!("{FILLER}-{number}"));
            let length = part.to_string();
            if run("fallocate", ["-l".as_ref(), length.as_ref(), file.as_path()]).is_err() {
                part /= 2;
            }
            if part < 4_096 {
                break;
            }
        }
        Ok(())
    }

    /// Frees the space that [`Self::fill`] allocated.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub fn empty(&self) -> Result<()> {
        for entry in fs::read_dir(&self.mount)? {
            let path = entry?.path();
            if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(FILLER)) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Copies the content to a plain directory, which replaces the mount point on drop.
    ///
    /// # Errors
    /// The copy fails.
    pub fn keep(&self) -> Result<()> {
        run("cp", ["-a".as_ref(), self.mount.as_path(), self.copy().as_path()]).map(drop)
    }

    fn copy(&self) -> PathBuf {
        self.mount.with_extension("kept")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run("umount", ["--lazy".as_ref(), self.mount.as_path()]);
        let _ = fs::remove_dir(&self.mount);
        let _ = fs::rename(self.copy(), &self.mount);
        // The mount blocked the removal of the cluster's directory. Remove it if it is empty.
        let _ = self.mount.parent().map(fs::remove_dir);
    }
}

/// Runs a program that must succeed, and returns its output.
fn run<'a>(program: &str, arguments: impl IntoIterator<Item = &'a Path>) -> Result<String> {
    let output =
        Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program}: {}", stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    async fn a_power_cut_loses_only_unsynced_data() {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().join("disk");
        let disk = match Disk::mount(&at) {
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
        disk.empty().unwrap();
        fs::write(at.join("more"), vec![1; 100_000]).unwrap();
        drop(disk);
        assert!(!at.exists());
    }
}
