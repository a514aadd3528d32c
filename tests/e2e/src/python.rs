//! A Python with the packages that a client of our API needs.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use pi_dev::bin_dir;

use crate::command::run;

/// The client's PyPI dependencies.
const PACKAGES: [&str; 6] = ["grpcio", "grpcio-status", "grpcio-tools", "PyJWT", "PyYAML", "cryptography"];

/// Creates a virtual environment with `PACKAGES` in the target directory, once. Returns its
/// `python`.
pub fn environment() -> Result<PathBuf> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _alone = INSTALLING.lock();

    let target = bin_dir()?;
    let target = target.parent().context("the binaries lie in a target directory")?;
    let dir = target.join("e2e-python");
    let python = dir.join("bin/python");
    // The count in the marker's name triggers another install when a package is added.
    let ready = dir.join(format!("ready-{}", PACKAGES.len()));
    if ready.exists() {
        return Ok(python);
    }
    run(Command::new("python3").args(["-m", "venv"]).arg(&dir)).context("python3 -m venv")?;
    let install =
        ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--retries=1", "--timeout=20"];
    run(Command::new(&python).args(install).arg("--no-compile").args(PACKAGES))
        .with_context(|| format!("pip install {}", PACKAGES.join(" ")))?;
    std::fs::write(ready, "")?;
    Ok(python)
}
