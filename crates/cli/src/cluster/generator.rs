//! Runs `pi-region generate` for `pi cluster deploy` and `restore`, on machines and in Kubernetes.
//! That program reads the cluster file, completes the directory `keys`, writes the servers' files,
//! and prints a [`Report`]. [`Generator`] remembers what has changed, so that the command can end
//! with the operator's remaining tasks: save `keys`, or commit the records in `formed`.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::Path;

use pi_cluster_file::generated::Report;
use pi_cluster_file::layout::{FORMED, KEYS};

use super::file::ClusterFile;
use super::pi_region;
use super::preview::Preview;
use super::program::Printed;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Generates the files of one cluster file.
pub(super) struct Generator<'a> {
    file: &'a ClusterFile<'a>,
    /// The value of `--ca-key`.
    ca_key: Option<&'a Path>,
    /// Whether the directory `keys` needs a new copy.
    may_have_changed_keys: Cell<bool>,
    /// The records in `formed` at the start of the command. If they change, they need a commit.
    records_before: Vec<Option<Vec<u8>>>,
}

/// One run of `pi-region` that has printed its report.
struct Run {
    report: Report,
    /// The report's warnings, and the other messages of a run that has succeeded.
    messages: String,
    outcome: Result,
}

/// The options for a recovery and the last steps of a restore, which a mere mistake in the files
/// must not stop.
pub(super) fn repair_options() -> [OsString; 1] {
    ["--repair".into()]
}

impl<'a> Generator<'a> {
    pub(super) fn new(file: &'a ClusterFile<'a>, ca_key: Option<&'a Path>) -> Self {
        Preview::remove_leftovers(file);
        Self { file, ca_key, may_have_changed_keys: Cell::new(false), records_before: records(file) }
    }

    /// Runs `pi-region generate`, and prints its changes and warnings.
    pub(super) async fn generate(&self, options: &[OsString], cx: &Context) -> Result<Report> {
        self.run(&["generate"], options, cx).await
    }

    /// Like [`Self::generate`], for any `command` of `pi-region` that prints a [`Report`].
    pub(super) async fn run(&self, command: &[&str], options: &[OsString], cx: &Context) -> Result<Report> {
        // A run that is interrupted prints no report.
        let had_changed_keys = self.may_have_changed_keys.replace(true);
        let run = self.call(command, options).await;
        let has_changed_keys = run.as_ref().is_ok_and(|run| run.report.has_written(KEYS));
        self.may_have_changed_keys.set(had_changed_keys || has_changed_keys);

        let Run { report, messages, outcome } = run?;
        messages.lines().for_each(|line| cx.show(line));
        if !report.written.is_empty() || !report.changes.is_empty() {
            cx.changes.record_setup();
        }
        cx.lines(report.changes.iter().cloned());
        outcome.map(|()| report)
    }

    /// Generates into a temporary directory, and changes nothing else.
    pub(super) async fn preview(&self, options: &[OsString]) -> Result<Preview> {
        let mut preview = Preview::create(self.file)?;
        let options = [options, &[option("--preview", preview.dir())]].concat();

        let Run { messages, outcome, .. } = self.call(&["generate"], &options).await?;
        outcome.map_err(|failure| Failure::local(preview.of_originals(&failure.to_string())))?;
        preview.warnings = preview.of_originals(&messages);
        Ok(preview)
    }

    async fn call(&self, command: &[&str], options: &[OsString]) -> Result<Run> {
        let ca_key = self.ca_key.map(|path| option("--ca-key", path));
        let mut words: Vec<&OsStr> = command.iter().map(OsStr::new).collect();
        words.extend(options.iter().chain(&ca_key).map(OsString::as_os_str));
        words.extend([OsStr::new("--json"), OsStr::new("--"), self.file.path.as_os_str()]);

        let output = pi_region::output(pi_region::command().args(words)).await?;
        let Printed { out, err } = Printed::from(&output);
        let report: Report = serde_json::from_str(&out).map_err(|_| {
            Failure::local(format!(
                "the command {} of pi-region has ended with {}, and without a report: {}\n\
                 The packages pi and pi-secrets on this machine must have the same version",
                command[0],
                output.status,
                err.trim()
            ))
            .advise("To compare them: `pi-region --version`")
        })?;

        let warnings: String = report.warnings.iter().map(|text| format!("warning: {text}\n")).collect();
        Ok(if output.status.success() {
            Run { report, messages: warnings + &err, outcome: Ok(()) }
        } else {
            Run { report, messages: warnings, outcome: Err(Failure::local(err.trim())) }
        })
    }

    /// The operator's tasks that follow from this run's changes.
    pub(super) fn tasks(&self) -> Vec<String> {
        let (keys, formed) = (self.file.beside(KEYS), self.file.beside(FORMED));
        let mut tasks = Vec::new();
        if self.may_have_changed_keys.get() {
            tasks.push(format!(
                "Save a new copy of {}, apart from the nodes and their backups",
                keys.display()
            ));
        }
        if records(self.file) != self.records_before {
            tasks.push(format!("Commit {} and {}", self.file.path.display(), formed.display()));
        }
        tasks
    }
}

/// `NAME=PATH` as one word, because the path may start with a dash.
pub(super) fn option(name: &str, path: &Path) -> OsString {
    [OsStr::new(name), path.as_os_str()].join(OsStr::new("="))
}

/// Prints the operator's remaining tasks, if there are any.
pub(super) fn print_tasks(tasks: &[String], cx: &Context) {
    if !tasks.is_empty() {
        cx.note(&format!("Next steps:\n- {}", tasks.join("\n- ")));
    }
}

/// The content of each region's record, which both `pi` and `pi-region` write.
fn records(file: &ClusterFile<'_>) -> Vec<Option<Vec<u8>>> {
    file.all_regions.iter().map(|name| fs::read(file.beside(FORMED).join(name)).ok()).collect()
}
