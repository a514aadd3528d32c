//! A server of a test cluster: its configuration file, its log, its audit trail and its exit.

use std::fs;
use std::path::Path;

use pi_dev::{Process, eventually};
use rustix::process::Signal;

use crate::files::paths_below;

/// Rewrites a process's configuration file.
pub fn edit(process: &Process, change: impl FnOnce(&str) -> String) {
    fs::write(process.config(), change(&fs::read_to_string(process.config()).unwrap())).unwrap();
}

/// A process's log, over all its starts.
pub fn log_of(process: &Process) -> String {
    fs::read_to_string(process.log()).unwrap()
}

/// How often a process has logged these words.
pub fn logged(process: &Process, words: &str) -> usize {
    log_of(process).matches(words).count()
}

/// Waits until a process has logged these words at least `times` times.
pub async fn await_logged(process: &Process, words: &str, times: usize) {
    let is_logged = || async { (logged(process, words) >= times).then_some(()) };
    eventually(&format!("{} logs {words:?}", process.name()), is_logged).await.unwrap();
}

/// Sends SIGHUP, and waits until the process logs these words once more.
pub async fn reload(process: &Process, words: &str) {
    let before = logged(process, words);
    process.signal(Signal::HUP).unwrap();
    await_logged(process, words, before + 1).await;
}

/// Waits until a process has exited.
pub async fn await_exit(process: &Process) {
    let has_exited = || async { (!process.alive()).then_some(()) };
    eventually(&format!("{} exits", process.name()), has_exited).await.unwrap();
}

/// The content of all audit segments in a node's directory, oldest first.
pub fn audit_trail(node: &Path) -> String {
    let mut segments = paths_below(&node.join("data/audit"));
    segments.retain(|path| path.extension().is_some_and(|it| it == "jsonl"));
    segments.sort();
    segments.iter().map(|segment| fs::read_to_string(segment).unwrap()).collect()
}
