//! What a process that handles secrets does to itself before anything else: no core dumps, no debugger of the same user,
//! files for its own user alone.
//!
//! Not done here: permissions of key files ([`crate::files`]), and what the service manager
//! does better (`deploy/`): another user, a read-only root, no new privileges.

use std::path::Path;

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit, umask};

/// A measure failed; the process must not go on without it.
#[derive(Debug, thiserror::Error)]
#[error("cannot {0}")]
pub struct Error(&'static str, #[source] Errno);

/// Turns core dumps off (they would hold payloads and keys), keeps other processes of the same user out of this one's
/// memory, and makes files of this process readable for its user alone.
///
/// Once per process, before threads are started and files made.
pub fn harden() -> Result<(), Error> {
    let failed = |measure| move |source| Error(measure, source);
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })
        .map_err(failed("turn core dumps off"))?;
    // A core dump through a pipe (systemd-coredump) passes over the limit above; this stops that one too.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(failed("make the process undumpable"))?;
    umask(Mode::RWXG | Mode::RWXO);
    Ok(())
}

/// Warns when the process runs as root outside a container: a flaw in it would then own the machine. Nothing here needs
/// root.
pub fn warn_of_root() {
    if rustix::process::geteuid().is_root()
        && !in_container(Path::new("/"), |name| std::env::var_os(name).is_some())
    {
        tracing::warn!("running as root, which nothing here needs: run it as a user of its own");
    }
}

/// Whether a file or directory belongs to the user that this process runs as. What another user writes there, its owner may not be
/// able to open.
pub fn owns(path: &Path) -> std::io::Result<bool> {
    use std::os::unix::fs::MetadataExt as _;
    Ok(std::fs::metadata(path)?.uid() == rustix::process::geteuid().as_raw())
}

/// Docker, Podman and Kubernetes leave these; systemd-nspawn and LXC set the variable.
fn in_container(root: &Path, has_variable: impl Fn(&str) -> bool) -> bool {
    [".dockerenv", "run/.containerenv"].iter().any(|file| root.join(file).exists())
        || ["container", "KUBERNETES_SERVICE_HOST"].iter().any(|name| has_variable(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_known_by_the_files_and_variables_its_runtime_leaves() {
        let root = tempfile::tempdir().unwrap();
        assert!(!in_container(root.path(), |_| false));
        assert!(in_container(root.path(), |name| name == "KUBERNETES_SERVICE_HOST"));
        std::fs::write(root.path().join(".dockerenv"), "").unwrap();
        assert!(in_container(root.path(), |_| false));
    }
}
