//! Runs `pi-region generate` for `pi cluster deploy` and `restore`, on machines and in Kubernetes.
//! That program reads the cluster file, completes the directory `keys`, and writes the servers'
//! files. [`Generator`] also notes what has changed, so that the command can end with the
//! operator's remaining tasks: save `keys`, or commit the records in `formed`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pi_cluster_file::layout::{FORMED, KEYS};
use pi_cluster_file::phrases::{NEXT, NOTHING_CHANGED};

use super::file::ClusterFile;
use super::pi_region::{self, Printed};
use crate::context::Context;
use crate::failure::{Failure, Result};

/// Where a preview has its generated files, relative to the cluster file. They include a copy of
/// `keys`, so they go below `hosts`, which Git ignores.
const PREVIEW_DIR: &str = "hosts/.dry-run";

/// When each file below a directory was last written.
type ModifiedTimes = BTreeMap<PathBuf, Option<SystemTime>>;

/// Generates the files of one cluster file.
pub(super) struct Generator<'a> {
    file: &'a ClusterFile<'a>,
    /// The value of `--ca-key`.
    ca_key: Option<&'a Path>,
    /// The directory `keys` at the start of the command. If it changes, it needs a new copy.
    keys_before: ModifiedTimes,
    /// The directory `formed` at the start of the command. If it changes, it needs a commit.
    formed_before: ModifiedTimes,
}

/// The files that `generate` would write. Dropping this deletes them.
pub(super) struct Preview {
    pub dir: PathBuf,
    warnings: String,
}

impl Preview {
    pub(super) fn show_warnings(&self, cx: &Context) {
        self.warnings.lines().for_each(|line| cx.show(line));
    }
}

impl Drop for Preview {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.dir);
        // Remove `hosts` if only the preview has used it. `remove_dir` fails unless it is empty.
        _ = fs::remove_dir(pi_runtime::files::parent_dir(&self.dir));
    }
}

/// Replaces the paths of a preview in a message. The operator must repair the original files, not
/// their copies.
pub(super) fn of_originals(message: &str) -> String {
    message.replace(&format!("{PREVIEW_DIR}/"), "")
}

/// The options for the last steps of a restore, which a mere mistake in the files must not stop.
pub(super) fn after_restore() -> [OsString; 1] {
    ["--after-restore".into()]
}

impl<'a> Generator<'a> {
    pub(super) fn new(file: &'a ClusterFile<'a>, ca_key: Option<&'a Path>) -> Self {
        // An interrupted preview may have left its copy of the keys.
        _ = fs::remove_dir_all(file.beside(PREVIEW_DIR));

        let keys_before = modified_times(&file.beside(KEYS));
        let formed_before = modified_times(&file.beside(FORMED));
        Self { file, ca_key, keys_before, formed_before }
    }

    /// Runs `pi-region generate`, and prints its output.
    pub(super) async fn generate(&self, options: &[OsString], cx: &Context) -> Result {
        self.run(&["generate"], options, cx).await
    }

    /// Runs `pi-region generate` or `pi-region rotate` (`command`), and prints its output.
    pub(super) async fn run(&self, command: &[&str], options: &[OsString], cx: &Context) -> Result {
        let before = modified_times(&self.file.beside(KEYS));
        let printed = self.output(command, options).await;
        if modified_times(&self.file.beside(KEYS)) != before {
            cx.changes.record_setup();
        }

        // Hide the line "Next: …", which would suggest the command that is already running, and the
        // line "Nothing changed". Every other line reports a change.
        let printed = printed?;
        let is_shown = |line: &&str| ![NEXT, NOTHING_CHANGED].iter().any(|start| line.starts_with(start));
        printed.err.lines().for_each(|line| cx.show(line));
        for line in printed.out.lines().filter(is_shown) {
            cx.changes.record_setup();
            cx.line(line.to_owned());
        }
        Ok(())
    }

    async fn output(&self, command: &[&str], options: &[OsString]) -> Result<Printed> {
        let ca_key = self.ca_key.map(|path| option("--ca-key", path));
        let mut words: Vec<&OsStr> = command.iter().map(OsStr::new).collect();
        words.extend(options.iter().chain(&ca_key).map(OsString::as_os_str));
        words.extend([OsStr::new("--"), self.file.path.as_os_str()]);
        pi_region::run(&words).await
    }

    /// Generates with a copy of `keys`, and changes nothing else.
    pub(super) async fn preview(&self, options: &[OsString]) -> Result<Preview> {
        let mut preview = Preview { dir: self.file.beside(PREVIEW_DIR), warnings: String::new() };
        let options = [options, &[option("--preview", &preview.dir)]].concat();

        let generated = self.output(&["generate"], &options).await;
        let generated = generated.map_err(|failure| Failure::local(of_originals(&failure.to_string())))?;
        preview.warnings = of_originals(&generated.err);
        Ok(preview)
    }

    /// The operator's tasks that follow from this run's changes.
    pub(super) fn tasks(&self) -> Vec<String> {
        let (keys, formed) = (self.file.beside(KEYS), self.file.beside(FORMED));
        let mut tasks = Vec::new();
        if modified_times(&keys) != self.keys_before {
            tasks.push(format!(
                "Save a new copy of {}, apart from the nodes and their backups",
                keys.display()
            ));
        }
        if modified_times(&formed) != self.formed_before {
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

/// Reads the times of all files below `dir`. Comparing two results shows whether anything was
/// written in between. A missing directory counts as empty.
pub(super) fn modified_times(dir: &Path) -> ModifiedTimes {
    let mut found = ModifiedTimes::new();
    for entry in dir.read_dir().into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => found.extend(modified_times(&entry.path())),
            metadata => _ = found.insert(entry.path(), metadata.and_then(|it| it.modified()).ok()),
        }
    }
    found
}
