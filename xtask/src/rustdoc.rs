//! Runs rustdoc with the libraries of a finished build.
//!
//! `cargo doc` cannot use those libraries, and spends minutes on checking every dependency again.
//! `cargo test --doc` does use them. So that command runs here, and `.cargo/rustdoc-from-build`
//! makes rustdoc write the documentation instead of testing it.

use std::path::Path;
use std::process::Command;

use crate::step;

/// The command that writes the documentation of libraries to `out`. `build` has cargo's options of
/// the finished build, and `flags` those of rustdoc.
pub fn command(build: &[&str], flags: &str, out: &Path) -> Command {
    let mut cargo = step::cargo(&["test", "--quiet", "--doc", "--locked", "--no-fail-fast"]);
    cargo.args(build).env("RUSTDOC", step::root().join(".cargo/rustdoc-from-build"));
    cargo.env("RUSTDOCFLAGS", flags).env("PI_DOC_DIR", out);
    cargo
}
