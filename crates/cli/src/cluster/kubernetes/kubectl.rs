//! Runs `kubectl` in one region's Kubernetes cluster and namespace.
//!
//! **Invariant:** the operator's preferences (`kuberc`) reach no call, because they can turn a
//! deletion into a question, and a change into a dry run.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use pi_cluster_file::Kubernetes;
use pi_cluster_file::restore::InstalledNode;
use pi_types::terminal::shell_word;
use serde_json::Value;
use tokio::process::Command;

use super::objects::Objects;
use crate::cluster::pi_region;
use crate::cluster::program::{self, CALL_TIMEOUT, Printed};
use crate::cluster::workload::{is_held, items, name_of, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The configuration of a node in its pod.
pub(super) const NODE_CONFIG: &str = "/etc/pi-region/pi-region.toml";
/// How long a person may take to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// The token with which kubectl and Helm log in if they run in a pod without a kubeconfig.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Where a region runs. Displays as the namespace, the context and its server.
pub(super) struct Kubectl {
    /// Always passed by name, because the current context can change while the command runs. `None`
    /// in a pod without a kubeconfig.
    context: Option<String>,
    server: String,
    pub namespace: String,
    cx: Context,
}

impl Kubectl {
    /// Looks up a context, or else the current one, in kubectl's configuration.
    pub(super) async fn new(chosen: Option<&str>, kubernetes: &Kubernetes, cx: &Context) -> Result<Self> {
        let mut view = without_preferences();
        let config = program::run(view.args(["config", "view", "--output=json"]), CALL_TIMEOUT, cx).await?;
        let config = parse(&config.out)?;

        let current = Some(text(&config["current-context"])).filter(|name| !name.is_empty());
        let context = chosen.or(current);
        let server = match context {
            Some(name) => {
                server_of(&config, name)?.or_else(|| server_of_pod(&config, cx)).ok_or_else(|| {
                    Failure::local(format!(
                        "the context {name:?} of kubectl has no server. {}",
                        how_to_choose(&config)
                    ))
                })?
            }
            None => server_of_pod(&config, cx).ok_or_else(|| {
                Failure::local(format!("kubectl has no current context. {}", how_to_choose(&config)))
            })?,
        };
        let namespace = kubernetes.namespace().to_owned();
        Ok(Self { context: context.map(str::to_owned), server, namespace, cx: cx.clone() })
    }

    /// Makes one request with the operator's own input and error output, so that a login plugin
    /// works as in any other call of kubectl. Later calls find the token that the plugin has
    /// cached.
    pub(super) async fn log_in(&self) -> Result {
        let mut request = self.command(&["get", "--raw=/api"]);
        program::run(request.stderr(Stdio::inherit()), LOGIN_TIMEOUT, &self.cx).await.map(drop)
    }

    pub(super) fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// The options that choose this place. `option` is the program's name for the context.
    pub(super) fn place<'a>(&'a self, option: &'a str) -> Vec<&'a str> {
        self.context().into_iter().flat_map(|name| [option, name]).chain(["-n", &self.namespace]).collect()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut kubectl = without_preferences();
        kubectl.args(self.place("--context")).args(words).stdin(input_for_login(&self.cx));
        kubectl
    }

    /// A command for the operator, in backticks.
    pub(super) fn advice(&self, words: &str) -> String {
        format!(
            "`kubectl {} {words}`",
            Vec::from_iter(self.place("--context").into_iter().map(shell_word)).join(" ")
        )
    }

    /// Returns the standard output.
    pub(super) async fn run(&self, words: &[&str]) -> Result<String> {
        Ok(program::run(&mut self.command(words), CALL_TIMEOUT, &self.cx).await?.out)
    }

    /// Like [`Self::run`], with this standard input.
    pub(super) async fn run_with_input(&self, words: &[&str], input: &[u8]) -> Result<String> {
        Ok(program::run_with_input(&mut self.command(words), input, CALL_TIMEOUT, &self.cx).await?.out)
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

    /// Applies a file on the server, which keeps no second copy of a Secret in an annotation. The
    /// file replaces what was edited by hand.
    pub(super) async fn apply(&self, file: &Path, options: &[&str]) -> Result {
        let mut apply = self.command(&["apply", "--server-side", "--force-conflicts"]);
        apply.args(options).arg("--filename").arg(csv_field(file));
        program::run(&mut apply, CALL_TIMEOUT, &self.cx).await.map(drop)
    }

    /// Runs `pi-region` in a node's pod, whether that is held or not.
    pub(super) async fn pi_region(
        &self,
        pod: &Value,
        words: &[&str],
        input: Stdio,
        limit: Duration,
    ) -> Result<Printed> {
        program::run(&mut self.pi_region_command(pod, words, input), limit, &self.cx).await
    }

    /// The call of [`Self::pi_region`], for output that is too large to collect.
    pub(super) fn pi_region_command(&self, pod: &Value, words: &[&str], input: Stdio) -> Command {
        let container = if is_held(&pod["spec"]) { "held" } else { "node" };
        let mut exec = self.command(&["exec", "--stdin", name_of(pod), "-c", container, "--", "pi-region"]);
        exec.args(words).stdin(input);
        exec
    }

    /// Asks a node's pod what its volume has.
    pub(super) async fn describe_node(&self, pod: &Value) -> Result<InstalledNode> {
        let describe = ["describe", "node", "--config", NODE_CONFIG];
        let printed = self.pi_region(pod, &describe, Stdio::null(), CALL_TIMEOUT).await?;
        let node: Option<_> = pi_region::description(&printed)?;
        node.ok_or_else(|| Failure::local(format!("the pod {} has no configuration", name_of(pod))))
    }
}

impl fmt::Display for Kubectl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, server, .. } = self;
        match &self.context {
            Some(context) => write!(f, "the namespace {namespace} of the context {context} ({server})"),
            None => write!(f, "the namespace {namespace} of this pod's Kubernetes cluster ({server})"),
        }
    }
}

/// The standard input of kubectl and Helm. They pass a terminal on to a login plugin, which may ask
/// again when its session has expired.
pub(super) fn input_for_login(cx: &Context) -> Stdio {
    if cx.interactive() { Stdio::inherit() } else { Stdio::null() }
}

/// A path for an option of kubectl or Helm that takes several, as comma-separated values.
pub(super) fn csv_field(path: &Path) -> OsString {
    match path.to_str().filter(|text| text.contains([',', '"'])) {
        Some(text) => format!("\"{}\"", text.replace('"', "\"\"")).into(),
        None => path.into(),
    }
}

fn without_preferences() -> Command {
    let mut kubectl = program::command("kubectl");
    kubectl.env("KUBERC", "off");
    kubectl
}

/// The address of a context's Kubernetes cluster. In a pod, a context may have only a namespace.
fn server_of(config: &Value, context: &str) -> Result<Option<String>> {
    let named = |list: &str, name: &str| items(&config[list]).find(|entry| entry["name"] == name);
    let entry = named("contexts", context).ok_or_else(|| {
        Failure::local(format!("kubectl has no context {context:?}. {}", how_to_choose(config)))
    })?;

    let server =
        named("clusters", text(&entry["context"]["cluster"])).map(|it| text(&it["cluster"]["server"]));
    Ok(server.filter(|server| !server.is_empty()).map(str::to_owned))
}

/// The address that kubectl and Helm use in a pod, such as a CI runner, without a kubeconfig.
fn server_of_pod(config: &Value, cx: &Context) -> Option<String> {
    let (host, port) = (cx.var("KUBERNETES_SERVICE_HOST")?, cx.var("KUBERNETES_SERVICE_PORT")?);
    let has_no_other = items(&config["clusters"]).next().is_none();
    (has_no_other && Path::new(POD_TOKEN).exists()).then(|| format!("https://{host}:{port}"))
}

fn how_to_choose(config: &Value) -> String {
    let names = Vec::from_iter(items(&config["contexts"]).map(|entry| text(&entry["name"])));
    if names.is_empty() {
        return "Set KUBECONFIG to the file with your login".to_owned();
    }
    format!(
        "Set `kubernetes.context` in the cluster file, or add --kube-context, with one of: {}",
        names.join(", ")
    )
}

/// The error leaves out the text, which may be a Secret.
fn parse(json: &str) -> Result<Value> {
    serde_json::from_str(json).map_err(|_| Failure::local("kubectl has printed something other than JSON"))
}

#[cfg(test)]
impl Kubectl {
    /// A place for the tests of checks that run no program.
    pub(super) fn example() -> Self {
        let (context, server) = (Some("test".to_owned()), "https://127.0.0.1:1".to_owned());
        Self { context, server, namespace: "pi".to_owned(), cx: Context::default() }
    }
}
