//! Runs `pi`, the credential plugins and `pi-region` commands as child processes.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Result;
use pi_dev::{Cluster, Keys, Process, bin_dir, eventually};
use serde_json::Value;

use crate::command::{execute, output_of, program, with_input};
use crate::{CommandOutput, Exit, US};

/// Runs `pi` for one tenant against one cluster; requests are signed.
pub struct Pi {
    config: PathBuf,
    /// The credential; `None` uses the configuration file's.
    keys: Option<Keys>,
    /// The directory of the programs; `None` uses [`bin_dir`].
    programs: Option<PathBuf>,
    /// Options that precede the arguments of each `pi` command.
    options: &'static [&'static str],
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
        Self::with_config(dir.join("config"))
    }

    /// Uses this configuration or credential file, which need not exist yet.
    #[must_use]
    pub fn with_config(file: impl Into<PathBuf>) -> Self {
        Self { config: file.into(), keys: None, programs: None, options: &[] }
    }

    /// Runs the programs in `dir`, such as those of a release.
    #[must_use]
    pub fn with_programs(self, dir: &Path) -> Self {
        Self { programs: Some(dir.to_path_buf()), ..self }
    }

    /// Gives each request a minute, so that a test without faults passes on a busy machine.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { options: &["--request-timeout=60s"], ..self }
    }

    /// Builds the command without running it.
    ///
    /// # Errors
    /// The directory of the binaries is unknown.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        self.command_of("pi", &[self.options, args].concat())
    }

    /// The command for another of Pi's programs, with the same configuration.
    ///
    /// # Errors
    /// The directory of the binaries is unknown.
    pub fn command_of(&self, program: &str, args: &[&str]) -> Result<Command> {
        let dir = self.programs.clone().map_or_else(bin_dir, Ok)?;
        let mut command = Command::new(dir.join(program));
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.config.parent().unwrap_or(Path::new("/")))
            .env("PI_CONFIG", &self.config)
            .envs([pi_test_report::CLOSED_PROXY])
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

    /// Runs `pi` to completion on a blocking thread. Its notes about slow answers are left out,
    /// because they depend on the machine's speed.
    ///
    /// # Errors
    /// `pi` cannot be started.
    pub async fn run(&self, args: &[&str]) -> Result<CommandOutput> {
        Ok(output_of(self.command(args)?).await?.without_waiting_notes())
    }

    /// Runs a credential plugin with the same configuration, and `input` as its standard input.
    ///
    /// # Errors
    /// The directory of the binaries is unknown.
    pub async fn run_plugin(&self, plugin: &str, args: &[&str], input: &str) -> Result<CommandOutput> {
        Ok(with_input(self.command_of(plugin, args)?, input).await)
    }

    /// Runs `pi` and expects success.
    ///
    /// # Panics
    /// The exit code is not 0.
    pub async fn ok(&self, args: &[&str]) -> CommandOutput {
        self.ends(args, Exit::Success).await
    }

    /// Runs a line whose words contain no spaces, expects an exit code, and returns both outputs.
    pub async fn line(&self, line: &str, code: Exit) -> String {
        self.ends(&Vec::from_iter(line.split(' ')), code).await.printed()
    }

    /// Runs `pi` with `-o json`, expects success, and parses the output.
    pub async fn json(&self, args: &[&str]) -> Value {
        self.ok(&[args, &["-o", "json"]].concat()).await.json()
    }

    /// Polls with a command that changes nothing, until it succeeds.
    pub async fn eventually_ok(&self, args: &[&str]) {
        let succeeds = || async {
            let ran = self.run(args).await.expect("pi runs");
            eprint!("{}", ran.err);
            (ran.code == Exit::Success).then_some(())
        };
        eventually(&format!("`pi {}` succeeds", args.join(" ")), succeeds).await.unwrap();
    }

    /// Waits until the dry run of a `pi cluster` command succeeds, and then runs the command once.
    pub async fn ok_when_ready(&self, args: &[&str]) {
        self.eventually_ok(&[args, &["--dry-run"]].concat()).await;
        self.ok(&[args, &["--request-timeout=60s"]].concat()).await;
    }

    /// Makes a node of [`US`] the leader. A node that has just started is refused until the
    /// gateways reach it again, so this waits first.
    pub async fn transfer_leader(&self, to: u64) {
        self.ok_when_ready(&["cluster", "transfer-leader", "--to", &to.to_string(), "-r", US]).await;
    }

    /// Creates a tenant's credential in [`US`], and saves it in `file`. Returns its holder's `pi`.
    pub async fn create_credential(&self, name: &str, tenant: &str, roles: &str, file: &Path) -> Self {
        let output = format!("--output={}", file.display());
        self.ok(&["credential", "create", name, "--tenant", tenant, "--role", roles, "-r", US, &output])
            .await;
        Self { programs: self.programs.clone(), ..Self::with_config(file) }
    }

    /// Runs `pi` and expects an exit code.
    ///
    /// # Panics
    /// The exit code is not `code`.
    pub async fn ends(&self, args: &[&str], code: Exit) -> CommandOutput {
        let ran = self.run(args).await.expect("pi runs");
        assert_eq!(ran.code, code, "pi {}: {ran:#?}", args.join(" "));
        ran
    }
}

/// Runs a `pi-region` command, such as `init`, to completion with a node's configuration.
#[must_use]
pub fn pi_region(node: &Process, args: &[&str]) -> CommandOutput {
    execute(program("pi-region").args(args).arg("--config").arg(node.config()))
}

/// The rows of `pi secret audit -o json`, each as the texts of these fields. `-` stands for null.
#[must_use]
pub fn audit_rows(result: &Value, fields: &[&str]) -> Vec<String> {
    let regions = result["regions"].as_array().into_iter().flatten();
    let rows = regions.filter_map(|region| region["rows"].as_array()).flatten();
    let text =
        |row: &Value| Vec::from_iter(fields.iter().map(|it| row[it].as_str().unwrap_or("-"))).join(" ");
    rows.map(text).collect()
}
