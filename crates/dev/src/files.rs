//! The files of a cluster: `cluster.json`, each process's configuration, and the user's `config` for `pi`. Its
//! certificates are `pki.rs`'s.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::credentials::{self, Keys};
use crate::pki;
use crate::process::{Process, Role, binary};
use crate::registry;
use crate::spec::{NODE_PORTS_MAX, Spec, is_free};

/// The cluster's name in every configuration.
pub(crate) const CLUSTER: &str = "pi-dev";
/// The tenant of the context that `pi` uses.
pub(crate) const TENANT: &str = "acme";

/// What `cluster.json` holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) spec: Spec,
    pub(crate) processes: Vec<Process>,
    /// Whether each region's Raft group was formed. Never done twice: on lost data that would make a second cluster.
    pub(crate) bootstrapped: bool,
    /// Whether the regions were told of the tenant's credential. Never done twice: it may have been changed since.
    #[serde(default)]
    pub(crate) tenant_known: bool,
    /// The credentials of the first so many kubelets of each region were told to it. Never done twice, either.
    #[serde(default)]
    pub(crate) kubelets_known: u64,
}

impl State {
    /// Reads what an earlier `up` left, if there was one.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join("cluster.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let mut state: Self = serde_json::from_slice(&text).with_context(|| {
            format!("{} does not look like pi-dev's; remove the directory", path.display())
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
            for node in 1..=spec.nodes {
                let (client, raft) = spec.node_ports(at, node);
                processes.push(Process {
                    role: Role::Region,
                    region: region.to_string(),
                    node,
                    address: format!("127.0.0.1:{client}"),
                    raft_address: format!("127.0.0.1:{raft}"),
                    dir: spec.dir.join(region.as_str()).join(node.to_string()),
                    pid: None,
                    program: spec.region_program.clone(),
                    started: None,
                });
            }
        }
        for gateway in 0..spec.gateways {
            let number = gateway + 1;
            processes.push(Process {
                role: Role::Gateway,
                region: String::new(),
                node: number as u64,
                address: format!("127.0.0.1:{}", spec.gateway_port(gateway)),
                raft_address: String::new(),
                dir: spec.dir.join("gateway").join(number.to_string()),
                pid: None,
                program: spec.gateway_program.clone(),
                started: None,
            });
        }
        let mut state = Self { spec, processes, bootstrapped: false, tenant_known: false, kubelets_known: 0 };
        for process in &state.processes {
            fs::create_dir_all(&process.dir)?;
        }
        state.secure()?;
        state.write_configs()?;
        state.add_kubelets(state.spec.kubelets)?;
        Ok(state)
    }

    /// How many kubelets each region has.
    pub(crate) fn kubelets(&self) -> u64 {
        let numbers = self.processes.iter().filter(|p| p.role == Role::Kubelet).map(|p| p.node);
        numbers.max().unwrap_or(0)
    }

    /// Lays out what each region lacks to so many kubelets, and writes their configuration. It lacks them when it is new, when
    /// a version made it that had none, or when `up` asks for more.
    pub(crate) fn add_kubelets(&mut self, kubelets: u64) -> Result<()> {
        let first = self.kubelets() + 1;
        for region in self.spec.regions.clone() {
            for number in first..=kubelets {
                let mut kubelet = Process {
                    role: Role::Kubelet,
                    region: region.to_string(),
                    node: number,
                    address: String::new(),
                    raft_address: String::new(),
                    dir: PathBuf::new(),
                    pid: None,
                    program: None,
                    started: None,
                };
                kubelet.dir = self.spec.dir.join(kubelet.name());
                fs::create_dir_all(&kubelet.dir)?;
                fs::write(kubelet.config(), self.kubelet_config(&kubelet)?)?;
                self.processes.push(kubelet);
            }
        }
        self.spec.kubelets = self.kubelets();
        Ok(())
    }

    /// Makes keys that are missing, and certificates that are or are about to expire. A cluster of a version that made none
    /// gets its first, and configuration that names them.
    pub(crate) fn secure(&self) -> Result<()> {
        let mut is_first = credentials::operator(&self.spec.dir)?.is_none();
        credentials::make_operator(&self.spec.dir)?;
        if let Some(ca) = self.ca() {
            is_first |= !ca.exists();
            pki::ensure(&self.spec.dir, &self.processes)?;
        }
        for region in &self.spec.regions {
            let region = region.as_str();
            let files = [
                (self.seal_keys(region), ["seal", "key-file"]),
                (self.names_key(region), ["audit", "names-key"]),
            ];
            for (file, command) in files.into_iter().filter(|(file, _)| !file.exists()) {
                is_first = true;
                let made = Command::new(binary("pi-region")?).args(command).arg(&file).output()?;
                let said = String::from_utf8_lossy(&made.stderr).into_owned();
                ensure!(made.status.success(), "pi-region {} failed for {region}: {said}", command.join(" "));
            }
        }
        if is_first { self.write_configs() } else { Ok(()) }
    }

    /// The file with the keys that a region's seeds are wrapped with, one for all of its nodes.
    fn seal_keys(&self, region: &str) -> PathBuf {
        self.spec.dir.join("keys").join(format!("seal-{region}"))
    }

    /// The key under which all nodes of a region name secrets in their audit trails.
    fn names_key(&self, region: &str) -> PathBuf {
        self.spec.dir.join("keys").join(format!("audit-names-{region}.key"))
    }

    /// The certificate of the authority that everybody's comes from; `None` in plaintext.
    pub(crate) fn ca(&self) -> Option<PathBuf> {
        (!self.spec.insecure_plaintext).then(|| pki::ca(&self.spec.dir))
    }

    fn write_configs(&self) -> Result<()> {
        let operator = credentials::make_operator(&self.spec.dir)?;
        let tenant = credentials::make_tenant(&self.spec.dir, TENANT)?;
        for process in &self.processes {
            let text = match process.role {
                Role::Region => self.node_config(process, &operator),
                Role::Gateway => self.gateway_config(process),
                Role::Kubelet => self.kubelet_config(process)?,
            };
            fs::write(process.config(), text)?;
        }
        self.write_user_config(&operator, &tenant)
    }

    /// Lays out one more node of a region, with its configuration and certificate, on ports that none of the region's has.
    pub(crate) fn new_node(&self, region: &str, node: u64) -> Result<Process> {
        let at = self.spec.regions.iter().position(|it| it.as_str() == region);
        let at = at.with_context(|| format!("the cluster has no region {region}"))?;
        let taken = |port: u16| {
            let address = format!("127.0.0.1:{port}");
            !is_free(port + self.spec.behind)
                || self.processes.iter().any(|process| process.address == address)
        };
        let mut slots = (1..=NODE_PORTS_MAX).map(|slot| self.spec.node_ports(at, slot));
        let (client, raft) = slots.find(|(client, _)| !taken(*client)).with_context(|| {
            format!("{region} has {NODE_PORTS_MAX} nodes, as many as there are ports for")
        })?;
        let process = Process {
            role: Role::Region,
            region: region.to_owned(),
            node,
            address: format!("127.0.0.1:{client}"),
            raft_address: format!("127.0.0.1:{raft}"),
            dir: self.spec.dir.join(region).join(node.to_string()),
            pid: None,
            program: self.spec.region_program.clone(),
            started: None,
        };
        fs::create_dir_all(&process.dir)?;
        if self.ca().is_some() {
            pki::ensure(&self.spec.dir, std::slice::from_ref(&process))?;
        }
        let operator = credentials::make_operator(&self.spec.dir)?;
        fs::write(process.config(), self.node_config(&process, &operator))?;
        Ok(process)
    }

    fn node_config(&self, node: &Process, operator: &Keys) -> String {
        let seal = format!(
            "\n[seal]\nprovider = \"key-file\"\npath = \"{}\"\n",
            self.seal_keys(&node.region).display()
        );
        let sections = self.tls_config(node) + &operator.operator_config() + &seal;
        region_config(node, &self.spec, &sections, &self.names_key(&node.region))
    }

    /// The lines of a process's configuration about TLS.
    fn tls_config(&self, process: &Process) -> String {
        let Some(ca) = self.ca() else { return "insecure_plaintext = true\n".to_owned() };
        let pair = pki::pair(&self.spec.dir, process);
        format!(
            "\n[tls]\nca = \"{}\"\ncertificate = \"{}\"\nkey = \"{}\"\n",
            ca.display(),
            pair.certificate.display(),
            pair.key.display()
        )
    }

    pub(crate) fn gateway_config(&self, gateway: &Process) -> String {
        let mut text = format!("listen = \"{}\"\n{}", gateway.address, self.tls_config(gateway));
        for region in &self.spec.regions {
            let seeds: Vec<String> = self
                .processes
                .iter()
                .filter(|process| process.role == Role::Region && process.region == region.as_str())
                .map(|process| format!("\"{}\"", process.address))
                .collect();
            let _ = write!(text, "\n[[regions]]\nname = \"{region}\"\nseeds = [{}]\n", seeds.join(", "));
        }
        text
    }

    /// Its credential is made, too, where there is none.
    fn kubelet_config(&self, kubelet: &Process) -> Result<String> {
        let machine = kubelet.machine().context("a kubelet has a machine")?;
        credentials::make_kubelet(&self.spec.dir, &machine, &kubelet.region)?;
        let gateways: Vec<String> = self.gateways().iter().map(|address| format!("\"{address}\"")).collect();
        let security = match self.ca() {
            Some(ca) => format!("ca = \"{}\"", ca.display()),
            None => "insecure_plaintext = true".to_owned(),
        };
        let pki = registry_pki(&self.spec.dir);
        let registry_ca = pki.join(pi_auth::pki::CA_CERTIFICATE_FILE);
        if !registry_ca.exists() {
            registry::authority(&pki)?;
        }
        Ok(format!(
            "cluster = \"{CLUSTER}\"\nregion = \"{region}\"\nnode_name = \"{machine}\"\n\
             gateways = [{gateways}]\ndata_dir = \"{data}\"\ncredential = \"{credential}\"\n{security}\n\n\
             [pull]\nregistry_ca = \"{registry_ca}\"\n",
            region = kubelet.region,
            gateways = gateways.join(", "),
            data = kubelet.dir.join("data").display(),
            credential = credentials::kubelet_file(&self.spec.dir, &machine).display(),
            registry_ca = registry_ca.display(),
        ))
    }

    /// The addresses of all gateways.
    pub(crate) fn gateways(&self) -> Vec<String> {
        self.processes.iter().filter(|p| p.role == Role::Gateway).map(|p| p.address.clone()).collect()
    }

    /// `DIR/config`, which `PI_CONFIG` may name: context `tenant`, current, and context `operator`, which
    /// operators' commands use.
    fn write_user_config(&self, operator: &Keys, tenant: &Keys) -> Result<()> {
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
            tenant = tenant.user_config().as_str(),
            operator = operator.user_config().as_str(),
        ));
        let path = self.spec.dir.join("config");
        let _ = fs::remove_file(&path);
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
    }
}

/// The authority of registries that the demonstration starts: kubelets know it from their own start on.
pub(crate) fn registry_pki(dir: &Path) -> PathBuf {
    dir.join("registry-pki")
}

fn region_config(node: &Process, spec: &Spec, sections: &str, names_key: &Path) -> String {
    let tokens = if spec.insecure_tokens { "insecure_tokens = \"loopback-only\"\n" } else { "" };
    format!(
        "cluster = \"{CLUSTER}\"\nregion = \"{region}\"\nnode_id = {id}\ndata_dir = \"{data}\"\n\
         client_listen = \"{client_listen}\"\nraft_listen = \"{raft_listen}\"\n\
         client_address = \"{client}\"\nraft_address = \"{raft}\"\n{tokens}{sections}\n\
         # Half of this is reserved on each node.\n[disk]\nfloor_bytes = 67108864\n\
         # Room for two of these is reserved, too.\n[audit]\nsegment_bytes = 8388608\n\
         names_key = \"{names_key}\"\n",
        region = node.region,
        id = node.node,
        data = node.dir.join("data").display(),
        client_listen = spec.listen(&node.address),
        raft_listen = spec.listen(&node.raft_address),
        client = node.address,
        raft = node.raft_address,
        names_key = names_key.display(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster of one gateway, as far as kubelets look at it. `spec` lies in `dir`.
    fn state(spec: Spec) -> State {
        let gateway = |number: u64| Process {
            role: Role::Gateway,
            region: String::new(),
            node: number,
            address: format!("127.0.0.1:{}", 20_000 + number - 1),
            raft_address: String::new(),
            dir: spec.dir.join("gateway").join(number.to_string()),
            pid: None,
            program: None,
            started: None,
        };
        let processes = vec![gateway(1), gateway(2)];
        State { spec, processes, bootstrapped: true, tenant_known: true, kubelets_known: 0 }
    }

    #[test]
    fn a_kubelet_is_told_its_machine_its_gateways_its_credential_and_whom_to_trust() {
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
    fn further_kubelets_are_added_to_a_cluster_and_none_is_laid_out_twice() {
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
    fn a_cluster_that_an_earlier_version_made_is_to_have_a_kubelet_in_each_region() {
        let dir = tempfile::tempdir().unwrap();
        let json = r#"{"spec": {"regions": ["us-central1"], "nodes": 3, "gateways": 1, "base_port": 7400,
            "region_settings": [], "gateway_settings": []}, "processes": [], "bootstrapped": true}"#;
        fs::write(dir.path().join("cluster.json"), json).unwrap();
        let state = State::load(dir.path()).unwrap().unwrap();
        assert_eq!((state.kubelets(), state.kubelets_known, state.spec.kubelets), (0, 0, 1));
    }
}
