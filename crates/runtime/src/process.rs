//! Hardens a process that handles secrets: no core dumps, no debuggers, and a private umask.
//!
//! [`crate::files`] checks the permissions of key files. The service manager (`deploy/`) provides a
//! dedicated user, a read-only root file system and `NoNewPrivileges`.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};

/// A hardening step failed. The process must exit.
#[derive(Debug, thiserror::Error)]
#[error("cannot {0}")]
pub struct Error(&'static str, #[source] Errno);

/// Disables core dumps, which would contain payloads and keys. Sets the umask to 077. On Linux,
/// prevents other processes of the same user from reading this one's memory.
///
/// Call it once, before starting threads or creating files.
pub fn harden() -> Result<(), Error> {
    let failed = |measure| move |source| Error(measure, source);
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })
        .map_err(failed("disable core dumps"))?;
    crate::platform::protect_memory()
        .map_err(failed("protect process memory from core dumps and debuggers"))?;
    umask(Mode::RWXG | Mode::RWXO);
    Ok(())
}

/// Raises the limit on open files to the hard limit. Each connection needs one, and the usual soft
/// limit is 1,024.
pub(crate) fn raise_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
}

/// Warns when running as root outside a container. No program needs root, and a vulnerability would
/// then compromise the whole machine.
pub(crate) fn warn_if_root() {
    if rustix::process::geteuid().is_root()
        && !in_container(Path::new("/"), |name| std::env::var_os(name).is_some())
    {
        tracing::warn!("running as root is not necessary: use a dedicated user");
    }
}

/// A user of the operating system, by uid. Displays its name, or the uid if `/etc/passwd` has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User(pub u32);

impl User {
    /// The effective user of this process.
    pub fn current() -> Self {
        Self(rustix::process::geteuid().as_raw())
    }

    /// The owner of `path`, if it exists and belongs to another user than this process's. That user
    /// may be unable to open files that this process creates there.
    pub fn other_owner(path: &Path) -> Option<Self> {
        let owner = Self(std::fs::metadata(path).ok()?.uid());
        (owner != Self::current()).then_some(owner)
    }

    /// The command line with which `caller` runs a command as this user.
    pub fn run_as(self, caller: Self) -> String {
        match (self.name(), caller) {
            (Some(name), Self(0)) => format!("runuser -u {name} -- COMMAND"),
            (Some(name), _) => format!("sudo -u {name} COMMAND"),
            (None, _) => format!("sudo -u '#{}' COMMAND", self.0),
        }
    }

    fn name(self) -> Option<String> {
        let passwd = std::fs::read_to_string("/etc/passwd").ok()?;
        passwd.lines().find_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            (fields.nth(1)?.parse() == Ok(self.0)).then(|| name.to_owned())
        })
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name().unwrap_or_else(|| self.0.to_string()))
    }
}

/// Docker and Podman create marker files. systemd-nspawn, LXC and Kubernetes set variables.
fn in_container(root: &Path, has_variable: impl Fn(&str) -> bool) -> bool {
    [".dockerenv", "run/.containerenv"].iter().any(|file| root.join(file).exists())
        || ["container", "KUBERNETES_SERVICE_HOST"].iter().any(|name| has_variable(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_are_detected_by_marker_files_and_variables() {
        let root = tempfile::tempdir().unwrap();
        assert!(!in_container(root.path(), |_| false));
        assert!(in_container(root.path(), |name| name == "KUBERNETES_SERVICE_HOST"));
        std::fs::write(root.path().join(".dockerenv"), "").unwrap();
        assert!(in_container(root.path(), |_| false));
    }

    #[test]
    fn a_user_is_shown_by_name_if_it_has_one() {
        let [root, nameless] = [User(0), User(1_234_567)];
        assert_eq!([root.to_string(), nameless.to_string()], ["root", "1234567"]);
        assert_eq!(root.run_as(root), "runuser -u root -- COMMAND");
        assert_eq!(root.run_as(nameless), "sudo -u root COMMAND");
        assert_eq!(nameless.run_as(root), "sudo -u '#1234567' COMMAND");
    }
}
