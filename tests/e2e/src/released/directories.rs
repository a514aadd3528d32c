//! The cluster directory of a release, and the machines that it installed.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use tempfile::TempDir;

use super::Fixture;
use crate::command::{execute, program};
use crate::files::{Files, assert_unchanged, files_below};
use crate::{CommandOutput, Exit};

const HOSTS: [&str; 3] = ["127.0.4.1", "127.0.4.2", "127.0.4.3"];

/// What `tests/e2e/fixtures/add-cluster-directories.sh` recorded, unpacked.
pub struct Directories {
    dir: TempDir,
    fixture: Fixture,
    /// The library that sets the clock back, so that no certificate is due. Compiled on first use.
    clock: OnceLock<PathBuf>,
}

impl Directories {
    /// The directories of a version, such as `0.4.0`.
    pub fn of(version: &str) -> Self {
        let (fixture, dir) = (Fixture::of(version), tempfile::tempdir().unwrap());
        fixture.unpack_generated(dir.path());
        Self { dir, fixture, clock: OnceLock::new() }
    }

    /// A path in the archive, such as `machines/keys`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs the current `generate` in the cluster directory `dir`, and checks that `keys` keeps
    /// all its files unchanged.
    pub fn generate(&self, dir: &str) {
        let keys = files_below(&self.path(dir).join("keys"));

        self.pi_region(dir, &["generate", "cluster.toml"]).succeeded();
        assert_unchanged(&keys);
    }

    /// Runs the current `install` for every host, below `roots`. It must warn of nothing.
    pub fn install(&self, roots: &str) {
        for host in HOSTS {
            let (root, file) = (format!("{roots}/{host}"), format!("../../machines/hosts/{host}"));
            fs::create_dir_all(self.path(&root)).unwrap();

            let installed = self.pi_region(&root, &["install", &file, "--root", "/proc/self/cwd"]);
            assert!(installed.code == Exit::Success && !installed.err.contains("warning"), "{installed:?}");
        }
    }

    /// Runs the current `pi-region` in a directory of the archive, with the release's clock.
    pub fn pi_region(&self, dir: &str, args: &[&str]) -> CommandOutput {
        let clock = self.clock.get_or_init(|| self.fixture.compile_clock(self.dir.path()));
        execute(program("pi-region").args(args).current_dir(self.path(dir)).env("LD_PRELOAD", clock))
    }

    /// The keys and certificates that are installed below `roots`.
    pub fn installed_keys(&self, roots: &str) -> Files {
        let mut files = files_below(&self.path(roots));
        files.retain(|path, _| path.extension().is_some_and(|it| it == "key" || it == "keys" || it == "crt"));
        assert_eq!(files.keys().filter(|path| path.ends_with("seal.keys")).count(), HOSTS.len());
        files
    }
}
