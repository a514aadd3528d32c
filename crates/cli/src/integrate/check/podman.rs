//! Where Podman, Buildah and Skopeo get a registry's credential, by the rules of their common
//! library: containers-config(5), containers-registries.conf(5) and containers-auth.json(5).
//!
//! [`paths`] finds the files, whose places differ between versions. This file reads them.

mod paths;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use pi_types::terminal::shell_word;
use pi_types::text::paste_hint;
use serde::Deserialize;

use super::super::{HELPER, host_of};
use super::docker::{assigned_to_pi, helper_of, misspelled, parse, read_text};
use super::plugin::Plugin;
use super::{PullSource, helper_in_path};
use crate::context::Context;
use crate::payload::docker_login::{DockerConfig, Exchange};

/// The entry of `credential-helpers` that stands for the auth files. It is the default.
const AUTH_FILES: &str = "containers-auth.json";
const REMEDY: &str = "To add it: `pi integrate podman --write REGISTRY`";
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Podman's configuration for the current user.
pub(super) struct Podman {
    /// `credential-helpers`: the sources of credentials, in order.
    sources: Vec<String>,
    /// The file that sets `sources`.
    sources_file: Option<PathBuf>,
    /// The `[[registry]]` tables, by prefix.
    rules: BTreeMap<String, Rule>,
    /// The auth files that exist, in order.
    auth_files: Vec<AuthFile>,
    /// Podman 6 has changed where it searches for its files.
    is_6_or_later: bool,
}

struct AuthFile {
    path: PathBuf,
    config: DockerConfig,
}

/// The fields of `registries.conf` that decide which credential is used.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct RegistriesConf {
    credential_helpers: Option<Vec<String>>,
    #[serde(default)]
    registry: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Rule {
    prefix: String,
    location: String,
    blocked: bool,
}

impl Podman {
    /// Fails if Podman cannot read its configuration, or never asks Pi.
    pub(super) async fn load(cx: &Context) -> Result<Self, String> {
        let mut podman = Self {
            sources: Vec::new(),
            sources_file: None,
            rules: BTreeMap::new(),
            auth_files: read_auth_files(cx)?,
            is_6_or_later: major_version().await.is_some_and(|major| major >= 6),
        };

        let files = if podman.is_6_or_later {
            paths::conf_files_since_6(cx)?
        } else {
            paths::conf_files_before_6(cx)
        };
        for file in files {
            podman.apply(file)?;
        }
        if podman.sources.is_empty() {
            podman.sources.push(AUTH_FILES.to_owned());
        }

        match (podman.files().is_empty(), &podman.sources_file) {
            (false, _) => Ok(podman),
            (true, Some(file)) => Err(format!(
                "credential-helpers in {} does not include {HELPER:?}. Add it to the list",
                file.display()
            )),
            (true, None) => {
                Err(format!("no Podman configuration file uses the credential helper {HELPER:?}. {REMEDY}"))
            }
        }
    }

    /// Adds the settings of a `registries.conf`. They replace those of earlier files.
    fn apply(&mut self, file: PathBuf) -> Result<(), String> {
        let Some(text) = read_text(&file)? else { return Ok(()) };
        let conf: RegistriesConf = toml::from_str(&text).map_err(|error| {
            format!("{} is not valid TOML: {}{}", file.display(), error.message(), paste_hint(&*text))
        })?;

        for rule in conf.registry {
            let prefix = if rule.prefix.is_empty() { &rule.location } else { &rule.prefix };
            self.rules.insert(prefix.trim_end_matches('/').to_owned(), rule);
        }
        if let Some(sources) = conf.credential_helpers {
            self.sources = sources;
            self.sources_file = Some(file);
        }
        Ok(())
    }

    /// The files that make Podman ask Pi.
    pub(super) fn files(&self) -> Vec<&Path> {
        let names_pi = |file: &&AuthFile| assigned_to_pi(&file.config).next().is_some();
        let per_registry = self.used_auth_files().iter().filter(names_pi).map(|file| file.path.as_path());
        let global = if self.asks_for_every_registry() { self.sources_file.as_deref() } else { None };
        per_registry.chain(global).collect()
    }

    pub(super) fn asks_for_every_registry(&self) -> bool {
        self.sources.iter().any(|source| source == HELPER)
    }

    /// The keys of `credHelpers` that name Pi's helper.
    pub(super) fn registries(&self) -> Vec<String> {
        self.used_auth_files().iter().flat_map(|file| assigned_to_pi(&file.config)).collect()
    }

    /// The one directory from which Podman 6 takes a registry's CAs. `None` for earlier versions.
    pub(super) fn certs_directory(&self, host: &str, cx: &Context) -> Option<PathBuf> {
        self.is_6_or_later.then(|| paths::certs_directory_since_6(host, cx))
    }

    /// The auth file whose `credHelpers` assigns `host` to Pi's helper, with its content.
    pub(super) fn file_assigning(&self, host: &str) -> Option<(&Path, &DockerConfig)> {
        let file =
            self.used_auth_files().iter().find(|file| helper_of(&file.config, host) == Some(HELPER))?;
        Some((&file.path, &file.config))
    }

    fn used_auth_files(&self) -> &[AuthFile] {
        if self.sources.iter().any(|source| source == AUTH_FILES) { &self.auth_files } else { &[] }
    }

    /// What Podman pulls instead of `target`: a `[[registry]]` table can block or redirect it.
    pub(super) fn redirect(&self, target: &PullSource) -> Result<PullSource, String> {
        // The rule with the longest matching prefix applies.
        let matching = self.rules.iter().filter(|(prefix, _)| prefix_covers(prefix, target));
        let longest = matching.max_by_key(|(prefix, _)| prefix.len());
        let Some((prefix, rule)) = longest else { return Ok(target.clone()) };

        if rule.blocked {
            return Err(format!("registries.conf blocks {prefix}. Remove `blocked = true` from that entry"));
        }
        if rule.location.is_empty() {
            return Ok(target.clone());
        }

        // The location replaces the prefix, or the whole host if the prefix has a wildcard.
        let name = target.name();
        let rest = name.strip_prefix(prefix.as_str()).unwrap_or(&name[target.host.len()..]);
        Ok(target.moved_to(&format!("{}{rest}", rule.location.trim_end_matches('/'))))
    }

    /// The name that Podman sends to Pi's helper for `target`. Fails if Podman does not ask it.
    pub(super) async fn server_name(&self, target: &PullSource, cx: &Context) -> Result<String, String> {
        let key = &target.host;

        // Podman uses the first source that has a login, so none before Pi may have one.
        for source in &self.sources {
            if source == HELPER {
                return Ok(key.clone());
            }
            if source != AUTH_FILES {
                require_no_login(source, key, cx).await?;
                continue;
            }
            for file in &self.auth_files {
                match helper_of(&file.config, key) {
                    Some(HELPER) => return Ok(key.clone()),
                    Some(other) => {
                        let file = file.path.display();
                        helper_in_path(other, cx).map_err(|why| format!("credHelpers in {file}: {why}"))?;
                        require_no_login(other, key, cx).await?;
                    }
                    None => file.require_no_login(target)?,
                }
            }
        }

        Err(self.why_pi_is_not_asked(key))
    }

    /// The error for a registry that no source assigns to Pi. A misspelt key is the most useful
    /// cause to report.
    fn why_pi_is_not_asked(&self, key: &str) -> String {
        for file in self.used_auth_files() {
            if let Some(spelled) = misspelled(&file.config, key) {
                let file = file.path.display();
                return format!(
                    "credHelpers in {file} has the key {spelled:?}, but Podman looks only for {key:?}. Add that key"
                );
            }
        }
        format!("no Podman configuration file uses the credential helper {HELPER:?} for {key}. {REMEDY}")
    }
}

impl AuthFile {
    /// Fails if the file has a login that Podman would use for `target`.
    fn require_no_login(&self, target: &PullSource) -> Result<(), String> {
        match self.config.keys_with_login().find(|key| login_key_covers(key, target)) {
            Some(key) => Err(format!(
                "Podman uses the login for {key} in {} instead of Pi. To remove that login: \
                 `podman logout --authfile {} {}`",
                self.path.display(),
                shell_word(&self.path.to_string_lossy()),
                shell_word(key)
            )),
            None => Ok(()),
        }
    }
}

/// Whether the `prefix` of a `[[registry]]` table applies to `target`. For
/// `eu.example.com/team/app`, `*.example.com` and `eu.example.com/team` do, but `eu.example.com/te`
/// does not.
fn prefix_covers(prefix: &str, target: &PullSource) -> bool {
    match prefix.strip_prefix('*') {
        Some(domain) => target.host.split(':').next().is_some_and(|host| host.ends_with(domain)),
        None => is_at_or_below(&target.name(), prefix),
    }
}

/// Whether Podman uses the login under `key` of an auth file for `target`. For
/// `example.com/team/app`, it uses those of `example.com/team` and `https://example.com/v1/`.
fn login_key_covers(key: &str, target: &PullSource) -> bool {
    if is_at_or_below(&target.name(), key) {
        return true;
    }
    let host = if key.contains("://") { host_of(key) } else { key };
    host == target.host || (is_hub(host) && is_hub(&target.host))
}

/// Whether `name` is `parent`, or continues it after a slash.
fn is_at_or_below(name: &str, parent: &str) -> bool {
    name.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether Podman takes a key of its auth files for Docker Hub. It knows fewer names than Pi does.
fn is_hub(host: &str) -> bool {
    matches!(host, "docker.io" | "index.docker.io" | "registry-1.docker.io")
}

/// Fails if another credential helper has a login for the registry.
async fn require_no_login(helper: &str, registry: &str, cx: &Context) -> Result<(), String> {
    let Ok(path) = helper_in_path(helper, cx) else { return Ok(()) };
    match Plugin::helper(&path, "get").run(registry).await {
        Ok(_) => Err(format!(
            "Podman uses a login from the helper {helper:?} instead of Pi. To remove that login: \
             `podman logout {registry}`"
        )),
        Err(_) => Ok(()),
    }
}

/// The major version of the `podman` in `PATH`, which prints `podman version 6.1.1`.
async fn major_version() -> Option<u32> {
    let mut podman = tokio::process::Command::new("podman");
    podman.arg("--version").stderr(Stdio::null());
    let out = Exchange::run(&mut podman, "", VERSION_TIMEOUT).await.ok()?.out;
    str::from_utf8(&out).ok()?.split_once("version ")?.1.split('.').next()?.parse().ok()
}

/// Reads the auth files that exist, in Podman's order.
fn read_auth_files(cx: &Context) -> Result<Vec<AuthFile>, String> {
    for variable in ["REGISTRY_AUTH_FILE", "DOCKER_CONFIG"] {
        cx.path_var(variable).map_err(|failure| failure.to_string())?;
    }

    let mut files = Vec::new();
    for path in paths::auth_files(cx) {
        let Some(text) = read_text(&path)? else { continue };
        if text.trim().is_empty() {
            return Err(format!(
                "{} is empty, which Podman treats as an error. Delete the file",
                path.display()
            ));
        }
        files.push(AuthFile { config: parse(&path, &text)?, path });
    }
    Ok(files)
}
