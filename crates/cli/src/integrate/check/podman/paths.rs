//! Where Podman searches for its files. Podman 6 has changed that, so `registries.conf` has one
//! function for each generation. The parent module reads the files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use pi_runtime::platform::podman_login_file;
use pi_runtime::process::User;

use super::super::files_in;
use crate::context::Context;

const MAIN_FILE: &str = "registries.conf";
/// The directories of Podman 6 for all users, by rising priority.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/share/containers", "/etc/containers"];

/// The auth files of every version, in the order in which Podman reads them. They may not exist.
pub(super) fn auth_files(cx: &Context) -> Vec<PathBuf> {
    // Newer versions read only this file if the variable is set, so no other file counts then.
    if let Some(only) = cx.var("REGISTRY_AUTH_FILE") {
        return vec![PathBuf::from(only)];
    }

    let mut files = Vec::new();
    files.extend(podman_login_file(|name| cx.var(name).map(PathBuf::from)));
    if let Some(own) = own_directory(cx) {
        files.push(own.join("auth.json"));
    }
    if let Some(docker) = variable_or_in_home("DOCKER_CONFIG", ".docker", cx) {
        files.push(docker.join("config.json"));
    }
    // On macOS, the first two are usually one file.
    files.dedup();
    files
}

/// The `registries.conf` files before Podman 6, in the order in which they apply: one main file,
/// then the drop-ins of each directory.
pub(super) fn conf_files_before_6(cx: &Context) -> Vec<PathBuf> {
    let named = cx.var("CONTAINERS_REGISTRIES_CONF").map(PathBuf::from);

    let mut directories = vec![PathBuf::from("/etc/containers")];
    if let Some(home) = cx.home() {
        let own = home.join(".config/containers");
        // A user's own main file hides all of `/etc`.
        if named.is_none() && own.join(MAIN_FILE).exists() {
            directories.clear();
        }
        directories.push(own);
    }

    let mut files = vec![named.unwrap_or_else(|| directories[0].join(MAIN_FILE))];
    for directory in directories {
        files.extend(files_in(&directory.join("registries.conf.d"), &["conf"]));
    }
    files
}

/// The `registries.conf` files of Podman 6, in the order in which they apply.
pub(super) fn conf_files_since_6(cx: &Context) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    match file_named_by("CONTAINERS_REGISTRIES_CONF", cx)? {
        Some(only) => files.push(only),
        None => {
            files.extend(main_file_since_6(cx));
            files.extend(drop_ins_since_6(cx));
        }
    }
    files.extend(file_named_by("CONTAINERS_REGISTRIES_CONF_OVERRIDE", cx)?);
    Ok(files)
}

/// The one directory from which Podman 6 takes the CAs of the registry `host`.
pub(super) fn certs_directory_since_6(host: &str, cx: &Context) -> PathBuf {
    for directory in directories_since_6("certs", "d", cx).iter().rev() {
        let of_host = directory.join(host);
        if of_host.exists() {
            return of_host;
        }
    }
    Path::new("/etc/docker/certs.d").join(host)
}

/// Of the main files that exist, the one with the highest priority.
fn main_file_since_6(cx: &Context) -> Option<PathBuf> {
    let mut directories = Vec::from(SYSTEM_DIRECTORIES.map(PathBuf::from));
    directories.extend(own_directory(cx));
    directories.iter().map(|directory| directory.join(MAIN_FILE)).rfind(|file| file.exists())
}

/// The drop-ins of all directories, sorted by name. For example, a user's `10-a.conf` applies
/// before `20-b.conf` in `/etc`, and hides a `10-a.conf` there.
fn drop_ins_since_6(cx: &Context) -> Vec<PathBuf> {
    let mut by_name = BTreeMap::new();
    for directory in directories_since_6("registries", "conf.d", cx) {
        for file in files_in(&directory, &["conf"]) {
            by_name.insert(file.file_name().map(ToOwned::to_owned), file);
        }
    }
    by_name.into_values().collect()
}

/// The directories `NAME.SUFFIX` and their variants for this user, by rising priority. For `certs`,
/// `d` and the user 1000, each system directory has `certs.d`, `certs.rootless.d` and
/// `certs.rootless.d/1000`. The user's own `certs.d` comes last.
fn directories_since_6(name: &str, suffix: &str, cx: &Context) -> Vec<PathBuf> {
    let common = format!("{name}.{suffix}");
    let variants = match User::current() {
        User(0) => vec![format!("{name}.rootful.{suffix}")],
        User(uid) => vec![format!("{name}.rootless.{suffix}"), format!("{name}.rootless.{suffix}/{uid}")],
    };

    let mut directories = Vec::new();
    for system in SYSTEM_DIRECTORIES.map(Path::new) {
        directories.push(system.join(&common));
        for variant in &variants {
            directories.push(system.join(variant));
        }
    }
    if let Some(own) = own_directory(cx) {
        directories.push(own.join(common));
    }
    directories
}

/// The file that `variable` names, if it is set. Fails if that file does not exist.
fn file_named_by(variable: &str, cx: &Context) -> Result<Option<PathBuf>, String> {
    let Some(file) = cx.var(variable) else { return Ok(None) };
    if !Path::new(file).exists() {
        return Err(format!(
            "{variable} names {file}, which does not exist. Unset the variable, or create the file"
        ));
    }
    Ok(Some(PathBuf::from(file)))
}

/// The user's own directory, usually `~/.config/containers`.
fn own_directory(cx: &Context) -> Option<PathBuf> {
    Some(variable_or_in_home("XDG_CONFIG_HOME", ".config", cx)?.join("containers"))
}

/// The directory that `variable` names, or else `in_home` in the user's home directory.
fn variable_or_in_home(variable: &str, in_home: &str, cx: &Context) -> Option<PathBuf> {
    match cx.var(variable) {
        Some(directory) => Some(PathBuf::from(directory)),
        None => Some(cx.home()?.join(in_home)),
    }
}
