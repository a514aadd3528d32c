//! Runs one external command as a named, timed step. Every task shows its steps the same way.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::{jobs, stages};

/// How often a long step reports that it still runs.
pub const PROGRESS_EVERY: Duration = Duration::from_secs(60);

/// The variable with which `.ci/run` names the compiler of our crates. That compiler denies lints,
/// so a build of other code must remove the variable.
pub const WRAPPER: &str = "RUSTC_WORKSPACE_WRAPPER";

/// A profile of `Cargo.toml` in which tests run.
#[derive(Clone, Copy)]
pub enum Profile {
    /// Cargo's default profile, without optimisation: the shortest build.
    Quick,
    /// Fast enough for simulation and chaos.
    Optimised,
}

impl Profile {
    /// Cargo's option for this profile.
    pub fn option(self) -> &'static str {
        match self {
            Self::Quick => "--profile=dev",
            Self::Optimised => "--profile=optimised",
        }
    }

    /// The name of its directory below the target directory.
    pub fn dir(self) -> &'static str {
        match self {
            Self::Quick => "debug",
            Self::Optimised => "optimised",
        }
    }
}

/// The workspace root. Read at run time, since checkouts with one target directory share this
/// binary.
pub fn root() -> PathBuf {
    let xtask = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it: run `cargo xtask`");
    PathBuf::from(xtask).parent().map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// A cargo command in the workspace's root.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    if let Some(limit) = jobs::limit(&root()) {
        command.env(jobs::VARIABLE, limit.to_string());
    }
    command
}

/// The compiler that cargo uses in the workspace's root.
pub fn rustc() -> Command {
    let mut command = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    command.current_dir(root());
    command
}

/// Runs a command, its output passed through, and fails when it fails.
pub fn run(what: &str, command: &mut Command) -> Result<()> {
    eprintln!("\n==> {what}");
    let begun = Instant::now();
    let status = std::thread::scope(|scope| {
        let (_running, ended) = sync_channel::<()>(0);
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_EVERY) == Err(RecvTimeoutError::Timeout) {
                eprintln!("    {what}: {} min so far", begun.elapsed().as_secs() / 60);
            }
        });
        stages::timed(what, || command.status())
    });
    let status = status.with_context(|| format!("{what}: cannot start {:?}", command.get_program()))?;
    let seconds = begun.elapsed().as_secs_f64();
    if !status.success() {
        bail!("{what} failed after {seconds:.1} s ({status}); the command was\n  {}", shown(command));
    }
    eprintln!("    {what}: {seconds:.1} s");
    Ok(())
}

/// Formats a duration like `9 min 5 s`.
pub fn minutes_and_seconds(duration: Duration) -> String {
    format!("{} min {} s", duration.as_secs() / 60, duration.as_secs() % 60)
}

/// Prints once that the first build is slow.
pub fn announce_slow_build() {
    static ANNOUNCED: Once = Once::new();
    ANNOUNCED.call_once(|| {
        eprintln!("\nThe first build on a machine compiles RocksDB (librocksdb-sys): cargo waits for it for some minutes.");
    });
}

/// Builds `targets` of the whole workspace, so that all tasks use the same features and artifacts.
pub fn build(targets: &[&str]) -> Result<()> {
    announce_slow_build();
    run("build", &mut build_command(targets))
}

/// Builds all programs with optimisation, and returns the path of the program `name`.
pub fn optimised_program(name: &str) -> Result<PathBuf> {
    build(&["--bins", Profile::Optimised.option()])?;
    Ok(bin_dir(Profile::Optimised.dir())?.join(name))
}

/// Runs the [`optimised_program`] `name` with `args`, as the step `what`.
pub fn run_optimised(what: &str, name: &str, args: &[String]) -> Result<()> {
    run(what, Command::new(optimised_program(name)?).args(args))
}

/// The command of [`build`].
pub fn build_command(targets: &[&str]) -> Command {
    cargo(&[&["build", "--workspace", "--locked"], targets].concat())
}

/// Runs a command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    if !output.status.success() {
        bail!("{} failed: {}", shown(command), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(output.stdout)
}

/// A command's standard output without the final newline.
pub fn text(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(output(command)?)?.trim_end().to_owned())
}

/// Repeats a finished `build`, and returns all of cargo's messages.
pub fn messages(build: &mut Command) -> Result<Vec<Value>> {
    let lines = String::from_utf8(output(build.arg("--message-format=json"))?)?;
    Ok(lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Repeats a finished `build`, and returns cargo's message about each library and program.
pub fn artifacts(build: &mut Command) -> Result<Vec<Value>> {
    let mut messages = messages(build)?;
    messages.retain(|message| message["reason"] == "compiler-artifact");
    Ok(messages)
}

/// The text at a JSON `pointer` in cargo's output.
pub fn field<'a>(value: &'a Value, pointer: &str) -> Result<&'a str> {
    value.pointer(pointer).and_then(Value::as_str).with_context(|| format!("cargo's output has no {pointer}"))
}

/// Cargo's description of the packages of the workspace in `dir`.
pub fn metadata(dir: &Path) -> Result<Value> {
    let metadata = output(cargo(&["metadata", "--format-version=1", "--no-deps"]).current_dir(dir))?;
    Ok(serde_json::from_slice(&metadata)?)
}

/// Cargo's target directory for this checkout.
pub fn target_dir() -> Result<PathBuf> {
    let metadata = metadata(&root())?;
    Ok(metadata["target_directory"].as_str().context("cargo metadata names no target_directory")?.into())
}

/// Where cargo puts what it builds for `profile` ("debug", "optimised" or "release").
pub fn bin_dir(profile: &str) -> Result<PathBuf> {
    Ok(target_dir()?.join(profile))
}

/// Removes a directory with its contents, if it exists.
pub fn remove_dir(dir: &Path) -> Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    Ok(())
}

/// Where tasks keep programs, for all checkouts of this user.
pub fn cache() -> Result<PathBuf> {
    let below_home = || Some(std::env::home_dir()?.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(below_home);
    Ok(cache.context("neither XDG_CACHE_HOME nor HOME is set")?.join("pi-secrets"))
}

/// Fails unless Rust's standard library for `triple` is installed.
pub fn require_rust_target(triple: &str) -> Result<()> {
    let dir = output(rustc().args(["--print=target-libdir", "--target", triple]))?;
    if !Path::new(String::from_utf8(dir)?.trim_end()).is_dir() {
        bail!("Rust's library for {triple} is missing. Install it with: rustup target add {triple}");
    }
    Ok(())
}

pub fn on_path(program: &str) -> bool {
    std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

fn shown(command: &Command) -> String {
    std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|part| part.to_string_lossy().into_owned())
        .collect::<Vec<_>>()
        .join(" ")
}
