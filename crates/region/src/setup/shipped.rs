//! Reads the files that a cluster file names by relative paths, such as a certificate, to install
//! (*ship*) them with the servers. They are checked here: a bad one would fail a server's reload.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use pi_auth::pem;
use pi_cluster_file::Cluster;
use pi_net::{Pair, Paths, Security};
use pi_node::config::check_changed_files;
use pi_runtime::{causes, files};
use pi_types::terminal::shell_path;
use toml::{Table, Value};

use super::bundle::{Program, Server, setting};
use super::disk;

/// The settings that name a file of the operator, by section. See [`ship`].
const SHIPPED: [(&str, &[&str]); 2] =
    [("tls", &["user_certificate", "user_key"]), ("monitor", &["token_file"])];
/// The settings of an issuer that name a file.
const SHIPPED_OF_ISSUER: &[&str] = &["ca", "keys_file", "token_file"];
/// The settings of a server or an issuer whose file is secret.
const PRIVATE: [&str; 3] = ["tls.user_key", "monitor.token_file", "token_file"];

/// The paths of the keys and tokens that the cluster file names.
pub(super) fn private_files(cluster: &Cluster) -> BTreeSet<&str> {
    paths_in(cluster, &PRIVATE)
}

/// The paths of the certificates that the cluster file names.
pub(super) fn certificate_files(cluster: &Cluster) -> BTreeSet<&str> {
    paths_in(cluster, &["tls.user_certificate", "ca"])
}

fn paths_in<'a>(cluster: &'a Cluster, keys: &[&str]) -> BTreeSet<&'a str> {
    let mut tables = vec![&cluster.gateway_settings];
    tables.extend(cluster.gateways.iter().map(|gateway| &gateway.settings));
    for region in cluster.regions.values() {
        tables.push(&region.settings);
        tables.extend(region.nodes.values().map(|node| &node.settings));
        tables.extend(&region.issuers);
    }
    tables.into_iter().flat_map(|table| keys.iter().filter_map(|key| setting(table, key)?.as_str())).collect()
}

/// Completes a server with the files that its settings name. `file` is the cluster file.
pub(super) fn add(program: Program, mut config: Table, file: &Path) -> Result<Server> {
    let (mut files, given) = (BTreeMap::new(), config.clone());
    for (section, keys) in SHIPPED {
        if let Some(Value::Table(table)) = config.get_mut(section) {
            files.extend(ship(program, table, keys, section, file)?);
        }
    }
    check_listeners(&files, &given, file)?;

    let issuers = config.get_mut("issuers").and_then(Value::as_array_mut);
    for issuer in issuers.into_iter().flatten().filter_map(Value::as_table_mut) {
        // An invalid name is reported when the configuration is validated.
        let prefix = format!("issuer-{}", issuer.get("name").and_then(Value::as_str).unwrap_or_default());
        files.extend(ship(program, issuer, SHIPPED_OF_ISSUER, &prefix, file)?);
    }
    Ok(Server { program, format_until: None, config, files })
}

/// Reads the files that `keys` name relative to `file`, and points the keys to the server's copies.
/// An absolute path names a file on the server's machine, and stays as it is.
fn ship(
    program: Program,
    section: &mut Table,
    keys: &[&str],
    prefix: &str,
    file: &Path,
) -> Result<Vec<(String, String)>> {
    let mut shipped = Vec::new();
    for key in keys {
        if let Some(Value::String(path)) = section.get_mut(*key)
            && Path::new(path).is_relative()
        {
            let text =
                read(key, &file.with_file_name(&path)).with_context(|| format!("key `{key}` of {prefix}"))?;
            let name = format!("{prefix}.{key}");
            *path = program.path_of(&name);
            shipped.push((name, text));
        }
    }
    Ok(shipped)
}

/// Reads the file of the setting `key`. PEM is checked, and converted to UTF-8.
fn read(key: &str, path: &Path) -> Result<String> {
    if !["user_certificate", "user_key", "ca"].contains(&key) {
        return disk::read(path);
    }
    let text = pem::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    match key {
        "user_key" => _ = pem::private_key(path, text.as_bytes())?,
        _ => _ = pem::certificates(path, text.as_bytes())?,
    }
    Ok(text)
}

/// Checks the issuers' shipped files as a node would.
pub(super) fn check_issuers(issuers: &[Table], file: &Path) -> Result<()> {
    for mut issuer in issuers.iter().cloned() {
        for key in SHIPPED_OF_ISSUER {
            if let Some(Value::String(path)) = issuer.remove(*key)
                && Path::new(&path).is_relative()
            {
                issuer.insert((*key).to_owned(), file.with_file_name(path).display().to_string().into());
            }
        }
        check_changed_files(&[issuer.try_into()?], &[])?;
    }
    Ok(())
}

/// Checks the files of [`SHIPPED`] as a server would. It reads copies, because the modes of the
/// originals do not matter. `settings` names the originals.
fn check_listeners(shipped: &BTreeMap<String, String>, settings: &Table, file: &Path) -> Result<()> {
    if shipped.is_empty() {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    for (name, text) in shipped {
        files::create_key(&dir.path().join(name), text.as_bytes())?;
    }
    let copy = |name: &str| shipped.contains_key(name).then(|| dir.path().join(name));
    // An error begins with the setting, and a command in it needs the original's path.
    let by_setting = |text: String| {
        anyhow!(shipped.keys().fold(text, |text, name| {
            let copy = dir.path().join(name);
            let original =
                file.with_file_name(setting(settings, name).and_then(Value::as_str).unwrap_or(name));
            text.replace(&format!("{}:", copy.display()), &format!("{name}:"))
                .replace(&shell_path(&copy), &shell_path(&original))
        }))
    };

    if let Some((certificate, key)) = copy("tls.user_certificate").zip(copy("tls.user_key")) {
        let paths = Paths { ca: None, pair: Some(Pair { certificate, key }) };
        Security::load(paths).map_err(|error| by_setting(causes::text(&error)))?;
    }
    if let Some(token) = copy("monitor.token_file") {
        pi_net::monitor::check_token_file(&token).map_err(|error| by_setting(causes::text(&error)))?;
    }
    Ok(())
}
