//! Reads and changes a release that Helm manages. Each installation, upgrade or rollback of a
//! release is a *revision*. The options here are common to Helm 3 and 4, except where noted.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;

use super::chart::{Chart, Overrides};
use super::kubectl::input_for_login;
use super::objects::Objects;
use crate::cluster::program::{self, CALL_TIMEOUT};
use crate::cluster::workload::{items, text};
use crate::failure::{Failure, Result};

/// The description of the revisions that these commands create. They have only the files' values.
pub(super) const DESCRIPTION: &str = "pi cluster deploy";
/// Their description if the command line has added values, which the next run would drop.
const WITH_VALUES: &str = "pi cluster deploy, with further values";
/// Longer than the ten minutes that the chart gives its hook.
const HOOK_TIMEOUT: &str = "--timeout=11m";
/// A shell script that runs its arguments with SIGHUP ignored. Helm records its revision as failed
/// at Ctrl-C and SIGTERM, but the loss of the terminal would leave it pending, which blocks later
/// upgrades. A process group of its own would protect Helm too, but suspend a login plugin that
/// asks.
const WITHOUT_HANGUP: &str = r#"trap '' HUP; exec "$@""#;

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
    /// Whether Helm applies it on the server, as Helm 4 does for the releases that it has
    /// installed.
    is_server_side: bool,
}

/// How one region's Helm release is upgraded.
pub(super) struct Helm {
    /// The arguments after `--`.
    further: Vec<OsString>,
    /// What [`Self::try_upgrade`] has found, which the checks call before any upgrade.
    is_server_side: Cell<bool>,
    /// Whether an upgrade of this command may have left a hook that has not ended.
    pub may_have_hook: Cell<bool>,
}

impl Helm {
    pub(super) fn new(further: &[OsString]) -> Self {
        Self { further: further.to_vec(), is_server_side: Cell::new(false), may_have_hook: Cell::new(false) }
    }

    /// The description of the revisions that [`Self::upgrade`] creates.
    pub(super) fn description(&self) -> &'static str {
        if self.further.iter().any(|word| gives_values(word)) { WITH_VALUES } else { DESCRIPTION }
    }

    /// Helm waits only for the hook, so that a slow rollout leaves no failed revision.
    fn upgrade_command(&self, chart: &Chart, dir: &Path, overrides: &Overrides) -> Command {
        let mut helm = chart.with_values("upgrade", dir, overrides);
        helm.args(["--install", HOOK_TIMEOUT, "--description", self.description()]);

        // Otherwise a field that was edited by hand stops the upgrade after other objects have
        // changed. Helm 3 overwrites such a field anyway, and lacks the option.
        helm.args(self.is_server_side.get().then_some("--force-conflicts")).args(&self.further);
        helm
    }

    /// Prints the command that installs or upgrades the release, and runs it.
    pub(super) async fn upgrade(&self, chart: &Chart, dir: &Path, overrides: &Overrides) -> Result<Revision> {
        let helm = self.upgrade_command(chart, dir, overrides);
        chart.cx.show(&format!("+ {}", program::line(&helm)));

        let mut sh = program::command("sh");
        sh.args(["-c", WITHOUT_HANGUP, "sh", "helm"]).args(helm.as_std().get_args()).arg("--output=json");
        sh.stdin(input_for_login(&chart.cx));
        Revision::parse(&program::run(&mut sh, Duration::MAX, &chart.cx).await?.out)
    }

    /// The revision that [`Self::upgrade`] would create.
    pub(super) async fn try_upgrade(
        &self,
        chart: &Chart,
        dir: &Path,
        overrides: &Overrides,
        lookup: Lookup,
    ) -> Result<Revision> {
        let mode = match lookup {
            Lookup::On => "--dry-run=server",
            Lookup::Off => "--dry-run=client",
        };
        let mut helm = self.upgrade_command(chart, dir, overrides);
        let printed = program::run(helm.args([mode, "--output=json"]), CALL_TIMEOUT, &chart.cx).await?;

        let revision = Revision::parse(&printed.out)?;
        self.is_server_side.set(revision.is_server_side);
        Ok(revision)
    }
}

/// The `revision`, `status` and `description` of each revision, the oldest first.
pub(super) async fn history(chart: &Chart) -> Result<Vec<Value>> {
    match program::run(chart.command("history").arg("--output=json"), CALL_TIMEOUT, &chart.cx).await {
        Ok(printed) => Ok(items(&parse(&printed.out)?).cloned().collect()),
        // Helm has no exit code for this. With HELM_DEBUG, a stack trace follows.
        Err(failure) if failure.to_string().contains("release: not found") => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

impl Revision {
    /// The revision of an entry in the [`history`].
    pub(super) async fn read(chart: &Chart, entry: &Value) -> Result<Self> {
        let mut status = chart.command("status");
        status.args([&format!("--revision={}", entry["revision"]), "--output=json"]);
        Self::parse(&program::run(&mut status, CALL_TIMEOUT, &chart.cx).await?.out)
    }

    fn parse(json: &str) -> Result<Self> {
        let mut release = parse(json)?;
        let mut objects = Objects::default();
        for part in items(&release["hooks"]).chain([&release]) {
            objects.0.extend(Objects::parse(text(&part["manifest"]), "Helm's manifest")?.0);
        }
        let is_server_side = release["apply_method"] == "ssa";
        Ok(Self { objects, values: release["config"].take(), is_server_side })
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
