//! Runs `helm` for one region's release. Each installation, upgrade or rollback of a release is a
//! *revision*. The options here are common to Helm 3 and 4.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use pi_cluster_file::{Kubernetes, Region};
use pi_types::terminal::shell_path;
use serde_json::Value;
use tokio::process::Command;

use super::kubectl::Kubectl;
use super::objects::Objects;
use super::program::{self, CALL_TIMEOUT};
use crate::cluster::file::ClusterFile;
use crate::cluster::options::KubernetesArgs;
use crate::cluster::workload::{items, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The description of the revisions that these commands create. They have only the files' values.
pub(super) const DESCRIPTION: &str = "pi cluster deploy";
/// Their description if the command line has added values, which the next run would drop.
const WITH_VALUES: &str = "pi cluster deploy, with further values";
/// Longer than the ten minutes that the chart gives its hook.
const HOOK_TIMEOUT: &str = "--timeout=11m";
/// The chart's place below the prefix in which `pi` is installed, such as `/usr`.
const INSTALLED_CHART: &str = "share/pi-secrets/helm/pi-secrets";
/// The copy of the chart that a GitOps tool applies, beside the cluster file.
const CHART_COPY: &str = "chart";

/// The values that a command sets, in addition to the files.
#[derive(Clone, Default)]
pub(super) struct Overrides {
    /// The nodes to hold. `None` leaves that to the files.
    pub hold: Option<BTreeSet<u64>>,
    /// Keeps the gateways at this image.
    pub gateway_image: Option<String>,
}

/// Whether the chart's templates may read the namespace, to check the values against it.
#[derive(Clone, Copy)]
pub(super) enum Lookup {
    On,
    Off,
}

/// A revision, or one that Helm would create.
#[derive(Default)]
pub(super) struct Revision {
    /// Its objects, with the hooks.
    pub objects: Objects,
    /// The values that were passed to Helm.
    pub values: Value,
}

/// One region's Helm release.
pub(super) struct Helm {
    pub name: String,
    /// The options that choose the context and the namespace.
    place: [String; 4],
    chart: PathBuf,
    /// The operator's values files.
    values: Vec<PathBuf>,
    /// The generated values, relative to the directory that has them.
    generated: PathBuf,
    /// The arguments after `--`.
    further: Vec<OsString>,
}

impl Helm {
    /// Finds the chart and the values files.
    pub(super) fn new(
        file: &ClusterFile<'_>,
        (region, kubernetes): (&Region, &Kubernetes),
        kubectl: &Kubectl,
        name: String,
        args: &KubernetesArgs,
    ) -> Result<Self> {
        let values = Vec::from_iter(kubernetes.values().iter().map(|name| file.beside(name)));
        if let Some(missing) = values.iter().find(|path| !path.exists()) {
            return Err(Failure::local(format!(
                "{} does not exist. Write the chart's values there, at least the line `image: \
                 REGISTRY/pi-secrets:{}`, or name other files in `regions.{}.kubernetes.values`",
                missing.display(),
                env!("CARGO_PKG_VERSION"),
                region.name
            )));
        }

        Ok(Self {
            name,
            place: ["--kube-context", &kubectl.context, "-n", &kubectl.namespace].map(str::to_owned),
            chart: find_chart(file, kubernetes, args.chart.as_deref())?,
            values,
            generated: Path::new(region.name.as_str()).join("values.yaml"),
            further: args.helm_args.clone(),
        })
    }

    /// The operator's values files, for a message.
    pub(super) fn values_files(&self) -> String {
        Vec::from_iter(self.values.iter().map(|path| path.display().to_string())).join(", ")
    }

    /// The generated values below `dir`, which is the cluster file's directory or a preview's.
    pub(super) fn generated_values(&self, dir: &Path) -> PathBuf {
        dir.join(&self.generated)
    }

    fn command(&self, verb: &str) -> Command {
        let mut helm = program::command("helm");
        helm.args([verb, &self.name]).args(&self.place);
        helm
    }

    /// A command that takes the chart and all values. `dir` has the generated ones.
    fn with_values(&self, verb: &str, dir: &Path, overrides: &Overrides) -> Command {
        let mut helm = self.command(verb);
        helm.arg(&self.chart);
        for path in [&self.generated_values(dir)].into_iter().chain(&self.values) {
            helm.arg("-f").arg(path);
        }
        helm.args(overrides.hold.as_ref().map(|ids| format!("--set-json=hold={:?}", Vec::from_iter(ids))));
        helm.args(
            overrides.gateway_image.as_ref().map(|image| format!("--set-string=gateway.image={image}")),
        );
        helm
    }

    /// Helm waits only for the hook, so that a slow rollout leaves no failed revision.
    fn upgrade_command(&self, dir: &Path, overrides: &Overrides) -> Command {
        let mut helm = self.with_values("upgrade", dir, overrides);
        let description =
            if self.further.iter().any(|word| gives_values(word)) { WITH_VALUES } else { DESCRIPTION };
        helm.args(["--install", HOOK_TIMEOUT, "--description", description]).args(&self.further);
        helm
    }

    /// Prints the command that installs or upgrades the release, and runs it.
    pub(super) async fn upgrade(&self, dir: &Path, overrides: &Overrides, cx: &Context) -> Result<Revision> {
        let mut helm = self.upgrade_command(dir, overrides);
        cx.show(&format!("+ {}", program::line(&helm)));
        Revision::parse(&program::run_to_its_end(helm.arg("--output=json")).await?.out)
    }

    /// The revision that [`Self::upgrade`] would create.
    pub(super) async fn try_upgrade(
        &self,
        dir: &Path,
        overrides: &Overrides,
        lookup: Lookup,
    ) -> Result<Revision> {
        let mode = match lookup {
            Lookup::On => "--dry-run=server",
            Lookup::Off => "--dry-run=client",
        };
        let mut helm = self.upgrade_command(dir, overrides);
        Revision::parse(&program::run(helm.args([mode, "--output=json"]), CALL_TIMEOUT).await?.out)
    }

    /// The objects that a GitOps tool would apply.
    pub(super) async fn template(&self, dir: &Path, overrides: &Overrides) -> Result<Revision> {
        let rendered = program::run(&mut self.with_values("template", dir, overrides), CALL_TIMEOUT).await?;
        Ok(Revision { objects: Objects::parse(&rendered.out, "the rendered chart")?, values: Value::Null })
    }

    /// The `revision`, `status` and `description` of each revision, the oldest first.
    pub(super) async fn history(&self) -> Result<Vec<Value>> {
        match program::run(self.command("history").arg("--output=json"), CALL_TIMEOUT).await {
            Ok(printed) => Ok(items(&parse(&printed.out)?).cloned().collect()),
            // Helm has no exit code for this.
            Err(failure) if failure.to_string().ends_with("release: not found") => Ok(Vec::new()),
            Err(failure) => Err(failure),
        }
    }

    /// The revision of an entry in [`Self::history`].
    pub(super) async fn revision(&self, entry: &Value) -> Result<Revision> {
        let mut status = self.command("status");
        status.args([&format!("--revision={}", entry["revision"]), "--output=json"]);
        Revision::parse(&program::run(&mut status, CALL_TIMEOUT).await?.out)
    }
}

impl Revision {
    fn parse(json: &str) -> Result<Self> {
        let mut release = parse(json)?;
        let mut objects = Objects::default();
        for part in items(&release["hooks"]).chain([&release]) {
            objects.0.extend(Objects::parse(text(&part["manifest"]), "Helm's manifest")?.0);
        }
        Ok(Self { objects, values: release["config"].take() })
    }
}

/// Whether an argument of Helm is an option such as `--set`, `-f` or `--reuse-values`.
fn gives_values(word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    ["--set", "-f", "--values", "--reuse-values", "--reset-then"].iter().any(|start| word.starts_with(start))
}

fn parse(json: &str) -> Result<Value> {
    // Helm prints its progress before the result, for example when it pulls a chart.
    let last_line = json.lines().last().unwrap_or_default();
    serde_json::from_str(last_line)
        .map_err(|cause| Failure::local(format!("cannot read Helm's output: {cause}")))
}

/// The chart of `--chart`, the copy for a GitOps tool, or the one that was installed with `pi`.
fn find_chart(file: &ClusterFile<'_>, kubernetes: &Kubernetes, chosen: Option<&Path>) -> Result<PathBuf> {
    let prefix = std::env::current_exe().ok().and_then(|pi| Some(pi.parent()?.parent()?.to_owned()));
    let beside_pi = prefix.map(|prefix| prefix.join(INSTALLED_CHART)).filter(|chart| chart.exists());
    let installed = beside_pi.unwrap_or_else(|| Path::new("/usr").join(INSTALLED_CHART));

    let (chart, remedy) = match chosen {
        // Helm also takes the address of a chart in a registry.
        Some(chart) if chart.to_string_lossy().contains("://") => return Ok(chart.to_owned()),
        Some(chart) => (chart.to_owned(), "Correct --chart".to_owned()),
        None if kubernetes.gitops => {
            let copy = file.beside(CHART_COPY);
            let remedy =
                format!("Git needs a copy: `cp -rL {} {}`", shell_path(&installed), shell_path(&copy));
            (copy, remedy)
        }
        None => (installed, "Install the package pi, or name the chart with --chart PATH".to_owned()),
    };
    if !chart.exists() {
        return Err(Failure::local(format!("the Helm chart {} does not exist. {remedy}", chart.display())));
    }
    Ok(chart)
}
