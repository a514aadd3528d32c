//! Runs `pi` and kubectl as a user does, and checks that they have done their work.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pi_types::limits::{PODS_QUOTA_MAX, SECRETS_QUOTA_MAX};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::Instant;

use super::Subject;
use super::manifests::PREFIX;
use crate::commands::TENANT;

/// A program with its configuration.
pub struct User {
    command: Box<dyn Fn() -> Command>,
}

impl User {
    /// The `pi` of a cluster's tenant and operator, with the largest quotas. It calls `gateway`.
    pub async fn of_pi(subject: &Subject, gateway: &str) -> Result<Self> {
        let (program, dir) = (subject.programs.join("pi"), subject.cluster.spec().dir.clone());
        let gateway = gateway.to_owned();
        let user = Self::new(move || {
            let mut pi = Command::new(&program);
            pi.env_clear()
                .env("HOME", &dir)
                .env("PI_CONFIG", dir.join("config"))
                .args(["--server", &gateway]);
            pi
        });

        let quotas = format!("--secrets {SECRETS_QUOTA_MAX} --pods {PODS_QUOTA_MAX}");
        user.run(&format!("cluster set-quota {TENANT} {quotas} --all-regions"), "").await?;
        Ok(user)
    }

    /// The kubectl on `PATH`.
    pub fn of_kubernetes(kubeconfig: &Path) -> Self {
        let kubeconfig = kubeconfig.to_owned();
        Self::new(move || {
            let mut kubectl = Command::new("kubectl");
            kubectl.env("HOME", kubeconfig.with_file_name("home")).arg("--kubeconfig").arg(&kubeconfig);
            kubectl
        })
    }

    fn new(command: impl Fn() -> Command + 'static) -> Self {
        Self { command: Box::new(command) }
    }

    /// The seconds of a command, which must name at least `count` objects.
    pub async fn time(&self, arguments: &str, input: &str, count: usize) -> Result<f64> {
        let began = Instant::now();
        let output = self.run(arguments, input).await?;
        let seconds = began.elapsed().as_secs_f64();

        let named = output.lines().filter(|line| line.contains(PREFIX)).count();
        ensure!(named >= count, "`{arguments}` names {named} of {count} objects");
        Ok(seconds)
    }

    /// The output of a command that must succeed.
    pub async fn run(&self, arguments: &str, input: &str) -> Result<String> {
        let mut command = (self.command)();
        command.args(arguments.split(' ')).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;

        let mut stdin = child.stdin.take().context("the command has no input")?;
        let write = async move { stdin.write_all(input.as_bytes()).await };
        let (written, output) = tokio::join!(write, child.wait_with_output());
        let output = output?;

        ensure!(output.status.success(), "`{arguments}` failed: {}", String::from_utf8_lossy(&output.stderr));
        written?;
        Ok(String::from_utf8(output.stdout)?)
    }
}
