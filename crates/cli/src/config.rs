//! Finds, reads and writes the configuration file, and merges it with options and environment.
//! Its format and the rules for merging are in `pi_client`, because the plugins share them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use pi_auth::AccessKeyId;
use pi_client::config::is_key_file;
use pi_client::settings::{Options, Settings, Side};
use pi_client::{Hidden, KeyFile};
use pi_runtime::{files, git};
use pi_types::terminal::shell_word;

use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::hint::Audience;
use crate::key_output;
use crate::user_file::UserFile;

pub use pi_client::ConfigFile;
pub use pi_client::config::Config;

/// Merges the settings of a run. Options override the environment, which overrides the file.
pub(crate) fn settings(side: Side, cx: &Context) -> Result<Settings> {
    // Options and variables can replace the file, so they need no HOME.
    let has_server = cx.global.server.is_some() || cx.var("PI_SERVER").is_some();
    let file = if has_server && cx.global.config.is_none() && path(cx).is_err() {
        ConfigFile::default()
    } else {
        let (file, path) = load_current(cx)?;
        file.resolved(&path)
    };

    let global = cx.global.clone();
    let options = Options {
        access_key: global.access_key,
        secret_key: global.secret_key,
        region: global.region,
        all_regions: global.all_regions,
        server: global.server,
        cluster_name: global.cluster_name,
        certificate_authority: global.certificate_authority,
        insecure_plaintext: global.insecure_plaintext,
        user: global.user,
        namespace: global.namespace,
        context: global.context,
        pull_secrets: None,
        request_timeout: global.request_timeout,
        request_id: global.request_id,
    };

    let settings = file.settings(&options, &|name| cx.var(name).map(str::to_owned), side)?;
    if !settings.is_editable() && settings.has_login_command() {
        // The error will advise importing this credential file, so omit `--config` from it.
        cx.typed.forget_config();
    }
    if let Ok(servers) = settings.endpoints() {
        cx.typed.set_servers(servers);
    }
    Ok(settings)
}

/// Merges the settings, and checks that they have a server, a credential and a region.
pub(crate) fn complete_settings(side: Side, cx: &Context) -> Result<Settings> {
    let settings = settings(side, cx)?;
    let Err(failure) = settings.check().map_err(Failure::from) else { return Ok(settings) };
    let Ok(path) = path(cx) else { return Err(failure) };
    let missing = if path.exists() {
        ""
    } else if path.to_string_lossy().contains(':') {
        ", which does not exist. Unlike KUBECONFIG, PI_CONFIG takes one file, not a list"
    } else {
        ", which does not exist"
    };
    let file = format!("{}{missing}", path.display());
    Err(failure
        .advise(format!("\nThe configuration file is {file}. To use another, set --config or PI_CONFIG")))
}

/// The path of the configuration: `--config`, else `PI_CONFIG`, else `~/.pi/config`.
pub(crate) fn path(cx: &Context) -> Result<PathBuf> {
    match &cx.global.config {
        Some(path) if path.exists() => Ok(path.clone()),
        Some(path) => Err(Failure::local(format!("--config {}: no such file", path.display()))),
        None => Ok(pi_client::config::path(&|name| cx.var(name).map(str::to_owned))?),
    }
}

/// Refuses the text of a file in `PI_CONFIG`, before any message can show it.
pub(crate) fn check_path(cx: &Context) -> Result {
    if cx.global.config.is_some() { Ok(()) } else { cx.path_var("PI_CONFIG").map(drop) }
}

/// Reads the configuration that this run uses, and returns it with its path.
pub(crate) fn load_current(cx: &Context) -> Result<(ConfigFile, PathBuf)> {
    let path = path(cx)?;
    match load(&path, cx) {
        Err(_) if path.is_file() && KeyFile::read(&path).is_ok_and(|file| file.connection.is_none()) => {
            cx.typed.forget_config();
            let shown = path.display().to_string();
            let (source, unset) = if cx.global.config.is_some() {
                ("--config", "")
            } else {
                ("PI_CONFIG", "unset PI_CONFIG; ")
            };
            Err(Failure::local(format!(
                "{shown}: this credential file does not contain the cluster's address, so it does not work \
                 with {source}"
            ))
            .advise(format!(
                "To add the credential to your configuration: `{unset}pi config set-credentials NAME \
                 --from-file {}`. Then use --user NAME instead of {source}",
                shell_word(&shown)
            )))
        }
        loaded => Ok((loaded?, path)),
    }
}

/// Reads the configuration at `path`, and warns of ignored fields. A missing file counts as empty.
pub(crate) fn load(path: &Path, cx: &Context) -> Result<ConfigFile> {
    let file = ConfigFile::load(path, crate::manifest::yaml::syntax_error)?;
    if let Some(warning) = file.warning(path) {
        cx.warn_once(&warning);
    }
    Ok(file)
}

/// Reads a credential file, and warns of ignored fields.
pub(crate) fn load_key_file(path: &Path, cx: &Context) -> Result<KeyFile> {
    let file = KeyFile::read(path)?;
    if let Some(warning) = file.warning(path) {
        cx.warn_once(&warning);
    }
    Ok(file)
}

/// Reads, changes and replaces the configuration of this run. `change` gets its content and path.
/// Other edits wait meanwhile, so `change` must not wait for input.
///
/// A secret key that the change removes may be the only copy, so it is saved in a file of its own.
pub(crate) fn edit<T>(cx: &Context, change: impl FnOnce(&mut ConfigFile, &Path) -> Result<T>) -> Result<T> {
    let path = path(cx)?;
    let failed = |cause: std::io::Error| {
        Failure::local(format!("error writing {}: {}", path.display(), pi_client::plain(&cause)))
    };
    let locked = UserFile::lock(&path).map_err(failed)?;

    let mut file = load(&path, cx)?;
    let before = file.config.clone();
    let outcome = change(&mut file, &path)?;
    check_not_key_file(&path)?;
    if !secrets_of(&file.config).is_subset(&secrets_of(&before)) {
        key_output::check_untracked(&locked.target)?;
    }
    let replacement = locked.prepare(&locked.target, file.config.to_yaml()?.as_bytes()).map_err(failed)?;

    let kept = keys(&file.config);
    for (secret_key, (key, user)) in keys(&before).into_iter().filter(|(it, _)| !kept.contains_key(it)) {
        let saved = save_key(&locked, key, secret_key).map_err(failed)?.display().to_string();
        let restore = cx.typed.complete("pi config set-credentials", Audience::User);
        cx.warn(&format!(
            "the secret key of credential {key} (user {user:?}) moves from {} to {saved}. Delete that file \
             if you do not need the key. The credential stays valid until it is disabled or deleted. To \
             undo: `cat {} | {restore} {} --access-key {key} --secret-key-stdin`",
            path.display(),
            shell_word(&saved),
            shell_word(user)
        ));
    }

    if !secrets_of(&file.config).is_empty() {
        git::keep_out(&locked.target);
    }
    replacement.persist().map_err(failed)?;
    cx.changes.record();
    Ok(outcome)
}

/// The secret keys and tokens of a configuration's users.
pub(crate) fn secrets_of(config: &Config) -> BTreeSet<&str> {
    let secrets = config.users.iter().flat_map(|it| [&it.user.secret_key, &it.user.token]);
    secrets.flatten().map(Hidden::expose).collect()
}

/// Refuses to replace a credential file, whose grant a configuration cannot hold.
fn check_not_key_file(path: &Path) -> Result {
    if files::read(path).is_ok_and(|bytes| pi_types::text::read(&bytes).is_ok_and(|text| is_key_file(&text)))
    {
        let path = path.display().to_string();
        let renamed = format!("{path}.credential");
        let [from, to] = [&path, &renamed].map(|path| shell_word(path));
        return Err(Failure::usage(format!("cannot save settings: {path} is a credential file")).advise(
            format!(
                "To convert it to a configuration file: `mv {from} {to} && PI_CONFIG={from} pi config \
                 import {to}`"
            ),
        ));
    }
    Ok(())
}

/// The secret keys in the configuration, each with its access key and the name of its user.
fn keys(config: &Config) -> BTreeMap<&str, (AccessKeyId, &str)> {
    let keys = config.users.iter().filter_map(|entry| {
        let access_key = entry.user.access_key.as_ref()?.expose().parse().ok()?;
        Some((entry.user.secret_key.as_ref().map(Hidden::expose)?, (access_key, &*entry.name)))
    });
    keys.collect()
}

/// Writes a secret key to a private file next to the configuration, and overwrites no other key.
fn save_key(config: &UserFile, access_key: AccessKeyId, secret_key: &str) -> std::io::Result<PathBuf> {
    let mut path = config.target.canonicalize()?.into_os_string();
    path.push(format!(".{access_key}"));
    loop {
        path.push(".removed");
        let path = Path::new(&path);
        if !path.exists() {
            git::keep_out(path);
            config.prepare(path, secret_key.as_bytes())?.persist()?;
            return Ok(path.to_owned());
        }
        if files::read_private(path).is_ok_and(|saved| *saved == secret_key.as_bytes()) {
            return Ok(path.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn errors_point_out_tabs_and_non_breaking_spaces() {
        let message = |text: &str| {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(text.as_bytes()).unwrap();
            load(file.path(), &Context::process()).unwrap_err().to_string()
        };
        let tabs = message("clusters:\n- name: dev\n  cluster:\n\tserver: g:1\n");
        assert!(tabs.contains("not with tabs"), "{tabs}");
        let spaced = message("clusters:\n- name: dev\n\u{a0} cluster:\n    server: g:1\n");
        assert!(spaced.contains("non-breaking space"), "{spaced}");
    }
}
