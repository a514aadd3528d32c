//! Reads a configuration or a credential file, and refuses one with secrets that other users can
//! access, because its keys may have leaked.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use pi_runtime::files;
use pi_types::terminal::{in_backticks, shell_word};
use zeroize::Zeroizing;

/// The limit of both kinds of file. It leaves space for a system's CA bundle, of about 220 kB.
pub(crate) const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Texts that show a secret key in an unparsable file: the field's name, and its value's prefix.
const SIGNS_OF_A_KEY: [&str; 2] = ["secret-key", "pisk_"];

/// A file whose mode has not been checked yet.
pub(crate) struct PrivateFile<'a> {
    path: &'a Path,
    /// Names the file in errors: `configuration`.
    what: &'static str,
    mode: u32,
    is_mounted_secret: bool,
    pub text: Zeroizing<String>,
    /// Whether it is a regular file of this process's user, or of root.
    pub is_own: bool,
}

impl<'a> PrivateFile<'a> {
    /// Reads the text, or returns `None` if the file does not exist.
    pub(crate) fn read(path: &'a Path, what: &'static str) -> Result<Option<Self>, String> {
        pi_runtime::misplaced::check_path(path).map_err(|why| why.to_string())?;

        let shown = path.display();
        let failed = |cause| format!("error reading {shown}: {}", plain(&cause));
        let file = match std::fs::File::open(path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(failed)?,
        };

        let metadata = file.metadata().map_err(failed)?;
        let is_mounted_secret = files::is_mounted_secret(&file);
        let bytes = files::read_bounded(file, FILE_BYTES_MAX).map_err(failed)?;

        let text = pi_types::text::read(&bytes).map_err(|why| format!("{shown}: {why}"))?;
        let mode = metadata.permissions().mode() & 0o777;
        Ok(Some(Self { path, what, mode, is_mounted_secret, text, is_own: files::is_own(&metadata) }))
    }

    /// Parses the text. An exposed secret key is reported before a mistake in the file.
    pub(crate) fn parse<T>(&self, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, String> {
        parse(&self.text).or_else(|reason| {
            if SIGNS_OF_A_KEY.iter().any(|sign| self.text.contains(sign)) {
                self.check_mode()?;
            }
            Err(format!("{}: {reason}", self.path.display()))
        })
    }

    /// Fails if other users can access the file.
    pub(crate) fn check_mode(&self) -> Result<(), String> {
        self.check_mode_because("contains keys", "Run")
    }

    /// Like [`Self::check_mode`], for a file whose login commands would run once it is private.
    pub(crate) fn check_mode_for_commands(&self) -> Result<(), String> {
        self.check_mode_because("names a login command", "If you trust every `exec` section in it, run")
    }

    fn check_mode_because(&self, reason: &str, advice: &str) -> Result<(), String> {
        let Self { what, mode, .. } = self;
        if mode & 0o077 == 0 || self.is_mounted_secret {
            return Ok(());
        }

        let path = self.path.display().to_string();
        let command = in_backticks(&format!("chmod 600 {}", shell_word(&path)));
        Err(format!(
            "the {what} {path} {reason}, but other users can read or change it (mode {mode:04o}, expected \
             0600). {advice} {command}"
        ))
    }
}

/// The operating system's text for an error, in kubectl's form: lower case, no `(os error 2)`.
pub fn plain(cause: &io::Error) -> String {
    let text = pi_runtime::causes::without_os_code(cause);
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => first.to_lowercase().chain(chars).collect(),
        None => String::new(),
    }
}
