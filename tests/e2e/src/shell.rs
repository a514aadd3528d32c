//! Runs command lines in `sh` as a new tenant, in a home directory of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pi_dev::Cluster;
use pi_test_support::preload;
use tempfile::TempDir;

use crate::command::{execute, path_with_programs};
use crate::files::root;
use crate::mask::Mask;
use crate::{CommandOutput, shared, tenant};

/// Gives `work` the shell of a new tenant of the shared cluster.
pub async fn with_cluster(work: impl FnOnce(&Shell) + Send + 'static) {
    on_cluster(&shared().await.unwrap(), work).await;
}

/// Gives `work` the shell of a new tenant of `cluster`.
pub async fn on_cluster(cluster: &Cluster, work: impl FnOnce(&Shell) + Send + 'static) {
    let cluster_dir = cluster.spec().dir.clone();
    let mut shell = Shell::unconfigured();
    cluster.tenant_keys(&shell.tenant).await.unwrap();

    let run = move || {
        shell.log_in(&cluster_dir);
        work(&shell);
    };
    tokio::task::spawn_blocking(run).await.unwrap();
}

/// The environment of command lines. Its `$HOME` has a copy of `tests/e2e/command_lines/files`.
pub struct Shell {
    home: TempDir,
    /// The value of `$TENANT`.
    tenant: String,
    /// The library that lets a busy machine meet the timeouts of `pi` and the plugins.
    slow_clock: PathBuf,
    _slow_clock_dir: TempDir,
    /// Masks the values that belong to this shell, such as its directory.
    pub mask: Mask,
}

impl Shell {
    /// A shell without a configuration.
    pub fn unconfigured() -> Self {
        let home = tempfile::tempdir().unwrap();
        for file in fs::read_dir(root().join("tests/e2e/command_lines/files")).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), home.path().join(file.file_name())).unwrap();
        }

        let tenant = tenant("lines");
        let mut mask = Mask::default();
        mask.add(&tenant, "<tenant>");
        mask.add(home.path().to_str().unwrap(), "<home>");
        mask.add(env!("CARGO_PKG_VERSION"), "<version>");

        let dir = tempfile::tempdir().unwrap();
        let clients = [&preload::PLUGINS[..], &["pi"]].concat();
        let slow_clock = preload::slow_clock(dir.path(), &clients).unwrap();
        Self { home, tenant, slow_clock, _slow_clock_dir: dir, mask }
    }

    /// Copies the configuration of a cluster, and sets the tenant's keys in it.
    fn log_in(&mut self, cluster_dir: &Path) {
        let dir = cluster_dir.to_str().unwrap();
        self.mask.add(dir, "<cluster>");

        self.execute(&format!(
            "mkdir .pi && cp '{dir}/config' .pi && \
             pi config set-credentials tenant --from-file '{dir}'/keys/tenant-$TENANT.yaml"
        ))
        .succeeded();
    }

    /// Runs a line in `sh`, with empty input.
    pub fn execute(&self, line: &str) -> CommandOutput {
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.home.path()).env_clear();
        command.env("PATH", path_with_programs()).env("HOME", self.home.path());
        command.env("LD_PRELOAD", &self.slow_clock).envs([pi_test_report::CLOSED_PROXY]);
        execute(command.env("TENANT", &self.tenant).env("COLUMNS", "100"))
    }
}
