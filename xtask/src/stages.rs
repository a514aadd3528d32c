//! Records how long each stage of a task takes, and runs slow stages beside others.

use std::fmt::Write as _;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The name of the thread that [`beside`] starts.
const BACKGROUND: &str = "background";
/// Shorter stages are left out of the report.
const REPORTED_FROM: Duration = Duration::from_secs(1);

/// The finished stages of this process, with their durations.
static FINISHED: Mutex<Vec<(String, Duration)>> = Mutex::new(Vec::new());

/// Runs `work`, and records its duration under `name`.
pub fn timed<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let result = work();

    let is_background = thread::current().name() == Some(BACKGROUND);
    let name = if is_background { format!("beside the tests: {name}") } else { name.to_owned() };
    FINISHED.lock().unwrap_or_else(PoisonError::into_inner).push((name, begun.elapsed()));
    result
}

/// Runs `tests`, and gives `background` the CPU time that they leave unused. Tests have deadlines,
/// which a compiler of equal priority would make them miss.
pub fn beside<T, B: Send>(tests: impl FnOnce() -> T, background: impl FnOnce() -> B + Send) -> (T, B) {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(BACKGROUND.to_owned());
        let running = thread.spawn_scoped(scope, || {
            lower_priority();
            background()
        });
        let running = running.expect("a thread starts");
        (tests(), running.join().expect("no stage panics"))
    })
}

/// On Linux, each thread has its own priority, which the programs that it starts inherit.
fn lower_priority() {
    let Ok(path) = fs::read_link("/proc/thread-self") else { return };
    let Some(thread_id) = path.file_name() else { return };

    // Without `renice`, the stage runs with the usual priority.
    _ = Command::new("renice").args(["19", "-p"]).arg(thread_id).stdout(Stdio::null()).status();
}

/// The finished stages, in the order in which they ended.
pub fn report() -> String {
    let finished = FINISHED.lock().unwrap_or_else(PoisonError::into_inner);
    table(finished.iter().filter(|(_, took)| *took >= REPORTED_FROM))
}

/// A line for each name, after its duration.
pub fn table<'a>(rows: impl IntoIterator<Item = &'a (String, Duration)>) -> String {
    let mut text = String::new();
    for (name, took) in rows {
        _ = writeln!(text, "{:>6} s  {name}", took.as_secs());
    }
    text
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::step;

    #[test]
    fn only_the_programs_of_the_background_get_the_lowest_priority() {
        let niceness = || step::text(&mut Command::new("nice")).unwrap();
        let usual = niceness();

        assert_eq!(beside(niceness, niceness), (usual.clone(), "19".to_owned()));
        assert_eq!(niceness(), usual);
    }
}
