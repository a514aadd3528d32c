//! Runs kubectl and Helm, and applies manifests without either.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{ControlPlane, program};
use crate::CommandOutput;
use crate::command::output_of;

impl ControlPlane {
    /// The environment for kubectl and Helm. The tests start them thousands of times, and each run
    /// would spend a quarter of its CPU time on collecting garbage.
    pub const CLIENT_VARIABLES: [(&str, &str); 1] = [("GOGC", "1000")];

    /// Halves the CPU time of `helm install` and `helm upgrade`. Helm otherwise parses the API's
    /// schemas, only to learn that the API server validates the objects.
    pub const HELM_WITHOUT_SCHEMAS: &str = "--disable-openapi-validation";

    /// Runs kubectl as an administrator.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn kubectl(&self, args: &[&str]) -> Result<CommandOutput> {
        self.run_client("kubectl", args).await
    }

    /// Runs helm as an administrator.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn helm(&self, args: &[&str]) -> Result<CommandOutput> {
        self.run_client("helm", args).await
    }

    /// Runs a command of helm that contacts no API server, such as `template`.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn helm_offline(args: &[&str]) -> Result<CommandOutput> {
        let home = tempfile::tempdir()?;
        let mut command = client("helm", home.path());
        command.arg("--kube-apiserver=https://kubernetes.invalid").args(args);
        output_of(command).await
    }

    async fn run_client(&self, name: &str, args: &[&str]) -> Result<CommandOutput> {
        let mut command = client(name, self.dir());
        command.arg("--kubeconfig").arg(self.kubeconfig()).args(args);
        output_of(command).await
    }

    /// Sends the requests of `kubectl apply --server-side`, which saves the CPU time of that
    /// program's start. Returns the stored objects. A namespaced object must name its namespace.
    ///
    /// # Errors
    /// An object is refused. Like kubectl, this still applies the others.
    pub async fn apply(&self, manifests: &str) -> Result<Vec<Value>> {
        self.apply_with(manifests, "").await
    }

    /// Like [`Self::apply`], but the API server stores nothing.
    ///
    /// # Errors
    /// An object is refused.
    pub async fn apply_as_dry_run(&self, manifests: &str) -> Result<Vec<Value>> {
        self.apply_with(manifests, "&dryRun=All").await
    }

    async fn apply_with(&self, manifests: &str, options: &str) -> Result<Vec<Value>> {
        let has_content = |text: &&str| text.lines().any(|line| !line.is_empty() && !line.starts_with('#'));
        let (mut stored, mut refusals) = (Vec::new(), Vec::new());
        for document in format!("\n{manifests}").split("\n---\n").filter(has_content) {
            let path = path_of(&serde_saphyr::from_str(document)?)?;
            let uri = format!("{path}?fieldManager=kubectl&fieldValidation=Strict{options}");
            // The API server gets the text, because only its YAML reads a mode like 0440 as octal.
            let request = http::Request::patch(uri).header("content-type", "application/apply-patch+yaml");
            match self.admin.request(request.body(format!("{document}\n").into_bytes())?).await {
                Ok(object) => stored.push(object),
                Err(error) => refusals.push(format!("{path}: {error}")),
            }
        }
        ensure!(refusals.is_empty(), refusals.join("\n"));
        Ok(stored)
    }
}

fn client(name: &str, home: &Path) -> Command {
    let mut command = Command::new(program(name));
    command.env_clear().envs(ControlPlane::CLIENT_VARIABLES).env("HOME", home).stdin(Stdio::null());
    command
}

/// The path of an object in the API.
fn path_of(object: &Value) -> Result<String> {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
    let required = |pointer| text(pointer).with_context(|| format!("an object lacks {pointer}"));

    let version = required("/apiVersion")?;
    let root = if version == "v1" { "api" } else { "apis" };
    let namespace = text("/metadata/namespace").map(|it| format!("/namespaces/{it}")).unwrap_or_default();
    let plural = format!("{}s", required("/kind")?.to_lowercase()).replace("policys", "policies");
    Ok(format!("/{root}/{version}{namespace}/{plural}/{}", required("/metadata/name")?))
}
