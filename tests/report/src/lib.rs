//! Lines that a test prints even if it passes: what it skipped, and its random seed.
//!
//! The test harness hides what a passed test prints with `println!`. These functions write to the
//! process's standard error directly. `cargo xtask test` repeats their lines at its end.
//!
//! [`markdown`] and [`memory`] are here because this package has no dependencies, so every test can
//! use them.

pub mod markdown;
pub mod memory;

use std::io::Write as _;
use std::path::PathBuf;

/// Starts a line about a check that did not run. Shell scripts print the same word.
pub const SKIPPED: &str = "SKIPPED ";
/// Starts a line with a fact that is needed to repeat a test.
pub const NOTE: &str = "NOTE ";
/// The variable that replaces the recorded seed of every test. `cargo xtask test --seed` sets it.
pub const SEED: &str = "PI_TEST_SEED";
/// The variable in which xtask names the directory of the static clients that it has just linked.
pub const STATIC_BIN_DIR: &str = "PI_STATIC_BIN_DIR";
/// The variable in which xtask names the directory of a release's programs.
pub const RELEASED_BIN_DIR: &str = "PI_RELEASED_BIN_DIR";
/// The proxy for programs under test, at which nothing listens. `pi secret rotate` calls the
/// registry that a secret names, and this variable keeps it from every host but loopback.
pub const CLOSED_PROXY: (&str, &str) = ("HTTPS_PROXY", "http://127.0.0.1:1");

/// The seed of the calling test: the value of [`SEED`], or else `recorded`. It is reported too.
///
/// # Panics
/// The variable is not a number.
pub fn seed(recorded: u64) -> u64 {
    let chosen = std::env::var(SEED).map(|text| text.parse().expect("PI_TEST_SEED is a number"));
    let seed = chosen.unwrap_or(recorded);
    note(&format!("seed {seed}"));
    seed
}

/// Reports that the calling test, or a part of it, cannot run on this machine. In CI, this fails
/// the run.
pub fn skip(reason: &str) {
    report(SKIPPED, reason);
}

/// Whether one of `programs` is not on `PATH`. If so, this reports a [`skip`].
#[must_use]
pub fn lacks(programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |name: &str| std::env::split_paths(&path).any(|dir| dir.join(name).is_file());

    let missing = programs.iter().find(|name| !is_installed(name));
    if let Some(name) = missing {
        skip(&format!("the program {name} is not installed"));
    }
    missing.is_some()
}

/// The directory in [`STATIC_BIN_DIR`]. Without the variable, this reports a [`skip`], because
/// static clients from an earlier run may be stale.
#[must_use]
pub fn static_clients_or_skip() -> Option<PathBuf> {
    dir_or_skip(STATIC_BIN_DIR, "it needs the static clients, which `cargo xtask test NAME` links")
}

/// The directory in [`RELEASED_BIN_DIR`]. Without the variable, this reports a [`skip`].
#[must_use]
pub fn release_or_skip() -> Option<PathBuf> {
    dir_or_skip(RELEASED_BIN_DIR, "it needs the previous release, which `cargo xtask compat` builds")
}

/// The directory in [`RELEASED_BIN_DIR`], for a test that is complete without a release too.
#[must_use]
pub fn release() -> Option<PathBuf> {
    std::env::var_os(RELEASED_BIN_DIR).map(PathBuf::from)
}

fn dir_or_skip(variable: &str, reason: &str) -> Option<PathBuf> {
    let dir = std::env::var_os(variable);
    if dir.is_none() {
        skip(reason);
    }
    dir.map(PathBuf::from)
}

/// Reports each skip in `output`, which a program or script of the calling test has printed.
pub fn forward_skips(output: &str) {
    output.lines().filter_map(|line| line.strip_prefix(SKIPPED)).for_each(skip);
}

/// Reports a fact that is needed to repeat the calling test, such as its seed.
pub fn note(fact: &str) {
    report(NOTE, fact);
}

fn report(kind: &str, text: &str) {
    // The harness names each test's thread after the test.
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");

    // A single write that starts a new line, because other tests write concurrently.
    let line = format!("\n{kind}{test}: {}\n", text.replace('\n', " "));
    std::io::stderr().write_all(line.as_bytes()).expect("a test's standard error is open");
}
