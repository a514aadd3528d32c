//! Runs `kubectl` in one region's Kubernetes cluster and namespace.

use std::fmt;
use std::path::Path;

use pi_cluster_file::Kubernetes;
use pi_cluster_file::restore::InstalledNode;
use pi_types::terminal::shell_word;
use serde_json::Value;
use tokio::process::Command;

use super::objects::Objects;
use super::program::{self, CALL_TIMEOUT};
use crate::cluster::pi_region;
use crate::cluster::workload::{is_held, items, name_of, text};
use crate::failure::{Failure, Result};

/// The configuration of a node in its pod.
pub(super) const NODE_CONFIG: &str = "/etc/pi-region/pi-region.toml";

/// Where a region runs. Displays as the namespace, the context and its server.
pub(super) struct Kubectl {
    /// Always passed by name, because the current context can change while the command runs.
    pub context: String,
    server: String,
    pub namespace: String,
}

impl Kubectl {
    /// Looks up a context, or else the current one, in kubectl's configuration.
    pub(super) async fn new(context: Option<&str>, kubernetes: &Kubernetes) -> Result<Self> {
        let mut view = program::command("kubectl");
        view.args(["config", "view", "--minify", "--output=json"]);
        view.args(context.map(|name| format!("--context={name}")));
        let config = parse(&program::run(&mut view, CALL_TIMEOUT).await?.out)?;

        Ok(Self {
            context: text(&config["contexts"][0]["name"]).to_owned(),
            server: text(&config["clusters"][0]["cluster"]["server"]).to_owned(),
            namespace: kubernetes.namespace().to_owned(),
        })
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut kubectl = program::command("kubectl");
        kubectl.args(["--context", &self.context, "-n", &self.namespace]).args(words);
        kubectl
    }

    /// A command for the operator, in backticks.
    pub(super) fn advice(&self, words: &str) -> String {
        format!("`kubectl --context {} -n {} {words}`", shell_word(&self.context), self.namespace)
    }

    /// Returns the standard output.
    pub(super) async fn run(&self, words: &[&str]) -> Result<String> {
        Ok(program::run(&mut self.command(words), CALL_TIMEOUT).await?.out)
    }

    /// The objects that `kubectl get` finds for these kinds or names.
    pub(super) async fn get(&self, what: &[&str]) -> Result<Vec<Value>> {
        let printed = self.run(&[&["get", "--ignore-not-found", "--output=json"], what].concat()).await?;
        if printed.is_empty() {
            return Ok(Vec::new());
        }
        let found = parse(&printed)?;
        Ok(if found["kind"] == "List" { items(&found["items"]).cloned().collect() } else { vec![found] })
    }

    /// The namespace's workloads and claims.
    pub(super) async fn objects(&self) -> Result<Objects> {
        self.get(&["statefulsets,deployments,jobs,pods,persistentvolumeclaims"]).await.map(Objects)
    }

    /// Applies a file on the server, which keeps no second copy of a Secret in an annotation.
    pub(super) async fn apply(&self, file: &Path, options: &[&str]) -> Result {
        let mut apply = self.command(&["apply", "--server-side"]);
        program::run(apply.args(options).arg("--filename").arg(file), CALL_TIMEOUT).await.map(drop)
    }

    /// The call that runs `pi-region` in a node's pod, whether that is held or not.
    pub(super) fn pi_region(&self, pod: &Value, words: &[&str]) -> Command {
        let container = if is_held(&pod["spec"]) { "held" } else { "node" };
        self.command(
            &[&["exec", "--stdin", name_of(pod), "-c", container, "--", "pi-region"], words].concat(),
        )
    }

    /// Asks a node's pod what its volume has.
    pub(super) async fn describe_node(&self, pod: &Value) -> Result<InstalledNode> {
        let mut describe = self.pi_region(pod, &["describe", "node", "--config", NODE_CONFIG]);
        let node: Option<_> = pi_region::description(&program::run(&mut describe, CALL_TIMEOUT).await?)?;
        node.ok_or_else(|| Failure::local(format!("the pod {} has no configuration", name_of(pod))))
    }
}

impl fmt::Display for Kubectl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the namespace {} of the context {} ({})", self.namespace, self.context, self.server)
    }
}

/// The error leaves out the text, which may be a Secret.
fn parse(json: &str) -> Result<Value> {
    serde_json::from_str(json).map_err(|_| Failure::local("kubectl has printed something other than JSON"))
}
