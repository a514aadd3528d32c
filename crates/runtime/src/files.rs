//! Reads files within a size limit, and writes keys. A key is read only if other users cannot read
//! it, or if it is [a mounted Secret](is_mounted_secret).
//!
//! Every check of a key looks at the open file, so it cannot be swapped between check and use.
//! Certificates and keys are text, and may have any encoding of [`pi_types::text`].

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use pi_types::terminal::shell_path;
pub use pi_types::text::paste_hint;
use pi_types::text::{self, NotText};
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};
use rustix::io::Errno;
use zeroize::Zeroizing;

pub use crate::bounded::{WHOLE_BYTES_MAX, check_size, read, read_at_most, read_bounded};
pub use crate::directory::{parent_dir, sync_dir, sync_parent};
use crate::git;
use crate::partial::Partial;
use crate::process::User;

/// Larger than any chain, bundle or key. Keeps a wrong path from exhausting memory.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Why the file at a path cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system refused this action.
    #[error("{0}: cannot {1}")]
    Io(PathBuf, &'static str, #[source] io::Error),
    /// The file's mode gives other users access.
    #[error("{0}: this key file is accessible to other users (mode {1:04o}). Run `chmod 0600 {path}`", path = shell_path(.0))]
    Mode(PathBuf, u32),
    /// Another user owns the file, so it is unreadable or that user could expose it.
    #[error(transparent)]
    Owner(#[from] WrongOwner),
    /// The path is a directory, pipe or device, or the file is too large.
    #[error("{0}: must be a regular file of at most {FILE_BYTES_MAX} bytes")]
    NotRegular(PathBuf),
    /// The file's encoding is not supported.
    #[error("{0}: {1}")]
    Encoding(PathBuf, NotText),
    /// The file already exists, and may hold the only copy of a key.
    #[error("{0}: already exists and will not be overwritten. Move or delete it first")]
    Exists(PathBuf),
}

/// A file belongs to another user.
#[derive(Debug, thiserror::Error)]
#[error(
    "{path} is owned by user {}, but this process runs as user {}. {}",
    User(self.owner), User(self.user), self.advice()
)]
pub struct WrongOwner {
    /// The file.
    pub path: PathBuf,
    /// The uid of the file's owner.
    pub owner: u32,
    /// This process's effective uid.
    pub user: u32,
}

impl WrongOwner {
    /// The remedy. Never advises root to `chown` the file, because a service may need to own it.
    pub fn advice(&self) -> String {
        let path = shell_path(&self.path);
        let user = User(self.user);
        let as_owner = format!("run the command as the file's owner: `{}`", User(self.owner).run_as(user));
        match user {
            User(0) => {
                format!("If a service uses the file, {as_owner}. Otherwise use a root-owned copy of the file")
            }
            _ => {
                format!("If user {user} should own the file, run `chown {user} {path}`. Otherwise {as_owner}")
            }
        }
    }
}

impl Error {
    /// For `map_err`: adds the path and the action to an error of the operating system.
    pub fn io(path: &Path, action: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io(path.to_owned(), action, source)
    }

    /// For `map_err`: the error of creating a new file.
    pub fn creating(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::AlreadyExists => Self::Exists(path.to_owned()),
            _ => Self::Io(path.to_owned(), "create", source),
        }
    }
}

/// Reads a file that every user may read, such as a certificate, and converts it to UTF-8.
pub fn read_public(path: &Path) -> Result<Vec<u8>, Error> {
    let (file, _) = open(path, FILE_BYTES_MAX)?;
    let bytes = read_bounded(file, FILE_BYTES_MAX).map_err(Error::io(path, "read"))?;
    Ok(decode(path, &bytes)?.to_vec())
}

/// Reads a file that only its owner can access, and converts it to UTF-8. The owner must be this
/// process's user, or root.
pub fn read_private(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    let (file, metadata) = open(path, FILE_BYTES_MAX)?;
    if !is_mounted_secret(&file) {
        check_mode(path, &metadata)?;
    }
    if metadata.uid() != 0 {
        check_owner(path, &metadata)?;
    }
    decode(path, &read_bounded(file, FILE_BYTES_MAX).map_err(Error::io(path, "read"))?)
}

/// Converts the content of a file with certificates or keys to UTF-8.
pub fn decode(path: &Path, bytes: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
    text::ascii_format(bytes).map_err(|why| Error::Encoding(path.to_owned(), why))
}

/// Like [`read`], for a text file without secrets, in any encoding of [`pi_types::text`].
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = text::read(&read(path)?).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    Ok(text.to_string())
}

/// Whether this is a regular file of this process's user, or of root.
pub fn is_own(metadata: &Metadata) -> bool {
    metadata.is_file() && [0, rustix::process::geteuid().as_raw()].contains(&metadata.uid())
}

/// Whether the file belongs to root, has mode 0440 and is on a read-only mount. Kubernetes mounts a
/// Secret like this for a pod that does not run as root, and the pod cannot change that.
pub fn is_mounted_secret(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.uid() == 0 && metadata.mode() & 0o7777 == 0o440)
        && rustix::fs::fstatvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Reads the first `bytes_max` bytes of a file that this process's user owns and alone can access.
pub fn read_owned(path: &Path, bytes_max: u64) -> Result<Zeroizing<Vec<u8>>, Error> {
    let (file, metadata) = open(path, u64::MAX)?;
    if !is_mounted_secret(&file) {
        check_owner(path, &metadata)?;
        check_mode(path, &metadata)?;
    }
    read_bounded(file.take(bytes_max), bytes_max).map_err(Error::io(path, "read"))
}

/// Writes a new file that only its owner can ever read, and makes its content and name durable.
/// Never replaces a file. For a key, use [`write_key`].
pub fn create_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    // An unusual umask also removes the owner's permissions.
    file.set_permissions(Permissions::from_mode(0o600))
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        .and_then(|()| sync_parent(path))
        // A partial file would make the next attempt fail.
        .inspect_err(|_| _ = fs::remove_file(path))
}

/// What [`write_key`] does if the file exists.
#[derive(Clone, Copy)]
pub enum Existing<'a> {
    /// It fails, because the file may hold the only copy of another key.
    Refuse,
    /// It replaces the file atomically.
    Replace,
    /// It replaces the file atomically, after passing the new one to this function.
    ReplaceAfter(&'a dyn Fn(&Path) -> io::Result<()>),
}

/// Writes a file that holds a key: durably, with mode 0600, and [out of Git](git::keep_out).
///
/// **Invariant:** all of Pi's programs write keys with this function. Only `pi config`, which keeps
/// a file's owner, takes the same steps itself.
pub fn write_key(path: &Path, bytes: &[u8], existing: Existing<'_>) -> io::Result<()> {
    let prepare: &dyn Fn(&Path) -> io::Result<()> = match existing {
        Existing::Refuse if path.symlink_metadata().is_ok() => return Err(Errno::EXIST.into()),
        Existing::Refuse => {
            git::keep_out(path);
            return create_private(path, bytes);
        }
        Existing::Replace => &|_| Ok(()),
        Existing::ReplaceAfter(prepare) => prepare,
    };
    git::keep_out(path);
    replace(path, bytes, prepare)
}

/// Replaces a file atomically, with mode 0600. Keys need [`write_key`]. `prepare` gets the new file
/// before it replaces the old one.
pub fn replace(path: &Path, bytes: &[u8], prepare: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    // A crash leaves this file behind. It is hidden, so that a loop over `ls` skips it.
    let name = path.file_name().unwrap_or_default().display();
    let temporary = path.with_file_name(format!(".{name}.partial-{}", std::process::id()));

    let mut partial = Partial::create_at(temporary.clone(), path)?;
    partial.file.write_all(bytes)?;
    prepare(&temporary)?;
    partial.persist()
}

/// [`write_key`] for a new file, with an error that names it.
pub fn create_key(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    write_key(path, bytes, Existing::Refuse).map_err(Error::creating(path))
}

fn open(path: &Path, bytes_max: u64) -> Result<(File, Metadata), Error> {
    // Without NONBLOCK, opening a pipe would hang.
    let opened = rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
    // A wrong owner is the usual cause of "permission denied", and its error has the remedy.
    if let (Err(Errno::ACCESS | Errno::PERM), Ok(metadata)) = (&opened, path.metadata()) {
        check_owner(path, &metadata)?;
    }
    let file = File::from(opened.map_err(io::Error::from).map_err(Error::io(path, "read"))?);
    let metadata = file.metadata().map_err(Error::io(path, "read"))?;
    if !metadata.is_file() || metadata.len() > bytes_max {
        return Err(Error::NotRegular(path.to_owned()));
    }
    Ok((file, metadata))
}

/// The owner's own bits do not matter: 0400 and 0700 are accepted.
fn check_mode(path: &Path, metadata: &Metadata) -> Result<(), Error> {
    let mode = metadata.mode() & 0o7777;
    if mode & 0o077 == 0 { Ok(()) } else { Err(Error::Mode(path.to_owned(), mode)) }
}

fn check_owner(path: &Path, metadata: &Metadata) -> Result<(), WrongOwner> {
    let owner = metadata.uid();
    let user = rustix::process::geteuid().as_raw();
    if owner == user { Ok(()) } else { Err(WrongOwner { path: path.to_owned(), owner, user }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_has_mode_0600_and_is_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        create_private(&path, b"one").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o600);
        assert!(matches!(create_key(&path, b"two"), Err(Error::Exists { .. })));
        assert_eq!(read_private(&path).unwrap().as_slice(), b"one");
    }

    #[test]
    fn a_key_that_others_can_access_is_refused_with_a_chmod_hint() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        create_private(&path, b"one").unwrap();
        for mode in [0o440, 0o640, 0o604, 0o660, 0o610, 0o644, 0o666] {
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let Err(error) = read_private(&path) else { panic!("mode {mode:o} was accepted") };
            let error = error.to_string();
            assert!(error.contains(&format!("{mode:04o}")) && error.contains("chmod 0600"), "{error}");
            assert!(read_public(&path).is_ok());
        }
        std::fs::set_permissions(&path, Permissions::from_mode(0o400)).unwrap();
        assert!(read_private(&path).is_ok());
    }

    #[test]
    fn root_is_advised_to_run_as_the_owner_and_a_service_to_own_its_file() {
        let text = |owner, user| WrongOwner { path: "/key".into(), owner, user }.to_string();
        let root = text(12_345, 0);
        assert!(root.contains("sudo -u '#12345'") && !root.contains("chown"), "{root}");
        let service = text(0, 12_345);
        assert!(service.contains("owned by user root") && service.contains("chown 12345 /key"), "{service}");
    }

    #[test]
    fn a_file_of_another_user_is_refused_by_both_readers() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        create_private(&path, b"one").unwrap();
        assert_eq!(read_owned(&path, 2).unwrap().as_slice(), b"on");
        if std::os::unix::fs::chown(&path, Some(12_345), None).is_err() {
            return pi_test_report::skip("only root can give a file to another user");
        }
        assert!(matches!(read_private(&path), Err(Error::Owner(_))));
        assert!(matches!(read_owned(&path, 2), Err(Error::Owner(_))));
    }

    #[test]
    fn files_from_windows_are_converted_to_utf8() {
        let directory = tempfile::tempdir().unwrap();
        let saved = |name: &str, bytes: &[u8]| {
            let path = directory.path().join(name);
            create_private(&path, bytes).unwrap();
            path
        };

        for (name, bytes) in
            [("mark", &b"\xef\xbb\xbfab"[..]), ("little", b"\xff\xfea\0b\0"), ("big", b"\xfe\xff\0a\0b")]
        {
            let path = saved(name, bytes);
            assert_eq!(read_public(&path).unwrap(), b"ab", "{name}");
            assert_eq!(*read_private(&path).unwrap(), b"ab", "{name}");
            assert_eq!(read_text(&path).unwrap(), "ab", "{name}");
        }

        let joined = saved("joined", b"\xef\xbb\xbf# Z\xfcrich\n\xef\xbb\xbfab");
        assert_eq!(read_public(&joined).unwrap(), b"# Z\xfcrich\nab");
        let error = read_public(&saved("wide", b"\xff\xfe\0\0a\0\0\0")).unwrap_err().to_string();
        assert!(error.ends_with("UTF-32, save it as UTF-8"), "{error}");
    }

    #[test]
    fn only_regular_files_are_read() {
        let directory = tempfile::tempdir().unwrap();
        assert!(matches!(read_public(directory.path()), Err(Error::NotRegular { .. })));
        assert!(matches!(read_private(Path::new("/dev/null")), Err(Error::NotRegular { .. })));
        assert!(matches!(read_private(&directory.path().join("absent")), Err(Error::Io { .. })));
    }

    #[test]
    fn all_readers_accept_a_read_only_file_behind_symlinks() {
        // The layout of a Kubernetes secret volume.
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::create_dir(path("..1")).unwrap();
        create_private(&path("..1/key"), b"one").unwrap();
        fs::set_permissions(path("..1/key"), Permissions::from_mode(0o400)).unwrap();
        std::os::unix::fs::symlink("..1", path("..data")).unwrap();
        std::os::unix::fs::symlink("..data/key", path("key")).unwrap();
        assert_eq!(read_public(&path("key")).unwrap(), b"one");
        assert_eq!(*read_private(&path("key")).unwrap(), b"one");
        assert_eq!(*read_owned(&path("key"), 9).unwrap(), b"one");
    }
}
