//! Lets all calls of `ssh` to a machine share one connection, with OpenSSH's `ControlMaster`.
//! `pi cluster deploy`, `restart` and `restore` call each machine many times, and a firewall may
//! limit new connections: `ufw limit ssh` refuses the sixth in 30 s.
//!
//! **Invariant:** a connection is shared only by calls of one user with one cluster file, and with
//! equal settings of `ssh`, as `ssh -G` prints them. The settings alone are not enough: staging and
//! production may both have a machine 10.0.0.1, behind a `ProxyCommand` with the same text.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use pi_cluster_file::Host;
use pi_runtime::files;
use pi_runtime::process::User;

use crate::cluster::program;

/// An unused connection ends after 10 s, so even consecutive commands open at most four in 30 s.
const PERSIST: &str = "ControlPersist=10";
/// Ends the connection to a machine that has died, on which every call would hang.
const KEEP_ALIVE: &str = "ServerAliveInterval=10";
/// A socket's path has at most 104 bytes, of which its temporary name takes 34.
const DIR_BYTES_MAX: usize = 64;
/// How long `ssh` may take to read its configuration, which can run commands.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(10);

/// A configuration that turns sharing on, unless the usual files turn it off. With only those
/// files, `ssh -G` prints the same for "off" and for "not set".
const SHARING_AS_DEFAULT: &str =
    "Include ~/.ssh/config /etc/ssh/ssh_config\nHost *\nControlMaster auto\nControlPath unused\n";

/// The options of each machine that this process has called.
static CHOSEN: Mutex<BTreeMap<Host, Vec<String>>> = Mutex::new(BTreeMap::new());

/// The values for `ssh -o`. Empty if the user's configuration decides about sharing.
pub(super) async fn options(host: &Host, cluster_file: &Path) -> Vec<String> {
    if let Some(options) = CHOSEN.lock().get(host) {
        return options.clone();
    }
    let options = choose(host, cluster_file).await.unwrap_or_default();
    CHOSEN.lock().insert(host.clone(), options.clone());
    options
}

/// Computes the result of `options`. `None` if there is no safe directory for the socket, or if the
/// user's configuration decides about sharing.
async fn choose(host: &Host, cluster_file: &Path) -> Option<Vec<String>> {
    let mut parents =
        std::env::var("XDG_RUNTIME_DIR").into_iter().chain(["/tmp", "/dev/shm"].map(str::to_owned));
    let config = parents.find_map(|parent| private_config(Path::new(&parent)))?;

    // Leave sharing to the user's configuration if it has its own socket, or turns sharing off.
    let own = settings(host, &[]).await;
    let with_default = settings(host, &["-F", config.to_str()?]).await;
    let has = |settings: &str, start: &str| settings.lines().any(|line| line.starts_with(start));
    // `ssh` uses the first value that it reads, so the user's files override our default. They turn
    // sharing off with `ControlMaster no`, or with `ControlPath none`, for which `ssh -G` prints no
    // path. A failed `ssh -G` prints nothing at all.
    let has_no_path = has(&with_default, "controlmaster ") && !has(&with_default, "controlpath ");
    let is_turned_off = has(&with_default, "controlmaster false") || has_no_path;
    if has(&own, "controlpath ") || is_turned_off {
        return None;
    }

    // Calls share a connection if they use the same socket, so its name enforces the invariant.
    let name = BuildHasherDefault::<DefaultHasher>::new().hash_one((
        cluster_identity(cluster_file),
        host.as_str(),
        &own,
    ));
    let socket = format!("ControlPath={}", config.with_file_name(format!("{name:016x}")).display());
    let mut options = vec!["ControlMaster=auto".to_owned(), socket, PERSIST.to_owned()];
    // 0 means that the user's configuration sets no keep-alive interval.
    options.extend(has(&own, "serveraliveinterval 0").then(|| KEEP_ALIVE.to_owned()));
    Some(options)
}

/// What identifies a cluster: its file and its directory, because two directories may link to one
/// file. A pipe has no canonical path. The process id then takes its place, as `Err`, so that no
/// other process shares these connections.
fn cluster_identity(cluster_file: &Path) -> [Result<PathBuf, u32>; 2] {
    [cluster_file, files::parent_dir(cluster_file)]
        .map(|path| path.canonicalize().map_err(|_| std::process::id()))
}

/// Writes [`SHARING_AS_DEFAULT`] into this user's directory for sockets below `parent`. `None` if
/// that directory is full, open to other users, or has a path that `ssh` would misread.
fn private_config(parent: &Path) -> Option<PathBuf> {
    let User(uid) = User::current();
    let dir = parent.join(format!("pi-ssh-{uid}"));
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
    dir.to_str().filter(|it| it.starts_with('/') && it.len() <= DIR_BYTES_MAX && it.bytes().all(is_plain))?;

    _ = DirBuilder::new().mode(0o700).create(&dir);
    fs::symlink_metadata(&dir).ok().filter(|it| it.is_dir() && it.uid() == uid && it.mode() & 0o077 == 0)?;

    let config = dir.join("config");
    files::replace(&config, SHARING_AS_DEFAULT.as_bytes(), &|_| Ok(())).ok()?;
    Some(config)
}

/// The settings with which `ssh` would run a command on `host`. It does not connect.
async fn settings(host: &Host, options: &[&str]) -> String {
    let mut ssh = program::command("ssh");
    ssh.arg("-G").args(options).args(["--", host.as_str(), "true"]);
    match tokio::time::timeout(CONFIG_TIMEOUT, program::output(&mut ssh, tokio::io::empty(), |_| {})).await {
        Ok(Ok(output)) => String::from_utf8_lossy_owned(output.stdout),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_paths_to_one_file_in_one_directory_are_one_site() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        for name in ["production", "staging"] {
            fs::create_dir(path(name)).unwrap();
        }
        for name in ["production/cluster.toml", "production/other.toml"] {
            fs::write(path(name), "").unwrap();
        }
        symlink(path("production"), path("link")).unwrap();
        symlink(path("production/cluster.toml"), path("staging/cluster.toml")).unwrap();

        for (name, is_same) in [
            ("link/cluster.toml", true),
            ("staging/../production/cluster.toml", true),
            ("production/other.toml", false),
            ("staging/cluster.toml", false),
        ] {
            assert_eq!(
                cluster_identity(&path(name)) == cluster_identity(&path("production/cluster.toml")),
                is_same,
                "{name}"
            );
        }
    }
}
