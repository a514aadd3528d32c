//! `pi completion`. The script that it prints calls `pi` again, and [`crate::complete`] answers.

use clap_complete::Shell;

use crate::failure::{Cause, Failure, Result};

/// The environment variable that the shell script sets to request completions.
pub(crate) const VARIABLE: &str = "PI_COMPLETE";

pub(super) fn script(shell: Shell) -> Result<String> {
    let shells = clap_complete::env::Shells::builtins();
    let unknown = || Failure::usage(format!("completion is not supported for {shell}"));
    let completer = shells.completer(&shell.to_string()).ok_or_else(unknown)?;
    let mut script = Vec::new();
    completer.write_registration(VARIABLE, "pi", "pi", "pi", &mut script).map_err(Cause::Output)?;

    // These wrap the function that clap's script defines.
    let wrapper = match shell {
        Shell::Bash => include_str!("completion/words.bash"),
        Shell::Zsh => include_str!("completion/home.zsh"),
        _ => "",
    };
    Ok(String::from_utf8_lossy_owned(script) + wrapper)
}
