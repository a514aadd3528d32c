//! Protects the files that `pi` writes a secret key to: from Git, and from other users if the shell
//! has created the file for a redirection.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use pi_runtime::git;
use pi_types::terminal::shell_path;

use crate::context::Context;
use crate::failure::{Failure, Result};

/// Refuses a file that Git tracks, because the next `git commit -a` would take the key.
pub(crate) fn check_untracked(path: &Path) -> Result {
    if !git::tracks(path) {
        return Ok(());
    }
    Err(Failure::local(format!(
        "Git tracks {path}, so no secret key was written to it",
        path = shell_path(path)
    ))
    .advise(format!(
        "Choose another file, or run `git rm --cached {path}` and repeat the command",
        path = shell_path(path)
    )))
}

/// Like [`check_untracked`], for the file that standard output is redirected to.
pub(crate) fn check_output_untracked(cx: &Context) -> Result {
    output_path(cx).map_or(Ok(()), |path| check_untracked(&path))
}

/// Prints a text with a secret key. If it goes to a file, this first makes that file private.
pub(crate) fn print(text: &str, cx: &Context) {
    if cx.prints_to_file() {
        let path = output_path(cx).inspect(|path| git::keep_out(path));
        if let Err(cause) = make_output_private() {
            cx.warn(&format!(
                "the output file has a secret key, but other users can read or change it, and its mode cannot be \
                 set ({}). Run `chmod 600 {}`",
                pi_client::plain(&cause),
                shell_path(path.as_deref().unwrap_or(Path::new("FILE")))
            ));
        }
    }
    cx.print(text);
}

/// The regular file that standard output is redirected to, if the system shows its name.
fn output_path(cx: &Context) -> Option<PathBuf> {
    std::fs::read_link("/proc/self/fd/1").ok().filter(|path| cx.prints_to_file() && path.exists())
}

fn make_output_private() -> io::Result<()> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if file.metadata()?.permissions().mode() & 0o077 == 0 {
        return Ok(());
    }
    file.set_permissions(Permissions::from_mode(0o600))
}
