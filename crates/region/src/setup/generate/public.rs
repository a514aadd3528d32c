//! The warnings of `pi-region generate` about certificates from other CAs than the cluster's.
//! `shipped.rs` refuses the files with which a server would not start.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use pi_auth::pem;
use pi_auth::pki::TrustedCas;
use pi_client::ConfigFile;
use pi_client::settings::Authority;
use pi_cluster_file::layout::{CONFIG, KEYS};
use pi_cluster_file::{Cluster, Gateway, Host};
use pi_runtime::{causes, git};
use pi_types::terminal::shell_path;

use crate::setup::bundle::setting;
use crate::setup::{disk, shipped};

/// The warnings about the certificates that the cluster file at `file` or its `config` names.
pub(super) fn warnings(file: &Path, cluster: &Cluster) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    let ca_file = configured_ca_file(file, cluster);
    let named = shipped::certificate_files(cluster).into_iter().filter(|path| Path::new(path).is_relative());
    for path in named.map(|path| file.with_file_name(path)).chain(ca_file.clone()) {
        let text = pem::read(&path).unwrap_or_default();
        warnings.extend(exposed_key(file, cluster, &path, &text));
        warnings.extend(pem::skipped(&path, text.as_bytes()));
    }

    match ca_file.as_deref().map(TrustedCas::read) {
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

/// A warning if the certificates at `path` come with a private key that could reach Git.
fn exposed_key(file: &Path, cluster: &Cluster, path: &Path, text: &str) -> Option<String> {
    // Outside a repository, count on the rules that `generate` writes.
    let has_rule = || path.starts_with(file.with_file_name(KEYS)) || path.extension() == Some("key".as_ref());
    let is_key = shipped::private_files(cluster).into_iter().any(|key| file.with_file_name(key) == path);
    if is_key || !text.contains("PRIVATE KEY-----") || git::ignores(path).unwrap_or_else(has_rule) {
        return None;
    }
    let path = shell_path(path);
    Some(format!(
        "{path} contains a private key, and Git does not ignore it. Split it with `openssl pkey -in {path} -out \
         new.key && openssl crl2pkcs7 -nocrl -certfile {path} | openssl pkcs7 -print_certs -out new.crt`, use \
         new.crt in its place, and keep the key in the directory `keys`. Replace the key if it was ever pushed"
    ))
}
