//! The output of `generate` and `rotate`: text for a person, or a [`Report`] in JSON for `pi`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Result;
use pi_cluster_file::generated::Report;
use pi_cluster_file::layout::{HOSTS, KEYS};
use pi_runtime::{console, errln};

use super::disk;

/// The lines of a run that has succeeded.
pub(crate) struct Outcome {
    /// What has changed.
    pub changes: String,
    /// What a person does next. `pi` takes those steps itself.
    pub next: String,
}

/// Receives a run's warnings. The default prints each one immediately.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Option<Rc<RefCell<Vec<String>>>>);

impl Warnings {
    pub(super) fn add(&self, warning: String) {
        match &self.0 {
            Some(collected) => collected.borrow_mut().push(warning),
            None => errln!("warning: {warning}"),
        }
    }
}

/// Runs `work`, and returns its text.
pub(crate) fn as_text(work: impl FnOnce(Warnings) -> Result<Outcome>) -> Result<String> {
    work(Warnings::default()).map(|outcome| outcome.changes + &outcome.next)
}

/// Runs `work` for the cluster file at `file`, and prints its report, also if it fails.
pub(crate) fn print_json(file: &Path, work: impl FnOnce(Warnings) -> Result<Outcome>) -> Result<()> {
    let (before, warnings) = (versions(file), Rc::default());
    let outcome = work(Warnings(Some(Rc::clone(&warnings))));

    let written = BTreeSet::from_iter((&before ^ &versions(file)).into_iter().map(|version| version.path));
    let report = Report {
        written: written.into_iter().collect(),
        changes: outcome.iter().flat_map(|it| it.changes.lines()).map(str::to_owned).collect(),
        warnings: warnings.take(),
    };
    console::print(serde_json::to_string(&report)? + "\n");
    outcome.map(drop)
}

/// One state of a file. Every write replaces the file, and so gives it another state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    /// Relative to the cluster file's directory.
    path: PathBuf,
    inode: u64,
    modified: (i64, i64),
}

/// The files below `keys` and `hosts`, without the hidden ones, which include previews.
fn versions(file: &Path) -> BTreeSet<Version> {
    let mut found = BTreeSet::new();
    let mut pending = vec![PathBuf::from(KEYS), PathBuf::from(HOSTS)];
    while let Some(path) = pending.pop() {
        let place = file.with_file_name(&path);
        match place.metadata() {
            Ok(metadata) if metadata.is_dir() => {
                let entries = disk::entries(&place);
                let names = entries.iter().filter_map(|entry| entry.file_name()?.to_str());
                pending.extend(names.filter(|name| !name.starts_with('.')).map(|name| path.join(name)));
            }
            Ok(it) => {
                _ = found.insert(Version { path, inode: it.ino(), modified: (it.mtime(), it.mtime_nsec()) })
            }
            Err(_) => {}
        }
    }
    found
}
