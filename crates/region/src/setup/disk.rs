//! Reads and writes the small, private text files of `generate` and `install`.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use pi_runtime::files::{self, Existing};
use pi_runtime::git;
use pi_seal::kms::key_file::{self, Key};

/// Reads a text file, whatever its owner and mode. `None` if it does not exist.
pub(super) fn read_if_exists(path: &Path) -> Result<Option<String>> {
    match files::read_text(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Reads a text file, whatever its owner and mode.
pub(super) fn read(path: &Path) -> Result<String> {
    files::read_text(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads a key, and refuses one that other users can access.
pub(super) fn read_key(path: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&files::read_private(path)?).into_owned())
}

/// Reads a file of seal keys, such as `seal.keys`.
pub(super) fn read_seal_keys(path: &Path) -> Result<Vec<Arc<Key>>> {
    Ok(key_file::parse(path, read_key(path)?.as_bytes())?)
}

/// Creates a directory with mode 0700, if it is missing. Missing parents get 0755, so that another
/// owner can reach it.
pub(super) fn create_dir(dir: &Path) -> Result<()> {
    let missing: Vec<_> = dir.ancestors().take_while(|it| !it.is_empty() && !it.exists()).collect();
    for path in missing.into_iter().rev() {
        let mode = if path == dir { 0o700 } else { 0o755 };
        fs::create_dir(path)
            .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
            .and_then(|()| files::sync_parent(path))
            .with_context(|| format!("cannot create {}", path.display()))?;
    }
    Ok(())
}

/// Gives a directory with mode 0700 a symbolic link to each file below `from`. [`write()`] replaces
/// a link, and leaves its target unchanged.
pub(super) fn link_files(from: &Path, to: &Path) -> Result<()> {
    create_dir(to)?;
    // Git follows no link to a file of rules.
    for path in entries(from).into_iter().filter(|path| !path.ends_with(git::RULES_FILE)) {
        let link = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            link_files(&path, &link)?;
        } else {
            let linked = std::path::absolute(&path).and_then(|target| symlink(target, &link));
            linked.with_context(|| format!("cannot create {}", link.display()))?;
        }
    }
    Ok(())
}

/// A callback that makes the server's user the owner of a new file.
pub(super) type HandOver<'a> = dyn Fn(&Path) -> io::Result<()> + 'a;

/// Whether a file holds a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Key,
    Public,
}

/// Gives a file this content, atomically and with mode 0600. Returns whether that changed it.
pub(super) fn write(path: &Path, text: &str) -> Result<bool> {
    write_with(path, text, Content::Public, &|_| Ok(()))
}

/// Like [`write()`], for a file that holds a key.
pub(super) fn write_key(path: &Path, text: &str) -> Result<bool> {
    write_with(path, text, Content::Key, &|_| Ok(()))
}

/// Like [`write()`]. `hand_over` gets the new file before it replaces the old one.
pub(super) fn write_with(
    path: &Path,
    text: &str,
    content: Content,
    hand_over: &HandOver<'_>,
) -> Result<bool> {
    if files::read(path).is_ok_and(|old| *old == text.as_bytes()) {
        // Even for an unchanged key, check that Git still ignores it: the rules may have changed.
        if content == Content::Key {
            git::keep_out(path);
        }
        return Ok(false);
    }

    let written = match content {
        Content::Key => files::write_key(path, text.as_bytes(), Existing::ReplaceAfter(hand_over)),
        Content::Public => files::replace(path, text.as_bytes(), hand_over),
    };
    written.with_context(|| format!("cannot write {}", path.display()))?;
    Ok(true)
}

/// Deletes a file, if it exists.
pub(super) fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path).and_then(|()| files::sync_parent(path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot delete {}", path.display())),
    }
}

/// The sorted entries of a directory, or nothing if it cannot be listed.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// A first line that marks a file as written by one of our commands, with a checksum of the rest.
#[derive(Clone, Copy)]
pub(crate) struct Stamp(pub &'static str);

impl Stamp {
    /// Puts the line before `body`.
    pub(crate) fn on(self, body: &str) -> String {
        format!("# {} Checksum: {:016x}\n{body}", self.0, xxhash_rust::xxh3::xxh3_64(body.as_bytes()))
    }

    /// Whether `text` has the line, and is complete and unchanged.
    pub(crate) fn is_intact(self, text: &str) -> bool {
        text.split_once('\n').is_some_and(|(_, body)| self.on(body) == text)
    }

    /// Whether the line ends with CRLF, as after a transfer in text mode.
    pub(crate) fn has_windows_line_ends(self, text: &str) -> bool {
        text.split_once('\n').is_some_and(|(line, _)| line.contains(self.0) && line.ends_with('\r'))
    }
}
