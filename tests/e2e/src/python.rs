//! A Python with the packages that a client of our API needs.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use pi_dev::bin_dir;

use crate::command::run;
use crate::files::{read, root};

/// The client's packages from PyPI, with their versions.
const REQUIREMENTS: &str = "tests/e2e/tests/python/requirements.txt";

/// Creates a virtual environment with `REQUIREMENTS` in the target directory, once. Returns its
/// `python`.
pub fn environment() -> Result<PathBuf> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _alone = INSTALLING.lock();

    let target = bin_dir()?;
    let target = target.parent().context("the binaries lie in a target directory")?;
    let dir = target.join("e2e-python");
    let python = dir.join("bin/python");
    let (wanted, installed) = (read(REQUIREMENTS), dir.join("installed.txt"));
    if std::fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        return Ok(python);
    }

    run(Command::new("python3").args(["-m", "venv"]).arg(&dir)).context("python3 -m venv")?;
    let mut install = Command::new(&python);
    install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
    install.args(["--retries=1", "--timeout=20", "--no-compile", "--no-deps", "--requirement"]);
    run(install.arg(root().join(REQUIREMENTS))).with_context(|| format!("pip install -r {REQUIREMENTS}"))?;
    std::fs::write(installed, wanted)?;
    Ok(python)
}
