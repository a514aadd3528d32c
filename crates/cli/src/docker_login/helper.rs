//! Runs Docker's credential helpers (`docker-credential-NAME`), which store credentials outside
//! `config.json`. Data passes through stdin and stdout, so no secret appears on a command line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use pi_client::Hidden;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

use self::HelperFailure::{Broken, NotFound};
use super::cause::{self, EcrLog};
use crate::context::{Context, SECRET_INPUT_BYTES_MAX};

/// Long enough for the user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);

/// A helper's response to `get`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HelperAnswer {
    pub username: String,
    pub secret: Hidden,
}

pub(super) enum HelperFailure {
    /// The helper has no credential for the server.
    NotFound(String),
    /// The helper could not be started, or failed for another reason.
    Broken(String),
}

/// The credential helpers of this machine.
#[derive(Default)]
pub(super) struct Helpers {
    /// The `PATH` to search for helpers.
    path: Option<String>,
    /// The log file of the helper `ecr-login`.
    ecr_log: Option<PathBuf>,
    /// Whether a cloud's helper has failed. `docker login` does not fix that.
    pub has_cloud_failed: bool,
}

impl Helpers {
    pub(super) fn new(cx: &Context) -> Self {
        Self { path: cx.var("PATH").map(str::to_owned), ecr_log: EcrLog::path(cx), has_cloud_failed: false }
    }

    /// Fetches the credential for `server` from the helper `name`.
    pub(super) async fn get(&mut self, name: &str, server: &str) -> Result<HelperAnswer, HelperFailure> {
        let answer = self.run(name, "get", server).await?;
        serde_json::from_slice(&answer)
            .map_err(|_| Broken(format!("`docker-credential-{name} get` returned an invalid login")))
    }

    /// Lists the servers for which the helper `name` has credentials.
    pub(super) async fn list(&mut self, name: &str) -> Result<BTreeSet<String>, String> {
        let answer =
            self.run(name, "list", "unused").await.map_err(|(NotFound(text) | Broken(text))| text)?;
        let servers: BTreeMap<String, String> = serde_json::from_slice(&answer)
            .map_err(|_| format!("`docker-credential-{name} list` returned an invalid list of registries"))?;
        Ok(servers.into_keys().collect())
    }

    async fn run(
        &mut self,
        name: &str,
        verb: &str,
        input: &str,
    ) -> Result<Zeroizing<Vec<u8>>, HelperFailure> {
        // The name comes from a file, and must not select a program outside PATH.
        let plain =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
        if name.is_empty() || !plain {
            return Err(Broken(format!("{name:?} is not a valid credential helper name")));
        }

        let program = format!("docker-credential-{name}");
        let log = if name == cause::ECR_HELPER { self.ecr_log.clone().map(EcrLog::mark_end) } else { None };
        let mut command = tokio::process::Command::new(&program);
        command.arg(verb).envs(self.path.iter().map(|path| ("PATH", path))).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut child = command.spawn().map_err(|cause| {
            let cause = pi_client::plain(&cause);
            Broken(format!("cannot run credential helper {program} ({cause}). Is it in PATH?"))
        })?;

        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        let exchange = async {
            if let Some(mut stdin) = stdin {
                // The helper may exit without reading stdin. Only its result matters.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
            let mut output = Zeroizing::new(Vec::with_capacity(16 * 1024));
            if let Some(stdout) = stdout {
                stdout.take(SECRET_INPUT_BYTES_MAX).read_to_end(&mut output).await?;
            }
            Ok::<_, std::io::Error>((child.wait().await?, output))
        };

        let timed_out =
            |_| format!("`{program} {verb}` did not respond within {} s", HELPER_TIMEOUT.as_secs());
        let finished =
            tokio::time::timeout(HELPER_TIMEOUT, exchange).await.map_err(timed_out).map_err(Broken)?;
        let (status, output) =
            finished.map_err(|cause| Broken(format!("{program} {verb} failed: {cause}")))?;
        if status.success() {
            return Ok(output);
        }

        // Helpers print errors to stdout. An unknown helper's text may contain a secret.
        let is_cloud = cause::CLOUD_HELPERS.contains(&name);
        self.has_cloud_failed |= is_cloud;
        match String::from_utf8_lossy(&output).trim() {
            known @ "credentials not found in native keychain" => {
                let logged = log.map(|log| format!(". {}", log.describe())).unwrap_or_default();
                Err(NotFound(format!("{program} reported: {known}{logged}")))
            }
            known @ ("no credentials server URL" | "no credentials username") => {
                Err(Broken(format!("{program} reported: {known}")))
            }
            text if is_cloud && !text.is_empty() => {
                Err(Broken(format!("{program} {verb} failed ({status}): {}", cause::quote(text))))
            }
            _ => Err(Broken(format!(
                "{program} {verb} failed ({status}). To see why, run `echo SERVER | {program} {verb}`"
            ))),
        }
    }
}
