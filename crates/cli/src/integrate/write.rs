//! `pi integrate docker|podman --write`: adds entries to `credHelpers` in the program's own file.
//!
//! The file keeps its other content. `user_file` replaces it.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};

use pi_client::settings::Side;
use pi_runtime::partial::Partial;
use pi_types::docker_config::same_registry;
use pi_types::document::Node;
use serde::Serialize as _;
use serde_json::json;
use serde_json::ser::{PrettyFormatter, Serializer};
use zeroize::Zeroizing;

use super::check::{helper_in_path, helper_of, nerdctl_login, parse, read_text};
use super::{Entries, HELPER, Inputs, IntegrateArgs, Puller, host_of, how_to_verify};
use crate::args::GlobalArgs;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::payload::docker_login::{self, DockerConfig};
use crate::user_file::UserFile;
use crate::{config, output};

const FIELD: &str = "credHelpers";

/// Adds the entries, and reports the file.
pub(super) async fn run(args: &IntegrateArgs, cx: &Context) -> Result {
    let path = file_of(args.puller, cx)?;
    let Entries { keys, mut notes } = Entries::of(&Inputs::of(args, cx).await?, args.puller);
    if keys.is_empty() {
        return Err(Failure::local(format!("no entry to write. {}", notes.join(". "))));
    }

    let before = merge(&path, &keys).map_err(|why| Failure::local(why).no_effect())?;
    let added: Vec<&String> = keys.iter().filter(|key| !uses_pi(&before, key)).collect();
    if !added.is_empty() {
        cx.changes.record();
    }

    warn_of_hidden_logins(&added, &path, &before, cx);
    // Podman also reads logins from Docker's file, but not from its store. Warn of those too.
    if matches!(args.puller, Puller::Podman)
        && cx.var("REGISTRY_AUTH_FILE").is_none()
        && let Ok((path, mut fallback)) = docker_login::read_config(cx)
    {
        fallback.store.clear();
        warn_of_hidden_logins(&added, &path, &fallback, cx);
    }
    if args.puller != Puller::Podman
        && let Ok((_, after)) = docker_login::read_config(cx)
    {
        keys.iter().filter_map(|key| nerdctl_login(&after, &path, key)).for_each(|login| cx.warn(&login));
    }
    if let Err(why) = helper_in_path(HELPER, cx) {
        cx.warn(&why);
    }
    warn_if_helper_lacks_region(cx);

    if args.output.is_some() {
        let file = path.to_string_lossy();
        cx.print(output::json(&json!({"file": file, "added": added, "notes": notes}))?);
        return Ok(());
    }

    let verb = if added.is_empty() { "unchanged" } else { "updated" };
    cx.line(format!("{} {verb}", path.display()));
    notes.push(format!("Pi provides the login for {}. {}", keys.join(", "), how_to_verify(args.puller)));
    notes.iter().for_each(|note| cx.note(&format!("note: {note}")));
    Ok(())
}

/// The helper gets this command's environment, but none of its options.
fn warn_if_helper_lacks_region(cx: &Context) {
    let mut helper = cx.clone();
    helper.global = GlobalArgs::default();
    if config::settings(Side::Tenant, &helper).is_ok_and(|settings| settings.regions().is_err()) {
        cx.warn(
            "the credential helper has no region, so pulls get no login yet. It does not use this command's \
             options. Set PI_REGION=REGION or PI_REGION=FIRST,SECOND for the program that pulls",
        );
    }
}

/// The file in which the program looks for `credHelpers`, and which outlasts a reboot.
fn file_of(puller: Puller, cx: &Context) -> Result<PathBuf> {
    match puller {
        Puller::Docker | Puller::Containerd => docker_login::config_path(cx),
        Puller::Podman if let Some(file) = cx.path_var("REGISTRY_AUTH_FILE")? => Ok(file),
        Puller::Podman => {
            let base = cx.var("XDG_CONFIG_HOME").map(PathBuf::from);
            let base = base.or_else(|| Some(cx.home()?.join(".config")));
            let unknown =
                || Failure::local("cannot locate ~/.config").advise("Set HOME or REGISTRY_AUTH_FILE");
            Ok(base.ok_or_else(unknown)?.join("containers/auth.json"))
        }
        Puller::Kubelet | Puller::Kubernetes => {
            Err(Failure::usage("--write works only for docker, podman and containerd")
                .advise("Omit it to print the configuration"))
        }
    }
}

fn uses_pi(config: &DockerConfig, key: &str) -> bool {
    helper_of(config, key) == Some(HELPER)
}

/// Warns of each source in `config` that the program stops using for the registries `keys`.
fn warn_of_hidden_logins(keys: &[&String], file: &Path, config: &DockerConfig, cx: &Context) {
    for key in keys {
        let warn = |former: String| cx.warn(&format!("{key} gets its login from Pi instead of {former}"));
        match (helper_of(config, key), config.store.as_str()) {
            (Some(HELPER), _) | (None, HELPER) => continue,
            (Some(""), _) | (None, "") => {}
            (Some(helper), _) => warn(format!("the helper {helper:?}")),
            // Warn without asking the store for a login, which could open a keychain's dialog.
            (None, store) => warn(format!("any login in the credential store {store:?}")),
        }

        // A key may have a scheme or a path. It is not shown, because it may also have a password.
        if config.keys_with_login().any(|other| same_registry(host_of(other), key)) {
            warn(format!("its login in `auths`, which stays in {}", file.display()));
        }
    }
}

/// Assigns the registries `keys` to Pi's helper. Returns what the file contained before.
fn merge(path: &Path, keys: &[String]) -> Result<DockerConfig, String> {
    let failed = |cause: io::Error| format!("cannot write {}: {}", path.display(), pi_client::plain(&cause));
    let file = UserFile::lock(path).map_err(failed)?;
    let text = read_text(&file.target)?.unwrap_or_default();
    let before = parse(path, &text)?;

    if !keys.iter().all(|key| uses_pi(&before, key)) {
        // Open for writing to fail on a write-protected file, which a rename would replace.
        if file.target.exists() {
            OpenOptions::new().write(true).open(&file.target).map_err(failed)?;
        }
        file.prepare(&file.target, &with_entries(&text, keys)).and_then(Partial::persist).map_err(failed)?;
    }
    Ok(before)
}

/// `text` with the entries. It must be blank, or a configuration that Docker accepts.
fn with_entries(text: &str, keys: &[String]) -> Zeroizing<Vec<u8>> {
    let mut fields = match serde_json::from_str(text) {
        Ok(Node::Map(fields)) => fields,
        _ => Vec::new(),
    };

    // Go matches field names in any case, so update every spelling of `credHelpers`.
    let is_helpers = |name: &str| name.eq_ignore_ascii_case(FIELD);
    if !fields.iter().any(|(name, _)| is_helpers(name)) {
        fields.push((FIELD.to_owned().into(), Node::Null));
    }
    for (_, helpers) in fields.iter_mut().filter(|(name, _)| is_helpers(name)) {
        let mut entries = if let Node::Map(entries) = helpers { std::mem::take(entries) } else { Vec::new() };
        for key in keys {
            if !entries.iter().any(|(registry, _)| **registry == *key) {
                entries.push((key.clone().into(), Node::Null));
            }
        }
        for (_, helper) in entries.iter_mut().filter(|(registry, _)| keys.contains(registry)) {
            *helper = Node::String(HELPER.to_owned().into());
        }
        *helpers = Node::Map(entries);
    }

    // The file may hold passwords, and a buffer that grows would leave unwiped copies behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * text.len() + 16 * 1024));
    let formatter = PrettyFormatter::with_indent(indentation(text).as_bytes());
    let written = Node::Map(fields).serialize(&mut Serializer::with_formatter(&mut *bytes, formatter));
    written.expect("every node is JSON, and a vector takes all bytes");
    bytes.push(b'\n');
    bytes
}

/// The indentation of the file's first field. Docker and Podman use a tab.
fn indentation(text: &str) -> &str {
    let line = text.trim_start().lines().nth(1).unwrap_or_default();
    let width = line.len() - line.trim_start_matches([' ', '\t']).len();
    if (1..=8).contains(&width) { &line[..width] } else { "\t" }
}
