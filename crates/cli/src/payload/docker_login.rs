//! Reads the credentials that `docker login` stored, for `--from-docker-config`. The lookup order
//! is Docker's: `DOCKER_AUTH_CONFIG`, the credential helpers named in `~/.docker/config.json`, then
//! that file's `auths`.

mod cause;
mod config;
mod entries;
mod exchange;
mod helper;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use pi_types::DEFAULT_SERVER;
use pi_types::docker_config::{IDENTITY_TOKEN_USER, Login, is_account_token, registry, same_registry};
use zeroize::Zeroizing;

use crate::context::{Context, read_file};
use crate::failure::{Failure, Result};
use crate::output::or_none;

use config::Auth;
pub(crate) use config::DockerConfig;
use entries::{Entries, name_of};
pub(crate) use exchange::Exchange;
pub(crate) use helper::HelperAnswer;
use helper::{HelperFailure, Helpers};

/// The environment variable that takes precedence over `config.json`.
const VARIABLE: &str = "DOCKER_AUTH_CONFIG";
/// The name for `config.json` in notes.
const CONFIG_FILE: &str = "config.json";
/// Maximum size of `config.json`, which also holds aliases and plugin settings.
const CONFIG_BYTES_MAX: u64 = 1024 * 1024;
/// The domains of Azure Container Registry.
const ACR_DOMAINS: [&str; 3] = [".azurecr.io", ".azurecr.cn", ".azurecr.us"];
/// ACR accepts an identity token as this user's password.
const ACR_TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// The registries for which Docker's configuration should have had a credential, but gave none.
#[derive(Default)]
pub(crate) struct LeftOut {
    servers: Vec<String>,
    /// The credential store did not list its registries, so any may be missing.
    is_list_missing: bool,
}

impl LeftOut {
    pub(crate) fn covers(&self, server: &str) -> bool {
        self.is_list_missing || self.servers.iter().any(|skipped| same_registry(skipped, server))
    }
}

/// Which of Docker's logins a command takes. Most belong to the user, and not to the team.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// The login for this registry.
    Named(&'a str),
    /// Docker's only login. Several are refused.
    Only,
    /// The logins for these registries, which a secret already has.
    Stored(&'a [String]),
}

/// Reads the wanted credentials. Prints a note for each entry that is skipped or that Docker would
/// not use. Fails if none is usable.
pub(crate) async fn read(cx: &Context, wanted: Wanted<'_>) -> Result<(Vec<Login>, LeftOut)> {
    let mut notes = Vec::new();
    let variable = cx.var(VARIABLE).map(config::parse_variable).transpose().unwrap_or_else(|why| {
        notes.push(format!(
            "the environment variable {VARIABLE} is invalid, so pi ignores it, as Docker does: {why}"
        ));
        None
    });

    let (path, config) = read_config(cx)?;
    if !path.exists() && variable.is_none() {
        return Err(Failure::local(format!("no Docker configuration at {}", path.display()))
            .advise("Run `docker login` first, or set DOCKER_CONFIG to the directory of config.json"));
    }

    let mut sources = Sources { notes, ..Sources::new(variable.unwrap_or_default(), config) };
    let lookups = match wanted {
        Wanted::Named(server) => vec![sources.lookup_for(server)],
        Wanted::Only => at_most_one(sources.all_lookups().await?)?,
        Wanted::Stored(stored) => only_stored(sources.all_lookups().await?, stored)?,
    };

    // One unusable registry must not hide the others, so it only gets a note.
    let mut credentials = Vec::new();
    for registry in lookups {
        match sources.find(&registry).await {
            Ok(credential) => credentials.push(credential),
            Err(reason) => {
                sources.notes.push(format!("skipped {}: {reason}", registry.server));
                sources.left_out.servers.push(registry.server);
            }
        }
    }

    if credentials.is_empty() {
        return Err(sources.nothing_usable(&path));
    }
    sources.notes.iter().for_each(|note| cx.note(&format!("note: {note}")));
    Ok((credentials, sources.left_out))
}

/// Refuses several registries. An unusable login counts too, because it may be the intended one.
fn at_most_one(lookups: Vec<Lookup>) -> Result<Vec<Lookup>> {
    const SHOWN_MAX: usize = 10;
    if lookups.len() <= 1 {
        return Ok(lookups);
    }

    let shown = Vec::from_iter(lookups.iter().take(SHOWN_MAX).map(|lookup| lookup.server.as_str()));
    let more = if lookups.len() > SHOWN_MAX { ", …" } else { "" };
    Err(Failure::usage(format!(
        "Docker has logins for {} registries, and every reader of the secret would get them all",
        lookups.len()
    ))
    .advise(format!("Choose one registry with --docker-server ({}{more})", shown.join(", "))))
}

/// Keeps the lookups for the `stored` registries, so that no credential helper runs for another.
fn only_stored(mut lookups: Vec<Lookup>, stored: &[String]) -> Result<Vec<Lookup>> {
    lookups.retain(|lookup| stored.iter().any(|registry| same_registry(registry, &lookup.server)));
    if lookups.is_empty() {
        return Err(Failure::usage(format!(
            "Docker has no login for a registry of the secret ({})",
            or_none(&stored.join(", "))
        ))
        .advise(
            "Run `docker login` for one of them, or name the registry with --docker-server. To add a \
             registry, also specify --merge",
        ));
    }
    Ok(lookups)
}

/// The registries for which `DOCKER_AUTH_CONFIG` has a login. Docker ignores an invalid value.
pub(crate) fn registries_in_variable(cx: &Context) -> Vec<String> {
    let auths = cx.var(VARIABLE).and_then(|text| config::parse_variable(text).ok());
    auths.into_iter().flatten().map(|(registry, _)| registry).collect()
}

/// The path of Docker's configuration.
pub(crate) fn config_path(cx: &Context) -> Result<PathBuf> {
    let directory = cx.path_var("DOCKER_CONFIG")?.or(cx.home().map(|home| home.join(".docker")));
    let unknown = || Failure::local("cannot locate ~/.docker").advise("Set HOME or DOCKER_CONFIG");
    Ok(directory.ok_or_else(unknown)?.join("config.json"))
}

/// Returns the path and content of Docker's configuration. A missing file counts as empty.
pub(crate) fn read_config(cx: &Context) -> Result<(PathBuf, DockerConfig)> {
    let path = config_path(cx)?;
    if !path.exists() {
        return Ok((path, DockerConfig::default()));
    }
    let text = pi_types::text::read(&read_file(&path, CONFIG_BYTES_MAX)?).map_err(|why| why.to_string());
    match text.and_then(|text| DockerConfig::parse(&text)) {
        Ok(config) => Ok((path, config)),
        Err(why) => Err(Failure::local(format!("{}: {why}", path.display()))),
    }
}

/// The lookup keys for one registry.
struct Lookup {
    /// The registry's key in the new payload.
    server: String,
    /// Candidate keys for the full path, then for each parent path up to the host. The first level
    /// with a credential wins. Within a level, Docker's canonical key comes first.
    levels: Vec<Vec<String>>,
}

/// The result of searching one level of a [`Lookup`].
enum Search {
    Found(Login),
    /// Has the credential helper's message, if a helper ran.
    NotFound(Option<String>),
}

/// All sources of Docker credentials.
#[derive(Default)]
struct Sources {
    variable: Entries<Auth>,
    auths: Entries<Auth>,
    /// The names of the helpers for single registries.
    own_helpers: Entries<String>,
    /// The name of the default helper, or empty.
    store: String,
    helpers: Helpers,
    notes: Vec<String>,
    left_out: LeftOut,
}

impl Sources {
    fn new(variable: Vec<(String, Auth)>, config: DockerConfig) -> Sources {
        Sources {
            variable: Entries::new(variable),
            auths: Entries::new(config.auths),
            own_helpers: Entries::new(config.helpers),
            store: config.store,
            ..Sources::default()
        }
    }

    /// The registry keys in `DOCKER_AUTH_CONFIG` and `config.json`.
    fn keys(&self) -> impl Iterator<Item = &str> {
        self.variable.keys().chain(self.auths.keys()).chain(self.own_helpers.keys())
    }

    /// Builds the lookup for a registry, or for a path within one.
    fn lookup_for(&self, server: &str) -> Lookup {
        let name = name_of(server);
        let mut levels = vec![self.spellings(&name, Some(server))];
        let mut part = name.as_str();
        while let Some((above, _)) = part.rsplit_once('/') {
            levels.push(self.spellings(above, None));
            part = above;
        }
        // Kubelets find Docker Hub's credential under one key, however the user spelled it.
        let server =
            if same_registry(server, DEFAULT_SERVER) { DEFAULT_SERVER.to_owned() } else { server.to_owned() };
        Lookup { server, levels }
    }

    /// Returns the keys to try, in order: Docker's canonical key, configured keys, the user's
    /// spelling, and an `https://` URL, which some helpers require.
    fn spellings(&self, name: &str, typed: Option<&str>) -> Vec<String> {
        let auths = self.variable.named(name).iter().chain(self.auths.named(name));
        let mut spellings = vec![canonical_key(name)];
        spellings.extend(auths.map(|(key, _)| key.clone()));
        spellings.extend(self.own_helpers.named(name).iter().map(|(key, _)| key.clone()));
        spellings.extend(typed.map(str::to_owned));
        spellings.push(format!("https://{name}"));

        let mut seen = BTreeSet::new();
        spellings.retain(|key| seen.insert(key.clone()));
        spellings
    }

    /// Builds a lookup for every registry in the variable, the file or the credential store.
    async fn all_lookups(&mut self) -> Result<Vec<Lookup>> {
        let mut keys: BTreeSet<String> = self.keys().map(str::to_owned).collect();
        let store = &self.store;
        if !store.is_empty() {
            match self.helpers.list(store).await {
                Ok(listed) => keys.extend(listed),
                Err(why) if keys.is_empty() => return Err(Failure::local(why)),
                Err(why) => {
                    self.notes.push(format!(
                        "skipped the logins that are only in Docker's credential store {store}, \
                         because the store cannot be listed: {why}"
                    ));
                    self.left_out.is_list_missing = true;
                }
            }
        }

        keys.retain(|key| !is_account_token(key));

        // Deduplicate by registry and path, preferring Docker's canonical key.
        let mut servers: BTreeMap<String, String> = BTreeMap::new();
        for key in keys {
            let name = name_of(&key);
            let is_canonical = key == canonical_key(&name);
            let server = servers.entry(name).or_insert_with(|| key.clone());
            if is_canonical {
                *server = key;
            }
        }

        Ok(servers.values().map(|server| self.lookup_for(server)).collect())
    }

    /// Finds a registry's credential. The error explains why there is no usable one.
    async fn find(&mut self, lookup: &Lookup) -> Result<Login, String> {
        let mut missing = None;
        for spellings in &lookup.levels {
            match self.search_level(lookup, spellings).await? {
                Search::Found(credential) => return Ok(credential),
                Search::NotFound(why) => missing = missing.or(why),
            }
        }
        missing.map_or_else(|| self.single_path_entry(lookup), Err)
    }

    /// Searches all sources for one level of keys. Fails for an unusable entry or helper.
    async fn search_level(&mut self, lookup: &Lookup, spellings: &[String]) -> Result<Search, String> {
        // The environment variable overrides all other sources.
        if let Some((key, auth)) = entry(&self.variable, spellings) {
            let key = key.clone();
            let credential = to_credential(lookup, auth)?;
            self.note_source(lookup, &key, VARIABLE, &credential);
            return Ok(Search::Found(credential));
        }

        // Next is the registry's own helper, or else the default credential store.
        let own_helper = spellings.iter().find_map(|key| self.own_helpers.get(key));
        let helper = own_helper.map_or(&self.store, |(_, helper)| helper).clone();
        let mut missing = None;
        if !helper.is_empty() {
            for key in spellings {
                match self.helpers.get(&helper, key).await {
                    Ok(answer) => {
                        let credential = to_credential(lookup, &self.to_entry(answer, spellings))?;
                        self.note_source(lookup, key, &format!("the credential store {helper}"), &credential);
                        return Ok(Search::Found(credential));
                    }
                    Err(HelperFailure::NotFound(why)) => missing = Some(why),
                    Err(HelperFailure::Broken(why)) => return Err(why),
                }
            }
        }

        // Docker would stop at the helper, but `config.json` may still have a login that is wanted.
        let Some((key, auth)) = entry(&self.auths, spellings) else {
            return Ok(Search::NotFound(missing));
        };

        if auth.is_empty() && missing.is_some() {
            return Ok(Search::NotFound(missing));
        }
        let key = key.clone();
        let credential = to_credential(lookup, auth)?;
        if missing.is_some() {
            self.notes.push(format!(
                "Docker's credential store {helper} has no login for {key}. Unlike Docker, pi falls \
                 back to the login in config.json"
            ));
        }

        self.note_source(lookup, &key, CONFIG_FILE, &credential);
        Ok(Search::Found(credential))
    }

    /// Converts a helper's response to an entry, with the email address from `config.json`.
    fn to_entry(&self, answer: HelperAnswer, spellings: &[String]) -> Auth {
        Auth {
            username: Zeroizing::new(answer.username),
            password: Zeroizing::new(answer.secret.expose().to_owned()),
            email: entry(&self.auths, spellings).map(|(_, auth)| auth.email.clone()).unwrap_or_default(),
            has_registry_token: false,
            is_malformed: false,
        }
    }

    /// Adds notes if the credential comes from another path, or shadows different credentials.
    fn note_source(&mut self, lookup: &Lookup, used: &str, source: &str, credential: &Login) {
        let name = name_of(used);
        if name != name_of(&lookup.server) {
            self.notes.push(format!(
                "no Docker login found for {}; using the login for {used} instead",
                lookup.server
            ));
        }

        for (auths, place) in [(&self.variable, VARIABLE), (&self.auths, CONFIG_FILE)] {
            let is_other = |(_, auth): &&(String, Auth)| {
                let differs = *auth.username != credential.username || auth.password != credential.password;
                !auth.is_empty() && differs
            };
            let left_out = |(key, _): &(String, Auth)| {
                format!("skipped entry {key} in {place}: Docker uses entry {used} in {source} instead")
            };
            self.notes.extend(auths.named(&name).iter().filter(is_other).map(left_out));
        }
    }

    /// The fallback for a registry that has entries only for paths within it. Docker picks an
    /// arbitrary one. This function requires that there is exactly one.
    fn single_path_entry(&mut self, lookup: &Lookup) -> Result<Login, String> {
        let name = name_of(&lookup.server);
        let paths = self.variable.below(&name).chain(self.auths.below(&name));
        let entries = Vec::from_iter(paths.filter(|(key, auth)| !auth.is_empty() && !is_account_token(key)));
        match entries.as_slice() {
            [] => Err("Docker has no login or credential helper for this registry".to_owned()),
            [(key, auth)] => {
                let key = key.clone();
                let credential = to_credential(lookup, auth)?;
                self.note_source(lookup, &key, CONFIG_FILE, &credential);
                Ok(credential)
            }
            several => {
                let keys: Vec<_> = several.iter().map(|(key, _)| key.as_str()).collect();
                Err(format!(
                    "Docker has several logins for this registry, each for a different repository path. \
                     Choose one of these paths: {}",
                    keys.join(", ")
                ))
            }
        }
    }

    fn nothing_usable(&self, path: &Path) -> Failure {
        let mut text = format!("no usable registry login in {}", path.display());
        for note in &self.notes {
            text.push_str(&format!("\n  {note}"));
        }
        let known = Vec::from_iter(self.keys().collect::<BTreeSet<_>>());
        let known = if known.is_empty() { "none" } else { &known.join(", ") };
        text.push_str(&format!("\n  registries in Docker's configuration: {known}"));
        text.push_str(if self.helpers.has_cloud_failed {
            "\n  check the helper's cloud identity, and its permission to pull from the registry"
        } else {
            "\n  run `docker login SERVER`, or use --docker-username and --docker-password-stdin"
        });
        Failure::local(text)
    }
}

/// The key under which Docker stores a registry's credential.
fn canonical_key(name: &str) -> String {
    if same_registry(name, DEFAULT_SERVER) { DEFAULT_SERVER.to_owned() } else { name.to_owned() }
}

/// Returns the first non-empty entry in the order of `spellings`, or else the first empty one.
fn entry<'a>(auths: &'a Entries<Auth>, spellings: &[String]) -> Option<&'a (String, Auth)> {
    let known = || spellings.iter().filter_map(|key| auths.get(key));
    known().find(|(_, auth)| !auth.is_empty()).or_else(|| known().next())
}

/// Converts an entry to a credential. The error explains why it is unusable.
fn to_credential(lookup: &Lookup, auth: &Auth) -> Result<Login, String> {
    if auth.is_malformed {
        return Err("the auth field is not the base64 encoding of username:password".to_owned());
    }
    if auth.password.is_empty() && auth.has_registry_token {
        return Err(
            "the entry has only a registrytoken field, which kubelets and credential helpers cannot use"
                .to_owned(),
        );
    }

    if auth.is_empty() {
        return Err(
            "Docker's entry for this registry is empty, and no credential helper is configured".to_owned()
        );
    }
    if auth.username.is_empty() || auth.password.is_empty() {
        return Err("the username or password is empty".to_owned());
    }

    // Kubelets cannot use an identity token, so store Azure's as the password of its special user.
    let is_acr_token = *auth.username == IDENTITY_TOKEN_USER && is_acr(&lookup.server);
    Ok(Login {
        server: lookup.server.clone(),
        username: if is_acr_token { ACR_TOKEN_USER.to_owned() } else { auth.username.to_string() },
        password: auth.password.clone(),
        email: Some(auth.email.clone()).filter(|email| !email.is_empty()),
    })
}

fn is_acr(server: &str) -> bool {
    let name = registry(server).unwrap_or_default().to_ascii_lowercase();
    let host = name.split(['/', ':']).next().unwrap_or_default();
    ACR_DOMAINS.iter().any(|domain| host.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(text: &str) -> Sources {
        let config = DockerConfig::parse(text).unwrap_or_else(|why| panic!("{why}"));
        Sources::new(Vec::new(), config)
    }

    #[test]
    fn lookup_tries_all_spellings_with_the_canonical_key_first() {
        let sources = sources(
            r#"{"auths":{"docker.io":{},"https://quay.io/v2/":{},"r.io/a":{}},"credHelpers":{"gcr.io":"gcr"}}"#,
        );
        let lookup_for = |server| (sources.lookup_for(server).server, sources.lookup_for(server).levels);
        let (server, levels) = lookup_for("docker.io");
        assert_eq!(server, DEFAULT_SERVER);
        assert_eq!(levels, [[DEFAULT_SERVER, "docker.io", "https://index.docker.io"]]);
        assert_eq!(lookup_for("https://quay.io").1, [["quay.io", "https://quay.io/v2/", "https://quay.io"]]);
        assert_eq!(
            lookup_for("r.io/b").1,
            [["r.io/b", "https://r.io/b"], ["r.io", "https://r.io"]],
            "the sibling path r.io/a is not tried"
        );
    }
}
