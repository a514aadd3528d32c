//! Writes a cluster's files: `cluster.json`, each process's configuration, and the user's `config`
//! for `pi`. Certificates come from `pki.rs`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::ports::is_free;
use crate::process::{Process, Role, run_offline};
use crate::spec::{CLUSTER, NODE_PORTS_MAX, Spec};
use crate::{credentials, pki};

/// The tenant of the context that `pi` uses.
pub(crate) const TENANT: &str = "acme";

/// The content of `cluster.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) spec: Spec,
    pub(crate) processes: Vec<Process>,
    /// Whether the Raft groups were bootstrapped. This happens only once: after data loss, another
    /// bootstrap would create a second cluster.
    pub(crate) bootstrapped: bool,
    /// Whether the tenant's credential was registered. This happens only once, because the user may
    /// change the credential later.
    #[serde(default)]
    pub(crate) tenant_known: bool,
    /// How many kubelets per region have a registered credential. Each is registered only once.
    #[serde(default)]
    pub(crate) kubelets_known: u64,
}

impl State {
    /// Reads `cluster.json`, if it exists.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join("cluster.json");
        let text = match pi_runtime::files::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let mut state: Self = serde_json::from_slice(&text).with_context(|| {
            format!(
                "{} is not a valid pi-dev state file. Delete the directory that contains it",
                path.display()
            )
        })?;
        state.spec.dir = dir.to_path_buf();
        Ok(Some(state))
    }

    pub(crate) fn save(&self) -> Result<()> {
        let path = self.spec.dir.join("cluster.json");
        let next = self.spec.dir.join("cluster.json.next");
        fs::write(&next, serde_json::to_vec_pretty(self)?)?;
        fs::rename(&next, &path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Lays out the processes of a new cluster and writes their configuration.
    pub(crate) fn create(spec: Spec) -> Result<Self> {
        let mut processes = Vec::new();
        for (at, region) in spec.regions.iter().enumerate() {
            processes
                .extend((1..=spec.nodes).map(|id| node(&spec, region.as_str(), id, spec.node_ports(at, id))));
        }

        for (number, port) in (1..).zip(spec.base_port..).take(spec.gateways) {
            processes
                .push(Process { address: address(port), ..Process::new(&spec, Role::Gateway, "", number) });
        }

        let mut state = Self { spec, processes, bootstrapped: false, tenant_known: false, kubelets_known: 0 };
        state.create_keys()?;
        state.write_configs()?;
        state.add_kubelets(state.spec.kubelets)?;
        Ok(state)
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(move |process| process.role == role)
    }

    pub(crate) fn nodes(&self, region: &str) -> Vec<&Process> {
        self.with_role(Role::Region).filter(|node| node.region == region).collect()
    }

    /// How many kubelets each region has.
    pub(crate) fn kubelets(&self) -> u64 {
        self.with_role(Role::Kubelet).map(|kubelet| kubelet.node).max().unwrap_or(0)
    }

    /// Adds kubelets until each region has `kubelets` of them, and writes their configuration.
    pub(crate) fn add_kubelets(&mut self, kubelets: u64) -> Result<()> {
        let first = self.kubelets() + 1;
        for region in self.spec.regions.clone() {
            for number in first..=kubelets {
                let kubelet = Process::new(&self.spec, Role::Kubelet, region.as_str(), number);
                self.write_config(&kubelet)?;
                self.processes.push(kubelet);
            }
        }
        self.spec.kubelets = self.kubelets();
        Ok(())
    }

    /// Creates the keys that an interrupted first `up` has not created yet.
    fn create_keys(&self) -> Result<()> {
        credentials::make_operator(&self.spec.dir)?;
        for region in &self.spec.regions {
            let files = ["seal key-file", "audit names-key"].into_iter().zip(self.key_files(region.as_str()));
            for (command, file) in files.filter(|(_, file)| !file.exists()) {
                run_offline(command, &[file.as_ref()], region.as_str())?;
            }
        }
        self.ensure_certificates()
    }

    /// Creates missing certificates, and renews expiring ones.
    pub(crate) fn ensure_certificates(&self) -> Result<()> {
        if self.spec.insecure_plaintext { Ok(()) } else { pki::ensure(&self.spec.dir, &self.processes) }
    }

    /// The key files that a region's nodes share: the seal key, and the key for audit trail names.
    fn key_files(&self, region: &str) -> [PathBuf; 2] {
        let keys = self.spec.dir.join("keys");
        [keys.join(format!("seal-{region}")), keys.join(format!("audit-names-{region}.key"))]
    }

    /// The PEM file of the cluster's CA; `None` in plaintext.
    pub(crate) fn ca(&self) -> Option<PathBuf> {
        (!self.spec.insecure_plaintext).then(|| pki::ca(&self.spec.dir))
    }

    fn write_configs(&self) -> Result<()> {
        self.processes.iter().try_for_each(|process| self.write_config(process))?;
        self.write_user_config()
    }

    pub(crate) fn write_config(&self, process: &Process) -> Result<()> {
        let text = match process.role {
            Role::Region => self.node_config(process)?,
            Role::Gateway => self.gateway_config(process),
            Role::Kubelet => self.kubelet_config(process)?,
        };
        fs::create_dir_all(&process.dir)?;
        Ok(fs::write(process.config(), text)?)
    }

    /// Chooses unused ports for a new node, and writes its certificate and configuration.
    pub(crate) fn new_node(&self, region: &str, id: u64) -> Result<Process> {
        let at = self.spec.regions.iter().position(|name| name.as_str() == region);
        let at = at.with_context(|| format!("the cluster has no region {region}"))?;
        let is_assigned = |port| self.processes.iter().any(|process| process.address == address(port));
        let ports = (1..=NODE_PORTS_MAX)
            .map(|slot| self.spec.node_ports(at, slot))
            .find(|(client, _)| is_free(client + self.spec.behind) && !is_assigned(*client))
            .with_context(|| {
                format!(
                    "cannot add a node to {region}: no free ports. pi-dev reserves ports for at most \
                     {NODE_PORTS_MAX} nodes per region"
                )
            })?;
        let process = node(&self.spec, region, id, ports);
        if self.ca().is_some() {
            pki::ensure(&self.spec.dir, std::slice::from_ref(&process))?;
        }

        self.write_config(&process)?;
        Ok(process)
    }

    fn node_config(&self, process: &Process) -> Result<String> {
        let Process { region, node, address, raft_address, dir, .. } = process;
        let client_listen = self.spec.listen(address)?;
        let raft_listen = self.spec.listen(raft_address)?;
        let tokens = if self.spec.insecure_tokens { "insecure_tokens = \"loopback-only\"\n" } else { "" };
        let dir = dir.display();
        let tls = self.tls_config(process);
        let operator = credentials::make_operator(&self.spec.dir)?;
        let access_key = operator.access_key_id;
        let public_key = operator.secret_key.public_key();
        let [seal_keys, names_key] = self.key_files(region).map(|file| file.display().to_string());
        Ok(format!(
            "cluster = \"{CLUSTER}\"\nregion = \"{region}\"\nnode_id = {node}\ndata_dir = \"{dir}/data\"\n\
             client_listen = \"{client_listen}\"\nraft_listen = \"{raft_listen}\"\n\
             client_address = \"{address}\"\nraft_address = \"{raft_address}\"\n{tokens}{tls}\n\
             [operator]\naccess_key_id = \"{access_key}\"\npublic_key = \"{public_key}\"\n\n\
             [seal]\nprovider = \"key-file\"\npath = \"{seal_keys}\"\n\n\
             # Half of this is reserved on each node.\n[disk]\nfloor_bytes = 67108864\n\
             # Room for two of these is reserved, too.\n[audit]\nsegment_bytes = 8388608\n\
             names_key = \"{names_key}\"\n"
        ))
    }

    fn tls_config(&self, process: &Process) -> String {
        let Some(ca) = self.ca() else { return "insecure_plaintext = true\n".to_owned() };
        let pair = pki::pair(&self.spec.dir, &process.name());
        let ca = ca.display();
        let certificate = pair.certificate.display();
        let key = pair.key.display();
        format!("\n[tls]\nca = \"{ca}\"\ncertificate = \"{certificate}\"\nkey = \"{key}\"\n")
    }

    fn gateway_config(&self, gateway: &Process) -> String {
        let mut text = format!("listen = \"{}\"\n{}", gateway.address, self.tls_config(gateway));
        for region in &self.spec.regions {
            let contacts: Vec<_> = self.nodes(region.as_str()).iter().map(|node| &node.address).collect();
            text += &format!("\n[[regions]]\nname = \"{region}\"\nseeds = {contacts:?}\n");
        }
        text
    }

    /// Also creates the kubelet's credential and the demo registry's CA if they are missing.
    fn kubelet_config(&self, kubelet: &Process) -> Result<String> {
        let machine = kubelet.machine().context("the kubelet has no machine name")?;
        credentials::make_kubelet(&self.spec.dir, &machine, &kubelet.region)?;
        let security = match self.ca() {
            Some(ca) => format!("ca = \"{}\"", ca.display()),
            None => "insecure_plaintext = true".to_owned(),
        };

        let pki = pki::registry_dir(&self.spec.dir);
        let registry_ca = pki.join(pi_auth::pki::CA_CERTIFICATE_FILE);
        if !registry_ca.exists() {
            pki::issue_for_registry(&pki)?;
        }

        Ok(format!(
            "cluster = \"{CLUSTER}\"\nregion = \"{region}\"\nnode_name = \"{machine}\"\n\
             gateways = {gateways:?}\ndata_dir = \"{data}\"\ncredential = \"{credential}\"\n{security}\n\n\
             [pull]\nregistry_ca = \"{registry_ca}\"\n",
            region = kubelet.region,
            gateways = self.gateways(),
            data = kubelet.dir.join("data").display(),
            credential = credentials::kubelet_file(&self.spec.dir, &machine).display(),
            registry_ca = registry_ca.display(),
        ))
    }

    pub(crate) fn gateways(&self) -> Vec<String> {
        self.with_role(Role::Gateway).map(|p| p.address.clone()).collect()
    }

    /// Writes `DIR/config` for `PI_CONFIG`, with the contexts `tenant` (current) and `operator`.
    fn write_user_config(&self) -> Result<()> {
        let server = self.gateways().join(",");
        let region = &self.spec.regions[0];
        let security = match self.ca() {
            Some(ca) => format!("certificate-authority: \"{}\"", ca.display()),
            None => "insecure-plaintext: true".to_owned(),
        };

        let text = Zeroizing::new(format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: tenant\noperator-context: operator\n\
             clusters:\n- name: {CLUSTER}\n  cluster:\n    server: \"{server}\"\n    {security}\n\
             contexts:\n\
             - name: tenant\n  context:\n    cluster: {CLUSTER}\n    user: tenant\n    region: {region}\n\
             - name: operator\n  context:\n    cluster: {CLUSTER}\n    user: operator\n    region: {region}\n\
             users:\n\
             - name: tenant\n  user:\n{tenant}- name: operator\n  user:\n{operator}",
            tenant = credentials::make_tenant(&self.spec.dir, TENANT)?.user_config().as_str(),
            operator = credentials::make_operator(&self.spec.dir)?.user_config().as_str(),
        ));

        let path = self.spec.dir.join("config");
        let _ = fs::remove_file(&path);
        Ok(pi_runtime::files::create_key(&path, text.as_bytes())?)
    }
}

fn node(spec: &Spec, region: &str, id: u64, (client, raft): (u16, u16)) -> Process {
    let process = Process::new(spec, Role::Region, region, id);
    Process { address: address(client), raft_address: address(raft), ..process }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster of two gateways and no nodes, which is enough to configure kubelets.
    fn state(spec: Spec) -> State {
        let gateway = |number, port| Process {
            address: address(port),
            ..Process::new(&spec, Role::Gateway, "", number)
        };
        let processes = vec![gateway(1, 20_000), gateway(2, 20_001)];
        State { spec, processes, bootstrapped: true, tenant_known: true, kubelets_known: 0 }
    }

    #[test]
    fn a_kubelet_config_names_machine_gateways_credential_and_cas() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = state(Spec::new(dir.path()));
        state.add_kubelets(1).unwrap();
        let config = fs::read_to_string(dir.path().join("eu-west1/kubelet/config.toml")).unwrap();
        let expected = r#"cluster = "pi-dev"
region = "eu-west1"
node_name = "eu-west1-1"
gateways = ["127.0.0.1:20000", "127.0.0.1:20001"]
data_dir = "DIR/eu-west1/kubelet/data"
credential = "DIR/keys/kubelet-eu-west1-1.yaml"
ca = "DIR/pki/ca.crt"

[pull]
registry_ca = "DIR/registry-pki/ca.crt"
"#;
        let dir = dir.path().display().to_string();
        assert_eq!(config, expected.replace("DIR", &dir));
        let key = fs::read_to_string(format!("{dir}/keys/kubelet-eu-west1-1.yaml")).unwrap();
        assert!(
            key.starts_with("kind: Credential\n") && key.ends_with("kubelet: eu-west1-1\nregion: eu-west1\n")
        );

        let kubelet = state.processes.last().unwrap();
        assert_eq!((kubelet.name().as_str(), kubelet.address.as_str()), ("eu-west1/kubelet", ""));
        state.spec.insecure_plaintext = true;
        let config = state.kubelet_config(kubelet).unwrap();
        assert!(config.contains("\ninsecure_plaintext = true\n") && !config.contains("\nca = "), "{config}");
    }

    #[test]
    fn adding_kubelets_is_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = state(Spec { kubelets: 0, ..Spec::new(dir.path()) });
        state.add_kubelets(1).unwrap();
        state.add_kubelets(1).unwrap();
        state.add_kubelets(2).unwrap();
        let names: Vec<String> =
            state.processes.iter().filter(|p| p.role == Role::Kubelet).map(Process::name).collect();
        assert_eq!(
            names,
            ["us-central1/kubelet", "eu-west1/kubelet", "us-central1/kubelet-2", "eu-west1/kubelet-2"]
        );
        let machines: Vec<String> = state.processes.iter().filter_map(Process::machine).collect();
        assert_eq!(machines, ["us-central1-1", "eu-west1-1", "us-central1-2", "eu-west1-2"]);
        assert_eq!((state.kubelets(), state.spec.kubelets), (2, 2));
        state.save().unwrap();
        assert_eq!(State::load(dir.path()).unwrap().unwrap().processes, state.processes);
    }

    #[test]
    fn an_older_cluster_defaults_to_one_kubelet_per_region() {
        let dir = tempfile::tempdir().unwrap();
        let json = r#"{"spec": {"regions": ["us-central1"], "nodes": 3, "gateways": 1, "base_port": 7400,
            "region_settings": [], "gateway_settings": []}, "processes": [], "bootstrapped": true}"#;
        fs::write(dir.path().join("cluster.json"), json).unwrap();
        let state = State::load(dir.path()).unwrap().unwrap();
        assert_eq!((state.kubelets(), state.kubelets_known, state.spec.kubelets), (0, 0, 1));
    }
}
