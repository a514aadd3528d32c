//! Starts, inspects and stops a local cluster. Tests also kill and restart single processes here.

mod scale;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{CallOptions, Client, Credential, Pair, admin, nodes};
use pi_types::RegionName;
use pi_types::terminal::shell_path;
use rustix::process::Signal;
use serde::Serialize;

use crate::credentials::{self, Keys};
use crate::files::{State, TENANT};
use crate::pki;
use crate::ports::{ReservedPorts, is_free};
use crate::process::{Lock, Process, Role, run_offline};
use crate::spec::Spec;
use crate::wait::pause;

/// Startup timeout. It is generous, because the machine may be busy compiling.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Receives a line for each step of a start.
type OnStep<'a> = &'a mut (dyn FnMut(&str) + Send);

/// A cluster of processes on this machine. Dropping it leaves them running.
pub struct Cluster {
    state: State,
    /// `None` if the file is lost. The cluster can then still be stopped.
    operator: Option<Keys>,
    /// Keeps the ports that `up` chose for a new cluster reserved until this value is dropped.
    _ports: Option<ReservedPorts>,
}

/// One process in the output of `pi-dev status -o json`.
#[derive(Clone, Debug, Serialize)]
pub struct ProcessStatus {
    /// `region`, `gateway` or `kubelet`.
    pub role: Role,
    /// The region; empty for a gateway.
    pub region: String,
    /// A node's id, or a gateway's or kubelet's number.
    pub node: u64,
    /// The process id; null if the process is not running.
    pub pid: Option<u32>,
    /// The client address; empty for a kubelet.
    pub address: String,
    /// Whether the process is its region's leader.
    pub leader: bool,
}

impl Cluster {
    /// Creates a cluster, or restarts the stopped processes of an existing one. Waits until every
    /// region serves through every gateway and every kubelet's machine is ready.
    pub async fn up(mut spec: Spec, progress: OnStep<'_>) -> Result<Self> {
        spec.check()?;
        std::fs::create_dir_all(&spec.dir)
            .with_context(|| format!("cannot create {}", spec.dir.display()))?;
        spec.dir = spec.dir.canonicalize()?;
        let _lock = Lock::take(&spec.dir)?;

        let stored = State::load(&spec.dir)?;
        let ports = if stored.is_none() && spec.base_port == 0 { Some(spec.reserve_ports()?) } else { None };
        let state = match stored {
            Some(state) => resume(state, &spec, progress)?,
            None => create(spec, progress)?,
        };

        let operator = credentials::operator(&state.spec.dir)?;
        let mut cluster = Self { state, operator, _ports: ports };

        // `cluster.json` records each finished step, so that an interrupted `up` can continue.
        cluster.start_stopped(&[Role::Region, Role::Gateway], progress)?;
        if !cluster.state.bootstrapped {
            for region in cluster.state.spec.regions.clone() {
                progress(&format!("forming {region}"));
                cluster.bootstrap(region.as_str()).await?;
            }
            cluster.state.bootstrapped = true;
            cluster.state.save()?;
        }

        cluster.await_regions(progress).await?;
        if !cluster.state.tenant_known {
            progress(&format!("creating the credential of tenant {TENANT}"));
            cluster.tenant_keys(TENANT).await?;
            cluster.state.tenant_known = true;
            cluster.state.save()?;
        }

        cluster.kubelets_up(progress).await?;
        Ok(cluster)
    }

    fn start_stopped(&mut self, roles: &[Role], progress: OnStep<'_>) -> Result<()> {
        for at in 0..self.state.processes.len() {
            let process = &self.state.processes[at];
            if roles.contains(&process.role) && !process.alive() {
                progress(&format!("starting {}", process.name()));
                self.start_at(at)?;
            }
        }
        Ok(())
    }

    /// Registers the kubelets' credentials and starts the kubelets. The regions must be serving.
    async fn kubelets_up(&mut self, progress: OnStep<'_>) -> Result<()> {
        if self.state.kubelets_known < self.state.kubelets() {
            for kubelet in
                self.state.with_role(Role::Kubelet).filter(|kubelet| kubelet.node > self.state.kubelets_known)
            {
                let node_name = kubelet.machine().context("the kubelet has no machine name")?;
                let keys = credentials::make_kubelet(&self.state.spec.dir, &node_name, &kubelet.region)?;
                let grant = WireGrant::Kubelet(admin::KubeletGrant { node_name });
                self.create_credential(&kubelet.region, &keys, grant, &kubelet.name()).await?;
            }
            self.state.kubelets_known = self.state.kubelets();
            self.state.save()?;
        }

        self.start_stopped(&[Role::Kubelet], progress)?;
        for kubelet in self.state.with_role(Role::Kubelet) {
            progress(&format!("waiting for {} to register as a machine", kubelet.name()));
            self.await_machine(kubelet).await?;
        }
        Ok(())
    }

    /// Opens an existing cluster, running or not.
    pub fn open(dir: &Path) -> Result<Self> {
        let missing = || {
            anyhow!("no cluster in {}. To start one: `pi-dev up --dir {}`", dir.display(), shell_path(dir))
        };
        let dir = dir.canonicalize().map_err(|_| missing())?;
        let operator = credentials::operator(&dir)?;
        Ok(Self { state: State::load(&dir)?.ok_or_else(missing)?, operator, _ports: None })
    }

    /// The cluster's size and settings.
    pub fn spec(&self) -> &Spec {
        &self.state.spec
    }

    /// All processes, running or not.
    pub fn processes(&self) -> &[Process] {
        &self.state.processes
    }

    /// The addresses of all gateways.
    pub fn gateways(&self) -> Vec<String> {
        self.state.gateways()
    }

    /// One process. Panics if the cluster has no such process.
    pub fn process(&self, role: Role, region: &str, node: u64) -> &Process {
        &self.state.processes[self.find(role, region, node)]
    }

    fn find(&self, role: Role, region: &str, node: u64) -> usize {
        let wanted = |p: &Process| p.role == role && p.region == region && p.node == node;
        let found = self.state.processes.iter().position(wanted);
        found.unwrap_or_else(|| {
            panic!("process not found in the cluster: role {role:?}, region {region:?}, id {node}")
        })
    }

    /// The PEM file of the cluster's CA; `None` in plaintext.
    pub fn ca(&self) -> Option<PathBuf> {
        self.state.ca()
    }

    /// A spare gateway certificate, for calling nodes directly; `None` in plaintext.
    pub fn own_certificate(&self) -> Option<Pair> {
        self.state.ca().map(|_| pki::pair(&self.state.spec.dir, pki::RUNNER))
    }

    /// A client for the given gateways or nodes, with an optional credential.
    pub fn client_with(
        &self,
        endpoints: Vec<String>,
        credential: Option<Credential>,
        region: &str,
    ) -> Result<Client> {
        let mut builder =
            Client::builder().endpoints(endpoints).region(region.parse()?).deadline(Duration::from_secs(10));
        if let Some(credential) = credential {
            builder = builder.credential(credential);
        }
        let builder = match (self.ca(), self.own_certificate()) {
            (Some(ca), Some(pair)) => builder.ca(ca).certificate(pair),
            _ => builder.insecure_plaintext(),
        };
        Ok(builder.connect_lazy()?)
    }

    /// A tenant admin's client through all gateways. Creates and registers its credential if
    /// needed.
    pub async fn client(&self, tenant: &str, region: &str) -> Result<Client> {
        self.client_through(self.gateways(), tenant, region).await
    }

    /// Like [`Self::client`], but through the given gateways or nodes.
    pub async fn client_through(&self, endpoints: Vec<String>, tenant: &str, region: &str) -> Result<Client> {
        let keys = credentials::make_tenant(&self.state.spec.dir, tenant)?;
        self.register_tenant(&keys, tenant, region).await?;
        self.client_with(endpoints, Some(keys.credential()), region)
    }

    /// An operator's client through all gateways.
    pub fn operator(&self, region: &str) -> Result<Client> {
        self.operator_through(self.gateways(), region)
    }

    fn operator_through(&self, endpoints: Vec<String>, region: &str) -> Result<Client> {
        self.client_with(endpoints, Some(self.operator_keys()?.credential()), region)
    }

    /// The operator's keys.
    pub fn operator_keys(&self) -> Result<Keys> {
        let dir = shell_path(&self.state.spec.dir);
        let missing =
            || format!("{dir} has lost keys/operator.yaml. Create a new cluster in another directory");
        self.operator.clone().with_context(missing)
    }

    /// A tenant admin's keys. Creates them if needed and registers them in every region.
    /// Idempotent.
    pub async fn tenant_keys(&self, tenant: &str) -> Result<Keys> {
        let keys = credentials::make_tenant(&self.state.spec.dir, tenant)?;
        for region in &self.state.spec.regions {
            self.register_tenant(&keys, tenant, region.as_str()).await?;
        }
        Ok(keys)
    }

    async fn register_tenant(&self, keys: &Keys, tenant: &str, region: &str) -> Result<()> {
        let roles = vec![admin::Role::Admin as i32];
        let grant = WireGrant::Tenant(admin::TenantGrant { tenant: tenant.to_owned(), roles });
        self.create_credential(region, keys, grant, tenant).await
    }

    async fn create_credential(
        &self,
        region: &str,
        keys: &Keys,
        grant: WireGrant,
        owner: &str,
    ) -> Result<()> {
        let request = admin::CreateCredentialRequest {
            region: region.to_owned(),
            access_key_id: keys.access_key_id.to_string(),
            public_key: keys.secret_key.public_key().as_bytes().to_vec(),
            principal: credentials::PRINCIPAL.to_owned(),
            grant: Some(grant),
        };
        let patient = within_seconds(READY_WITHIN.as_secs());
        let created = self.operator(region)?.create_credential(request, patient).await;
        created.with_context(|| format!("cannot create the credential of {owner} in {region}"))?;
        Ok(())
    }

    /// A node's own status. Fails if the node does not answer within a second.
    pub async fn node_status(&self, region: &str, node: u64) -> Result<admin::StatusResponse> {
        let address = self.process(Role::Region, region, node).address.clone();
        let request = admin::StatusRequest { region: region.to_owned() };
        Ok(self.operator_through(vec![address], region)?.status(request, within_seconds(1)).await?)
    }

    /// The id of the node that reports itself as leader with the highest term.
    pub async fn leader(&self, region: &str) -> Option<u64> {
        let mut best: Option<(u64, u64)> = None;
        for process in self.state.nodes(region).into_iter().filter(|node| node.alive()) {
            if let Ok(status) = self.node_status(region, process.node).await
                && status.role == "leader"
                && best.is_none_or(|(term, _)| status.term > term)
            {
                best = Some((status.term, status.node_id));
            }
        }
        best.map(|(_, id)| id)
    }

    /// Waits up to a minute for a region to have a leader.
    pub async fn await_leader(&self, region: &str) -> Result<u64> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            match self.leader(region).await {
                Some(leader) => return Ok(leader),
                None => ensure!(pause(until).await, "{region} has no leader after {READY_WITHIN:?}"),
            }
        }
    }

    /// The status of every process.
    pub async fn status(&self) -> Vec<ProcessStatus> {
        let mut all = Vec::new();
        for process in &self.state.processes {
            let Process { role, region, node, address, .. } = process.clone();
            let pid = if process.alive() { process.pid } else { None };
            let is_node = pid.is_some() && role == Role::Region;
            let leader =
                is_node && self.node_status(&region, node).await.is_ok_and(|status| status.role == "leader");
            all.push(ProcessStatus { role, region, node, pid, address, leader });
        }
        all
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        self.process(role, region, node).kill().await
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn stop(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        let process = self.process(role, region, node);
        process.signal(Signal::TERM)?;
        ensure!(process.exited().await, "{} did not exit: {}", process.name(), process.log_tail());
        Ok(())
    }

    /// Starts a process that is not running.
    pub fn start(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        let at = self.find(role, region, node);
        ensure!(!self.state.processes[at].alive(), "{} is already running", self.state.processes[at].name());
        self.start_at(at)
    }

    fn start_at(&mut self, at: usize) -> Result<()> {
        self.state.processes[at].spawn(&self.state.spec)?;
        self.state.save()
    }

    /// Stops every process and keeps the data. Kubelets and gateways stop before the nodes, so that
    /// no request meets a half-stopped region.
    pub async fn down(&mut self) -> Result<()> {
        let _lock = Lock::take(&self.state.spec.dir)?;
        for role in [Role::Kubelet, Role::Gateway, Role::Region] {
            self.state.with_role(role).try_for_each(|process| process.signal(Signal::TERM))?;
            for process in self.state.with_role(role) {
                if !process.exited().await {
                    process.kill().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends SIGKILL to every process without waiting. For the teardown of tests.
    pub fn kill_all(&self) {
        for process in &self.state.processes {
            let _ = process.signal(Signal::KILL);
        }
    }

    async fn bootstrap(&self, region: &str) -> Result<()> {
        let members = self.state.nodes(region).into_iter().map(|node| admin::Member {
            id: node.node,
            raft_address: node.raft_address.clone(),
            client_address: node.address.clone(),
        });

        let request = admin::BootstrapRequest { region: region.to_owned(), members: members.collect() };
        let first =
            self.operator_through(vec![self.process(Role::Region, region, 1).address.clone()], region)?;
        let until = Instant::now() + READY_WITHIN;
        while let Err(error) = first.bootstrap(request.clone(), CallOptions::default()).await
            && error.reason() != Some(pi_client::reason::ALREADY_BOOTSTRAPPED)
        {
            self.keep_waiting(until, &format!("cannot form region {region}: {error}")).await?;
        }
        Ok(())
    }

    /// Waits until every gateway serves a linearizable read of every region, and every running
    /// kubelet's machine is ready. A machine stays ready for a while after its kubelet is killed,
    /// so this may return before a restarted kubelet has registered.
    pub async fn ready(&self) -> Result<()> {
        self.await_regions(&mut |_| {}).await?;
        for kubelet in self.state.with_role(Role::Kubelet).filter(|kubelet| kubelet.alive()) {
            self.await_machine(kubelet).await?;
        }
        Ok(())
    }

    async fn await_machine(&self, kubelet: &Process) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            ensure!(kubelet.alive(), kubelet.failure("exited"));
            let why = match self.machine_is_ready(kubelet).await {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    format!("region {} does not list this kubelet as ready", kubelet.region)
                }
                Err(error) => format!("{error:#}"),
            };
            let problem = format!("is not ready after {READY_WITHIN:?}: {why}");
            ensure!(pause(until).await, kubelet.failure(&problem));
        }
    }

    async fn machine_is_ready(&self, kubelet: &Process) -> Result<bool> {
        let machine = kubelet.machine().context("the kubelet has no machine name")?;
        let operator = self.operator(&kubelet.region)?;
        let mut after = String::new();
        loop {
            let request = nodes::ListRequest { after, ..nodes::ListRequest::default() };
            let page = operator.list_machines(request, within_seconds(2)).await?;
            if let Some(found) = page.nodes.iter().find(|node| node.name == machine) {
                return Ok(found.ready);
            }
            match page.nodes.last() {
                Some(last) if page.more => after = last.name.clone(),
                _ => return Ok(false),
            }
        }
    }

    async fn await_regions(&self, progress: OnStep<'_>) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        for region in &self.state.spec.regions {
            progress(&format!("waiting until region {region} is reachable through the gateway"));
            for gateway in self.gateways() {
                let probe = self.operator_through(vec![gateway], region.as_str())?;
                while let Err(error) = probe.get_region(Default::default(), within_seconds(2)).await {
                    self.keep_waiting(until, &format!("region {region} is not available: {error}")).await?;
                }
            }
        }
        Ok(())
    }

    /// Pauses before the next attempt. Fails if a server has exited or the deadline has passed.
    async fn keep_waiting(&self, until: Instant, why: &str) -> Result<()> {
        // Regions serve without kubelets, which are started later.
        for server in self
            .state
            .processes
            .iter()
            .filter(|process| process.role != Role::Kubelet && process.pid.is_some())
        {
            ensure!(server.alive(), server.failure("exited"));
        }
        let dir = self.spec().dir.display();
        ensure!(pause(until).await, "{why} (gave up after {READY_WITHIN:?}; logs are in {dir})");
        Ok(())
    }
}

fn within_seconds(seconds: u64) -> CallOptions {
    CallOptions { deadline: Some(Duration::from_secs(seconds)), ..CallOptions::default() }
}

/// Checks that an existing cluster matches `spec`, and adds the kubelets that it lacks.
fn resume(mut state: State, spec: &Spec, progress: OnStep<'_>) -> Result<State> {
    let Spec { regions, nodes, gateways, .. } = &state.spec;
    let dir = spec.dir.display();
    let kubelets = state.kubelets();
    ensure!(
        (regions, nodes, gateways) == (&spec.regions, &spec.nodes, &spec.gateways),
        "{dir} already contains a cluster with other settings (regions: {}; nodes per region: {nodes}; \
         gateways: {gateways}). To start that cluster, omit --region, --nodes and --gateways. To create a \
         new cluster, use another --dir",
        regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(", "),
    );

    let [old, new] =
        [&state.spec, spec].map(|spec| if spec.insecure_plaintext { "plaintext" } else { "TLS" });
    ensure!(
        old == new,
        "the cluster in {dir} uses {old} connections and cannot switch to {new}. To create a new cluster, \
         use another --dir"
    );

    ensure!(
        kubelets <= spec.kubelets,
        "the cluster in {dir} has {kubelets} kubelet(s) in each region, and the number cannot be reduced. \
         Use --kubelets {kubelets} or more, or another --dir"
    );

    state.ensure_certificates()?;
    if kubelets < spec.kubelets {
        state.add_kubelets(spec.kubelets)?;
        state.save()?;
    }

    if spec.base_port != 0 && spec.base_port != state.spec.base_port {
        progress(&format!(
            "--port is ignored: the existing cluster's ports start at {}",
            state.spec.base_port
        ));
    }
    if spec.insecure_tokens && !state.spec.insecure_tokens {
        progress("--insecure-tokens is ignored: this flag only applies when a cluster is first created");
    }
    Ok(state)
}

/// Writes the files of a new cluster and formats its nodes.
fn create(spec: Spec, progress: OnStep<'_>) -> Result<State> {
    check_unused(&spec)?;
    if let Some(port) = spec.ports().into_iter().find(|port| !is_free(*port)) {
        bail!("port {port} is in use. Choose another range with --port, or use --port 0 to find a free one");
    }

    let state = State::create(spec)?;
    for process in state.with_role(Role::Region) {
        // No node has run here, so any data is left over from an interrupted first `up`.
        let data = process.dir.join("data");
        if data.exists() {
            std::fs::remove_dir_all(&data).with_context(|| format!("cannot clear {}", data.display()))?;
        }
        progress(&format!("formatting {}", process.name()));
        format_data(process)?;
    }

    state.save()?;
    Ok(state)
}

/// Refuses a directory without `cluster.json` in which a new cluster would overwrite a
/// configuration that `pi-dev` did not write, or the data of a node that has run.
fn check_unused(spec: &Spec) -> Result<()> {
    let config = spec.dir.join("config");
    let is_foreign = config.exists() && credentials::operator(&spec.dir)?.is_none();
    let nodes = spec.regions.iter().flat_map(|region| {
        (1..=spec.nodes).map(|node| Process::new(spec, Role::Region, region.as_str(), node))
    });
    let used = nodes.filter(|node| node.log().exists()).map(|node| node.dir);

    let Some(path) = is_foreign.then_some(config).into_iter().chain(used).next() else { return Ok(()) };
    bail!(
        "a new cluster would overwrite {}, and {} has no cluster.json of an existing one. Use an empty --dir",
        path.display(),
        spec.dir.display()
    )
}

/// Formats the data directory of a new node.
fn format_data(node: &Process) -> Result<()> {
    run_offline("init", &["--config".as_ref(), node.config().as_ref()], &node.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_overwrites_no_foreign_configuration_and_no_used_node() {
        let dir = tempfile::tempdir().unwrap();
        let spec = Spec::new(dir.path());
        check_unused(&spec).unwrap();
        std::fs::write(dir.path().join("config"), "").unwrap();
        assert!(check_unused(&spec).is_err());

        // An interrupted first `up` has created the operator's keys before the configuration.
        credentials::make_operator(dir.path()).unwrap();
        check_unused(&spec).unwrap();

        let node = Process::new(&spec, Role::Region, "eu-west1", 2);
        std::fs::create_dir_all(&node.dir).unwrap();
        std::fs::write(node.log(), "").unwrap();
        assert!(check_unused(&spec).is_err());
    }
}
