//! The checks of `pi-region generate` on certificates from other CAs than the cluster's.
//! `shipped.rs` refuses the files with which a server would not start.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use pi_auth::pem;
use pi_auth::pki::TrustedCas;
use pi_client::ConfigFile;
use pi_client::settings::Authority;
use pi_cluster_file::layout::{CONFIG, KEYS};
use pi_cluster_file::{Cluster, Gateway, Host};
use pi_runtime::{causes, files, git};
use pi_types::terminal::shell_path;

use crate::setup::bundle::setting;
use crate::setup::{disk, shipped};

/// Refuses a certificate's file with a private key, if the next `git add` could take it.
pub(super) fn check_no_exposed_key(file: &Path, cluster: &Cluster) -> Result<()> {
    // `generate` has yet to write its own rules, and a file elsewhere may be in no repository.
    let dir = files::parent_dir(file).canonicalize()?;
    let is_beside = |path: &Path| path.canonicalize().is_ok_and(|path| path.starts_with(&dir));
    let is_at_risk =
        |path: &PathBuf| !has_rule(file, path) && (is_beside(path) || git::ignores(path).is_some());

    for path in certificate_files(file, cluster).into_iter().filter(is_at_risk) {
        if let Some(refusal) = exposed_key(file, cluster, &path, &pem::read(&path).unwrap_or_default()) {
            bail!(refusal);
        }
    }
    Ok(())
}

/// The files with certificates that the cluster file at `file` or its `config` names.
fn certificate_files(file: &Path, cluster: &Cluster) -> Vec<PathBuf> {
    let named = shipped::certificate_files(cluster).into_iter().filter(|path| Path::new(path).is_relative());
    named.map(|path| file.with_file_name(path)).chain(configured_ca_file(file, cluster)).collect()
}

/// The warnings about the certificates that the cluster file at `file` or its `config` names.
pub(super) fn warnings(file: &Path, cluster: &Cluster) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for path in certificate_files(file, cluster) {
        let text = pem::read(&path).unwrap_or_default();
        warnings.extend(exposed_key(file, cluster, &path, &text));
        warnings.extend(pem::certificates(&path, text.as_bytes()).unwrap_or_default().skipped);
    }

    match configured_ca_file(file, cluster).as_deref().map(TrustedCas::read) {
        Some(Ok(cas)) if cas.has_external_ca() => {
            warnings.extend(cluster.gateways.iter().filter_map(|it| refusal(file, cluster, it, &cas)));
        }
        Some(Err(error)) => {
            warnings.insert(format!("cannot use the CA file of `config`: {}", causes::text(&error)));
        }
        Some(Ok(_)) | None => {}
    }
    warnings
}

/// The CA file that the operator has set in `config`. `generate` itself embeds the cluster's CA.
fn configured_ca_file(file: &Path, cluster: &Cluster) -> Option<PathBuf> {
    let path = file.with_file_name(CONFIG);
    let config = ConfigFile::parse(&disk::read(&path).ok()?).ok()?.config.resolved(&path);
    let Some(Authority::File(ca)) = config.cluster(cluster.name.as_str())?.authority().ok()? else {
        return None;
    };
    Some(ca)
}

/// A warning if clients with these CAs would refuse the gateway's public certificate.
fn refusal(file: &Path, cluster: &Cluster, gateway: &Gateway, cas: &TrustedCas) -> Option<String> {
    let settings = [&gateway.settings, &cluster.gateway_settings];
    let path = settings.into_iter().find_map(|it| setting(it, "tls.user_certificate")?.as_str());
    let path = path.filter(|path| Path::new(path).is_relative())?;

    // On machines, clients may use a name that the cluster file lacks.
    let hosts = [&gateway.host].into_iter().chain(&cluster.gateway_names);
    let names = Vec::from_iter(hosts.filter(|_| cluster.is_in_kubernetes()).map(Host::as_str));
    let cause = cas.check(&pem::read(&file.with_file_name(path)).ok()?, &names).err()?;
    Some(format!("clients would refuse {path}: {cause}"))
}

/// Whether one of the rules that `generate` writes into `.gitignore` covers `path`.
fn has_rule(file: &Path, path: &Path) -> bool {
    path.starts_with(file.with_file_name(KEYS)) || path.extension() == Some("key".as_ref())
}

/// A message if the certificates at `path` come with a private key that could reach Git.
fn exposed_key(file: &Path, cluster: &Cluster, path: &Path, text: &str) -> Option<String> {
    // Outside a repository, count on the rules that `generate` writes.
    let is_ignored = || git::ignores(path).unwrap_or_else(|| has_rule(file, path));
    let is_key = shipped::private_files(cluster).into_iter().any(|key| file.with_file_name(key) == path);
    if is_key || !text.contains("PRIVATE KEY-----") || is_ignored() {
        return None;
    }
    let path = shell_path(path);
    Some(format!(
        "{path} contains a private key, and Git does not ignore it. Split it with `openssl pkey -in {path} -out \
         new.key && openssl crl2pkcs7 -nocrl -certfile {path} | openssl pkcs7 -print_certs -out new.crt`, use \
         new.crt in its place, and keep the key in the directory `keys`. Or move the whole file into `keys`, and \
         name it there. Replace the key if it was ever pushed"
    ))
}
