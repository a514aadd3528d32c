//! The chart and the values of one region's release, which Helm or a GitOps tool applies.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use pi_cluster_file::{Kubernetes, Region};
use pi_types::terminal::{shell_path, shell_word};
use tokio::process::Command;

use super::kubectl::{Kubectl, csv_field, input_for_login};
use super::objects::Objects;
use crate::cluster::file::ClusterFile;
use crate::cluster::program::{self, CALL_TIMEOUT};
use crate::context::Context;
use crate::failure::{Failure, Result};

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

/// What one region's release is rendered from.
pub(super) struct Chart {
    /// The release's name.
    pub name: String,
    /// Helm's options that choose the context and the namespace.
    place: Vec<String>,
    path: PathBuf,
    /// The operator's values files.
    values: Vec<PathBuf>,
    /// The generated values, relative to the directory that has them.
    generated: PathBuf,
    pub cx: Context,
}

impl Chart {
    /// Finds the chart and the values files. `chosen` is the value of `--chart`.
    pub(super) fn find(
        file: &ClusterFile<'_>,
        (region, kubernetes): (&Region, &Kubernetes),
        kubectl: &Kubectl,
        name: String,
        chosen: Option<&Path>,
        cx: &Context,
    ) -> Result<Self> {
        let values = Vec::from_iter(kubernetes.values().iter().map(|name| file.beside(name)));
        if let Some(missing) = values.iter().find(|path| !path.exists()) {
            return Err(Failure::local(format!("{} does not exist", missing.display())).advise(format!(
                "Write the chart's values there, at least the line `image: REGISTRY/pi-secrets:{}`, or name \
                 other files in `regions.{}.kubernetes.values`",
                env!("CARGO_PKG_VERSION"),
                region.name
            )));
        }

        Ok(Self {
            name,
            place: kubectl.place("--kube-context").into_iter().map(str::to_owned).collect(),
            path: find_chart(file, kubernetes, chosen)?,
            values,
            generated: Path::new(region.name.as_str()).join("values.yaml"),
            cx: cx.clone(),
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

    /// A command of Helm for the operator, in backticks. The release's name follows `verb`.
    pub(super) fn advice(&self, verb: &str, options: &str) -> String {
        let place = Vec::from_iter(self.place.iter().map(|word| shell_word(word))).join(" ");
        format!("`helm {verb} {} {options} {place}`", self.name)
    }

    /// A call of Helm for this release.
    pub(super) fn command(&self, verb: &str) -> Command {
        let mut helm = program::command("helm");
        helm.args([verb, &self.name]).args(&self.place).stdin(input_for_login(&self.cx));
        helm
    }

    /// A call of Helm that takes the chart and all values. `dir` has the generated ones.
    pub(super) fn with_values(&self, verb: &str, dir: &Path, overrides: &Overrides) -> Command {
        let mut helm = self.command(verb);
        helm.arg(&self.path);
        for path in [&self.generated_values(dir)].into_iter().chain(&self.values) {
            helm.arg("-f").arg(csv_field(path));
        }
        helm.args(overrides.hold.as_ref().map(|ids| format!("--set-json=hold={:?}", Vec::from_iter(ids))));
        helm.args(
            overrides.gateway_image.as_ref().map(|image| format!("--set-string=gateway.image={image}")),
        );
        helm
    }

    /// The objects that a GitOps tool would apply.
    pub(super) async fn template(&self, dir: &Path, overrides: &Overrides) -> Result<Objects> {
        let mut template = self.with_values("template", dir, overrides);
        Objects::parse(&program::run(&mut template, CALL_TIMEOUT, &self.cx).await?.out, "the rendered chart")
    }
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

#[cfg(test)]
impl Chart {
    /// A release for the tests of checks that run no program.
    pub(super) fn example(kubectl: &Kubectl) -> Self {
        Self {
            name: "pi".to_owned(),
            place: kubectl.place("--kube-context").into_iter().map(str::to_owned).collect(),
            path: CHART_COPY.into(),
            values: vec!["values.yaml".into()],
            generated: "eu/values.yaml".into(),
            cx: Context::default(),
        }
    }
}
