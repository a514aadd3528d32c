//! Asks `docker-credential-pi` for a login, as Docker does before a pull.

use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pi_client::admin::Role;
use pi_dev::Keys;
use pi_types::RegionName;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::client::expect;
use super::generate::{Failure, Outcome};
use super::tenants::{self, PASSWORD, REGISTRY, Tenant, USERNAME, concurrently};
use super::{Options, Subject};

/// Longer than the plugin's own limit.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The plugin of one build, and the credentials that it uses in turn.
pub struct Plugin {
    program: PathBuf,
    /// The cluster's directory, which has the configuration and receives the plugin's hints.
    dir: PathBuf,
    /// All regions of the cluster, separated by commas.
    regions: String,
    environment: Vec<(String, String)>,
    keys: Vec<Keys>,
    /// `Accessor` for a build that does not have the role pull.
    pub role: Role,
}

impl Plugin {
    /// Stores a login for each tenant, and spreads `credentials` over the tenants.
    ///
    /// Two tokens of one credential are equal within a second, and a node would answer the second
    /// from its cache. So there must be more credentials than pulls per second.
    pub async fn prepare(
        subject: &Subject,
        options: &Options,
        tenants: &[Tenant],
        credentials: usize,
    ) -> Result<Self> {
        let program = subject.programs.join("docker-credential-pi");
        ensure!(
            program.is_file(),
            "cannot find {}. To build it: `cargo build -p pi-plugins`",
            program.display()
        );

        let store = |number: usize| tenants[number].store("regcred", tenants::payload(REGISTRY, PASSWORD));
        concurrently(tenants.len(), store).await?;
        let role = match tenants[0].keys(Role::Puller).await {
            Ok(_) => Role::Puller,
            Err(error) if is_invalid_argument(&error) => Role::Accessor,
            Err(error) => return Err(error),
        };
        let keys = concurrently(credentials, |number| tenants[number % tenants.len()].keys(role)).await?;

        let spec = subject.cluster.spec();
        let regions = spec.regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(",");
        Ok(Self {
            program,
            dir: spec.dir.clone(),
            regions,
            environment: options.plugin_env.clone(),
            keys,
            role,
        })
    }

    /// Runs the plugin once, and checks its answer.
    pub async fn pull(&self, number: u64) -> Outcome {
        let output = self.run(&self.keys[number as usize % self.keys.len()]).await;
        let output = output.map_err(|error| Failure::new("plugin failed", format!("{error:#}")))?;
        if !output.status.success() {
            return Err(Failure::new("plugin failed", String::from_utf8_lossy(&output.stderr).trim_end()));
        }

        let login: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_right = login["Username"] == USERNAME && login["Secret"] == PASSWORD;
        expect(is_right, "the plugin did not print the stored login")
    }

    async fn run(&self, keys: &Keys) -> Result<Output> {
        let mut child = Command::new(&self.program)
            .arg("get")
            .env_clear()
            .env("PI_CONFIG", self.dir.join("config"))
            .env("XDG_RUNTIME_DIR", &self.dir)
            .env("PI_REGION", &self.regions)
            .env("PI_ACCESS_KEY", keys.access_key_id.as_str())
            .env("PI_SECRET_KEY", keys.secret_key.to_text().as_str())
            .envs(self.environment.iter().map(|(key, value)| (key, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        child.stdin.take().context("the plugin has no input")?.write_all(REGISTRY.as_bytes()).await?;
        Ok(tokio::time::timeout(TIMEOUT, child.wait_with_output()).await??)
    }
}

fn is_invalid_argument(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(pi_client::Error::reason) == Some(pi_client::reason::INVALID_ARGUMENT)
}
