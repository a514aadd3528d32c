//! Runs `pi`, the credential plugins and `pi-region` commands as child processes.

use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use pi_dev::{Cluster, Keys, Process, bin_dir, eventually};

use crate::US;

/// Runs `pi` for one tenant against one cluster; requests are signed.
pub struct Pi {
    config: PathBuf,
    /// The credential; `None` uses the configuration file's.
    keys: Option<Keys>,
    /// The directory of the programs; `None` uses [`bin_dir`].
    programs: Option<PathBuf>,
}

/// The result of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code; -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Pi {
    /// Acts as a tenant's admin. Creates the credential in every region that lacks it.
    ///
    /// # Errors
    /// A region does not answer.
    pub async fn of(cluster: &Cluster, tenant: &str) -> Result<Self> {
        let keys = cluster.tenant_keys(tenant).await?;
        Ok(Self { keys: Some(keys), ..Self::configured(&cluster.spec().dir) })
    }

    /// Acts as the tenant or operator of the configuration file in the cluster directory `dir`.
    #[must_use]
    pub fn configured(dir: &Path) -> Self {
        Self::with_config(config(dir))
    }

    /// Uses this configuration or credential file, which need not exist yet.
    #[must_use]
    pub fn with_config(file: impl Into<PathBuf>) -> Self {
        Self { config: file.into(), keys: None, programs: None }
    }

    /// Runs the programs in `dir`, such as those of a release.
    #[must_use]
    pub fn with_programs(self, dir: &Path) -> Self {
        Self { programs: Some(dir.to_path_buf()), ..self }
    }

    /// Builds the command without running it.
    ///
    /// # Errors
    /// The directory of the binaries is unknown.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        self.command_of("pi", args)
    }

    fn command_of(&self, program: &str, args: &[&str]) -> Result<Command> {
        let dir = self.programs.clone().map_or_else(bin_dir, Ok)?;
        let mut command = Command::new(dir.join(program));
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.config.parent().unwrap_or(Path::new("/")))
            .env("PI_CONFIG", &self.config)
            // A test that runs with another clock passes it on.
            .envs(std::env::var_os("LD_PRELOAD").map(|library| ("LD_PRELOAD", library)))
            .stdin(Stdio::null());
        if let Some(keys) = &self.keys {
            command
                .env("PI_ACCESS_KEY", keys.access_key_id.to_string())
                .env("PI_SECRET_KEY", keys.secret_key.to_text().as_str());
        }
        Ok(command)
    }

    /// Runs `pi` to completion on a blocking thread.
    ///
    /// # Errors
    /// `pi` cannot be started.
    pub async fn run(&self, args: &[&str]) -> Result<CommandOutput> {
        output_of(self.command(args)?).await
    }

    /// Runs a credential plugin with the same configuration, and `input` as its standard input.
    ///
    /// # Errors
    /// The plugin cannot be started.
    pub async fn run_plugin(&self, plugin: &str, args: &[&str], input: &str) -> Result<CommandOutput> {
        let mut stdin = tempfile::tempfile()?;
        stdin.write_all(input.as_bytes())?;
        stdin.rewind()?;

        let mut command = self.command_of(plugin, args)?;
        command.stdin(stdin);
        output_of(command).await
    }

    /// Runs `pi` and expects success.
    ///
    /// # Panics
    /// The exit code is not 0.
    pub async fn ok(&self, args: &[&str]) -> CommandOutput {
        self.ends(args, 0).await
    }

    /// Makes a node of [`US`] the leader. A node that has just started is refused until the
    /// gateways reach it again, so this repeats the command.
    ///
    /// # Panics
    /// The command keeps failing.
    pub async fn transfer_leader(&self, to: u64) {
        let to = to.to_string();
        let accepted = || async {
            let ran = self.run(&["cluster", "transfer-leader", "--to", &to, "-r", US]).await.ok()?;
            eprint!("{}", ran.err);
            (ran.code == 0).then_some(())
        };
        eventually(&format!("node {to} takes over"), accepted).await.expect("the node can lead");
    }

    /// Runs `pi` and expects an exit code.
    ///
    /// # Panics
    /// The exit code is not `code`.
    pub async fn ends(&self, args: &[&str], code: i32) -> CommandOutput {
        let ran = self.run(args).await.expect("pi runs");
        assert_eq!(ran.code, code, "pi {}: {ran:#?}", args.join(" "));
        ran
    }
}

/// Runs a command to completion on a blocking thread.
pub(crate) async fn output_of(mut command: Command) -> Result<CommandOutput> {
    let program = command.get_program().to_owned();
    let output = tokio::task::spawn_blocking(move || command.output())
        .await?
        .with_context(|| format!("cannot run {program:?}; build it with: cargo xtask dev"))?;
    Ok(CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout)?,
        err: String::from_utf8(output.stderr)?,
    })
}

/// Runs a `pi-region` command, such as `init`, to completion with a node's configuration.
///
/// # Panics
/// The program cannot be started, or its output is not UTF-8.
#[must_use]
pub fn pi_region(node: &Process, args: &[&str]) -> CommandOutput {
    let program = bin_dir().expect("the directory of the binaries is known").join("pi-region");
    let mut command = Command::new(program);
    let output = command.args(args).arg("--config").arg(node.config()).stdin(Stdio::null()).output();
    let output = output.expect("pi-region runs; build it with: cargo build --workspace --bins");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: text(output.stdout),
        err: text(output.stderr),
    }
}

/// The client configuration that `pi-dev` wrote.
fn config(dir: &Path) -> PathBuf {
    dir.join("config")
}
