//! A small ext4 image under one node's data directory, which a test can fill or make fail.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use pi_dev::Process;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tempfile::NamedTempFile;

/// The capability that mounting requires (capabilities(7)).
const CAP_SYS_ADMIN: u32 = 21;

/// The reason why this process cannot mount, if any.
pub(crate) fn may_not_mount() -> Option<&'static str> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let rights = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let rights = rights.and_then(|rights| u64::from_str_radix(rights.trim(), 16).ok()).unwrap_or(0);
    (rights >> CAP_SYS_ADMIN & 1 == 0)
        .then_some("this process may not mount: run as root, outside of a container")
}

/// A mounted image. Declare it before its cluster, so that the cluster is dropped first.
pub struct SmallDisk {
    /// The node's data directory.
    mount: PathBuf,
    image: NamedTempFile,
}

impl SmallDisk {
    /// The reason why this machine cannot mount an image, if any.
    #[must_use]
    pub fn skip_reason() -> Option<&'static str> {
        if !Path::new("/dev/loop-control").exists() {
            return Some("this machine has no loop devices");
        }
        may_not_mount()
    }

    /// Moves a stopped node's data to a new disk of `mib` MiB.
    ///
    /// # Errors
    /// A command fails.
    pub fn under(node: &Process, mib: u64) -> Result<Self> {
        let (mount, before) = (node.dir.join("data"), node.dir.join("data-before"));
        let image = NamedTempFile::new()?;
        image.as_file().set_len(mib << 20)?;
        // Reserve no blocks for root, because the test's nodes run as root.
        run("mkfs.ext4", &["-q", "-m", "0"], &[image.path()])?;
        fs::rename(&mount, &before)?;
        fs::create_dir(&mount)?;
        let disk = Self { mount, image };
        disk.mount()?;
        run("cp", &["-a"], &[&before.join("."), &disk.mount])?;
        // The original was synced, so the copy must survive a disk failure too.
        run("sync", &["-f"], &[&disk.mount])?;
        fs::remove_dir_all(&before)?;
        Ok(disk)
    }

    fn mount(&self) -> Result<()> {
        run("mount", &["-o", "loop,errors=remount-ro"], &[self.image.path(), &self.mount])
    }

    /// Allocates the free space, but no reserve that a node releases meanwhile.
    ///
    /// # Errors
    /// The disk could not be filled.
    pub fn fill(&self) -> Result<()> {
        let filler = File::options().create(true).append(true).open(self.filler())?;
        let end = filler.metadata()?.len() + self.free()?;
        let mut step = 64 << 20;
        while step >= 4_096 {
            let len = filler.metadata()?.len();
            if len + step > end || fallocate(&filler, FallocateFlags::empty(), len, step).is_err() {
                step /= 2;
            }
        }

        let left = end.saturating_sub(filler.metadata()?.len()).min(self.free()?);
        ensure!(left < 1 << 20, "{left} bytes are left");
        Ok(())
    }

    /// Frees the space that [`Self::fill`] allocated.
    ///
    /// # Errors
    /// The disk was not filled.
    pub fn make_room(&self) -> Result<()> {
        Ok(fs::remove_file(self.filler())?)
    }

    /// Free space in bytes.
    ///
    /// # Errors
    /// `statvfs` fails.
    pub fn free(&self) -> Result<u64> {
        let stat = statvfs(&self.mount)?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    /// Triggers a file system error, upon which the kernel remounts the disk read-only.
    ///
    /// # Errors
    /// The kernel does not offer the trigger.
    pub fn fail(&self) -> Result<()> {
        let mounts = fs::read_to_string("/proc/mounts")?;
        let mount = self.mount.display().to_string();
        let device =
            mounts.lines().find_map(|line| line.split_once(' ').filter(|(_, rest)| rest.starts_with(&mount)));
        let Some(device) = device.and_then(|(device, _)| device.strip_prefix("/dev/")) else {
            bail!("{mount} is not mounted");
        };
        let trigger = format!("/sys/fs/ext4/{device}/trigger_fs_error");
        fs::write(&trigger, "a test").with_context(|| trigger)
    }

    /// Runs `e2fsck` and remounts the disk.
    ///
    /// # Errors
    /// The disk is in use.
    pub fn repair(&self) -> Result<()> {
        run("umount", &[], &[&self.mount])?;
        // Exit code 1 means that errors were corrected.
        let checked = Command::new("e2fsck").arg("-fp").arg(self.image.path()).output()?;
        ensure!(checked.status.code().is_some_and(|code| code <= 1), "{checked:?}");
        self.mount()
    }

    fn filler(&self) -> PathBuf {
        self.mount.join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(run("umount", &["-l"], &[&self.mount]));
        if !std::thread::panicking() {
            // The mount kept the cluster from removing its directory.
            let all = std::env::temp_dir();
            let ours = self.mount.ancestors().find(|dir| dir.parent() == Some(all.as_path()));
            drop(ours.map(fs::remove_dir_all));
        }
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) -> Result<()> {
    let output = Command::new(program).args(options).args(paths).output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
