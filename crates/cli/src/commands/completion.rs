//! `pi completion`. The script that it prints calls `pi` again, and [`crate::complete`] answers.

use crate::failure::{Failure, Result};

/// The environment variable that the shell script sets to request completions.
pub(crate) const VARIABLE: &str = "PI_COMPLETE";

pub(super) fn script(shell: clap_complete::Shell) -> Result<String> {
    let shells = clap_complete::env::Shells::builtins();
    let unknown = || Failure::usage(format!("completion is not supported for {shell}"));
    let shell = shells.completer(&shell.to_string()).ok_or_else(unknown)?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "pi", "pi", "pi", &mut script).map_err(Failure::Output)?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}
