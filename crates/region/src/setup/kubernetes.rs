//! What `generate` writes for each region in Kubernetes: `secrets.yaml` for kubectl, and
//! `values.yaml` for the chart `deploy/helm/pi-secrets`. This file chooses the Secrets. `secret`
//! and `values` write the YAML, and `defaults` has the settings that servers need in pods.
//!
//! - **Invariant:** the values contain no key. Helm stores them in every release, and users in Git.
//! - **Invariant:** a region's Secrets have no key of another region's nodes, gateways or Jobs.

mod defaults;
mod secret;
mod values;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use pi_auth::Grant;
use pi_auth::pki::Description;
use pi_client::{Connection, KeyFile};
use pi_cluster_file::layout::{KEYS, KeyPaths, ROLLOUT};
use pi_cluster_file::stages::Stages;
use pi_cluster_file::{Cluster, Gateway, Host, Kubernetes, Region};

pub(super) use self::defaults::adapt;
use self::secret::Secret;
use super::bundle::{Bundle, CA_FILE, Program, SEAL_FILE, Server};
use super::certificates::Pem;
use super::disk;
use super::disk::Content;
use super::keys::Keys;
use super::output::Output;
use super::stages::Rotated;

const GENERATED: &str = "Written by `pi-region generate`; do not edit.";

/// A region of a cluster file with its gateways, as one Helm release.
pub(super) struct Release<'a> {
    cluster: &'a Cluster,
    pub region: &'a Region,
    kubernetes: &'a Kubernetes,
    gateway: &'a Gateway,
}

impl<'a> Release<'a> {
    /// One for each region. Empty if the cluster runs on machines.
    pub(super) fn all(cluster: &'a Cluster) -> impl Iterator<Item = Self> {
        cluster.in_kubernetes().map(move |(region, kubernetes)| {
            let gateway = cluster.gateways.iter().find(|gateway| gateway.runs_in(region));
            Self { cluster, region, kubernetes, gateway: gateway.expect("the cluster file is valid") }
        })
    }

    /// Refuses to give the `host` of this region, once it is formed, to another one. Clients that
    /// dial the host would get a certificate without it, and the other region would get its key.
    pub(super) fn check_keeps_host(&self, file: &Path, keys: &Keys) -> Result<()> {
        let service = self.kubernetes.gateway_host();
        if !self.region.formed_record(file).exists() || self.cluster.gateway_names.contains(&service) {
            return Ok(());
        }

        for Gateway { host, .. } in self.cluster.gateways.iter().filter(|it| !it.runs_in(self.region)) {
            ensure!(
                !keys.certified_names(host)?.contains(service.as_str()),
                "{}: {host} is the host of region {name}, but `gateways` gives it to another region, so nothing \
                 was generated. Write {{ host = \"{host}\", region = \"{name}\" }}. If no client of {name} \
                 uses that host, delete {} and its key instead",
                file.display(),
                keys.gateway(host).certificate.display(),
                name = self.region.name
            );
        }
        Ok(())
    }

    /// Writes both files. `trusted` has the CA certificates.
    pub(super) fn write(
        &self,
        output: &mut Output,
        bundles: &[Bundle],
        trusted: &str,
        scraper: Option<&Pem>,
    ) -> Result<()> {
        let gateway = find_server(bundles, &self.gateway.host, Program::Gateway)?;
        let mut nodes = BTreeMap::new();
        for (id, node) in &self.region.nodes {
            nodes.insert(*id, find_server(bundles, &node.host, Program::Node)?);
        }
        let seal_keys = nodes.values().find_map(|node| node.files.get(SEAL_FILE));
        let seal = seal_keys.map(|keys| Secret::of_seal_keys(keys));
        self.warn_if_jobs_are_locked_out(gateway, output);

        let mut secrets = Vec::new();
        for (id, node) in &nodes {
            secrets.push(Secret::of_node(*id, node));
        }
        secrets.extend(seal.clone());
        secrets.push(Secret::new("pi-gateway-keys", gateway.files.clone()));
        secrets.push(Secret::new(ROLLOUT, [("config", self.rollout_config(&output.dir, trusted)?.as_str())]));
        if let Some(scraper) = scraper {
            let files = [
                (CA_FILE, trusted),
                ("scraper-prometheus.crt", scraper.certificate.as_str()),
                ("scraper-prometheus.key", scraper.key.as_str()),
            ];
            secrets.push(Secret::new("pi-scraper", files));
        }

        let name = &self.region.name;
        let values = self.values(gateway, &nodes, seal.as_ref())?;
        let cas = Rotated::Cas.in_files(&gateway.files, &output.dir)?;
        output.write(&format!("{name}/secrets.yaml"), &self.secrets_yaml(&secrets, &cas)?, Content::Key)?;
        output.write(&format!("{name}/values.yaml"), &values, Content::Public)
    }

    /// The text of `secrets.yaml`. It has no Namespace object, because `kubectl delete -f` would
    /// delete the volumes with it.
    fn secrets_yaml(&self, secrets: &[Secret], cas: &Stages) -> Result<String> {
        let annotations =
            cas.0.iter().map(|(id, stage)| (format!("{}{id}", Kubernetes::CA_ANNOTATION), *stage));
        let annotations = serde_json::to_string(&Stages(annotations.collect()))?;

        let mut text = format!("# Contains private keys. {GENERATED}\n");
        for secret in secrets {
            text += &secret.to_yaml(self.kubernetes.namespace(), &annotations);
        }
        Ok(text)
    }

    /// The Jobs trust only the cluster's CA, and a gateway prefers the certificate for users.
    fn warn_if_jobs_are_locked_out(&self, gateway: &Server, output: &Output) {
        let pem = gateway.files.get("tls.user_certificate");
        let Some(certificate) = pem.and_then(|pem| Description::first(pem)) else { return };

        let host = self.kubernetes.gateway_host();
        let wildcard = format!("*.{}.svc", self.kubernetes.namespace());
        if certificate.names.contains(host.as_str()) || certificate.names.contains(&wildcard) {
            output.warnings.add(format!(
                "tls.user_certificate is valid for {host}, which the chart's Jobs dial. Unless the \
                 cluster's CA signed it, no upgrade reaches a node. Get a certificate without that name \
                 (/usr/share/doc/pi-secrets/operating/kubernetes-keys.md)"
            ));
        }
    }

    /// The Jobs' credential with their connection settings. Creates it if it is missing.
    fn rollout_config(&self, dir: &Path, trusted: &str) -> Result<String> {
        let path = KeyPaths { dir: dir.join(KEYS) }.job_credential(&self.region.name);
        if !path.exists() {
            disk::create_dir(pi_runtime::files::parent_dir(&path))?;
            KeyFile::generate(ROLLOUT.parse()?, Grant::Operator)?.write_outside_git(&path)?;
        }

        let mut credential = KeyFile::read(&path)?;
        credential.connection = Some(Connection {
            server: self.kubernetes.gateway_host().with_port(self.gateway.port),
            cluster_name: self.cluster.name.to_string(),
            certificate_authority_data: Some(trusted.to_owned()),
            region: Some(self.region.name.to_string()),
        });
        Ok(credential.to_yaml()?.to_string())
    }
}

fn find_server<'b>(bundles: &'b [Bundle], host: &Host, program: Program) -> Result<&'b Server> {
    let mut servers = bundles.iter().filter(|it| it.host == host.as_str()).flat_map(|it| &it.servers);
    servers.find(|it| it.program == program).with_context(|| format!("{host} has no {}", program.name()))
}
