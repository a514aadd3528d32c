//! Finds a credential plugin and runs it as the pulling program does.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use pi_runtime::platform::PROGRAM_DIR;
use pi_types::phrases::error_prefix;
use pi_types::terminal::shell_word;
use serde::Deserialize;
use tokio::process::Command;
use zeroize::Zeroizing;

use crate::payload::docker_login::Exchange;

/// Longer than the plugins' own 5 s and their DNS lookups, so that they can report their error.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(6).saturating_add(pi_net::dns::LOOKUP_MAX);
/// Makes a plugin print an [`Explanation`].
const EXPLAIN: &str = "PI_EXPLAIN";

/// The command with which a program runs its plugin.
#[derive(Clone)]
pub(super) struct Plugin {
    pub path: PathBuf,
    pub args: Vec<String>,
    pub environment: Environment,
}

/// The variables that a plugin gets.
#[derive(Clone)]
pub(super) enum Environment {
    /// Those of this process. Docker and Podman run in the user's shell too.
    User,
    /// Those of a system service such as the kubelet, plus these. No `HOME` or `PI_*` of the user.
    Service(Vec<(String, String)>),
}

/// The output of a successful run.
pub(super) struct PluginOutput {
    pub out: Zeroizing<Vec<u8>>,
    /// The plugin's warnings, without its name.
    pub warnings: Vec<String>,
    pub explanation: Explanation,
}

/// A line of JSON on a plugin's standard error. `crates/plugins/src/explain.rs` writes it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Explanation {
    pub region: String,
    pub namespace: String,
    /// Empty if the plugin found no credential.
    pub secret: String,
    /// The key of the payload's entry.
    pub entry: String,
    /// Why this secret was chosen, or why none was.
    pub reason: String,
    pub expire_time_ms: Option<i64>,
    /// If `entry` has a path: describes a login for another path, which the helper cannot return.
    pub other_login: Option<String>,
    /// If the plugin found no credential and may list secrets: the registries that have one.
    pub registries: Option<Vec<String>>,
    /// The registries that a `list` has skipped, each with its cause.
    pub left_out: Vec<(String, String)>,
    /// Why some of the plugin's regions would not return the login.
    pub failover_faults: Vec<String>,
    /// The answer to [`Plugin::setup`].
    pub setup: Option<Setup>,
}

impl Explanation {
    /// Appends each region's own fault to the cause of a failed lookup.
    pub(super) fn with_failover_faults(&self, cause: String) -> String {
        self.failover_faults.iter().fold(cause, |text, fault| format!("{text}; {fault}"))
    }
}

/// What a plugin is configured for, and has found at its gateway.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Setup {
    pub cluster: String,
    pub regions: Vec<String>,
    /// The regions that the gateway reports as down.
    pub unreachable: Vec<String>,
    /// The configured credential's access key, if that credential has no secret key.
    pub keyless_access_key: Option<String>,
}

/// Searches `directories` for an executable. `place` describes them in the error message.
pub(super) fn executable(name: &str, directories: &[PathBuf], place: &str) -> Result<PathBuf, String> {
    let candidates: Vec<PathBuf> =
        directories.iter().map(|directory| directory.join(name)).filter(|path| path.is_file()).collect();
    let is_executable =
        |path: &&PathBuf| path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0);

    match (candidates.iter().find(is_executable), candidates.first()) {
        (Some(path), _) => Ok(path.clone()),
        (None, Some(path)) => {
            let path = path.to_string_lossy();
            Err(format!("{path} is not executable. Run `chmod 0755 {}`", shell_word(&path)))
        }
        (None, None) => {
            Err(format!("{name} was not found in {place}. Install it, for example in {PROGRAM_DIR}"))
        }
    }
}

impl Plugin {
    /// The command `verb` of the Docker credential helper at `path`.
    pub(super) fn helper(path: &Path, verb: &str) -> Self {
        Self { path: path.to_owned(), args: vec![verb.to_owned()], environment: Environment::User }
    }

    /// Runs the plugin with `input` on stdin. Returns its output or its error message.
    pub(super) async fn run(&self, input: &str) -> Result<PluginOutput, String> {
        self.run_explaining("json", input).await
    }

    /// Lets a kubelet's provider check its configuration and its gateway, without a lookup.
    pub(super) async fn setup(&self) -> Result<Setup, String> {
        let answer = self.run_explaining("setup", "").await?;
        answer.explanation.setup.ok_or_else(|| format!("{} did not describe its setup", self.path.display()))
    }

    async fn run_explaining(&self, subject: &str, input: &str) -> Result<PluginOutput, String> {
        let path = self.path.display();
        let failed = |cause| format!("{path} cannot be run: {}", pi_client::plain(&cause));
        let mut command = self.command().map_err(failed)?;
        let ended = Exchange::run(command.env(EXPLAIN, subject), input, PLUGIN_TIMEOUT).await;
        let Exchange { status, out, err } = ended.map_err(failed)?;

        let (warnings, explanation) = parse_stderr(&String::from_utf8_lossy(&err));
        if status.success() {
            Ok(PluginOutput { out, warnings, explanation })
        } else if warnings.is_empty() {
            Err(format!("{path} failed without a message ({status})"))
        } else {
            Err(explanation.with_failover_faults(warnings.join(" ")))
        }
    }

    fn command(&self) -> std::io::Result<Command> {
        let mut command = Command::new(std::path::absolute(&self.path)?);
        command.args(&self.args).stderr(Stdio::piped());

        if let Environment::Service(variables) = &self.environment {
            let names = std::env::vars_os().map(|(name, _)| name);
            for name in names.filter(|name| name == "HOME" || name.as_encoded_bytes().starts_with(b"PI_")) {
                command.env_remove(name);
            }
            command.envs(variables.iter().cloned()).current_dir("/");
        }
        Ok(command)
    }
}

/// Separates the lines for people from the explanation.
fn parse_stderr(stderr: &str) -> (Vec<String>, Explanation) {
    let mut lines = Vec::new();
    let mut explanation = Explanation::default();
    for line in stderr.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match serde_json::from_str::<Explanation>(line) {
            Ok(mut parsed) => {
                parsed.failover_faults.append(&mut explanation.failover_faults);
                explanation = parsed;
            }
            Err(_) => {
                let names = ["docker-credential-pi", "pi-credential-provider"];
                let text = names.iter().find_map(|name| line.strip_prefix(&error_prefix(name)));
                lines.push(text.unwrap_or(line).to_owned());
            }
        }
    }
    (lines, explanation)
}
