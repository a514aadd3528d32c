//! A running cluster: start, wait until it serves, look at it, end it, and what tests do to single processes.

mod scale;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{CallOptions, Client, Credential, Pair, admin, nodes};
use pi_types::RegionName;
use rustix::process::Signal;
use serde::Serialize;

use crate::credentials::{self, Keys};
use crate::files::{State, TENANT};
use crate::pki;
use crate::process::{Lock, Process, Role, binary};
use crate::spec::{Spec, is_free};

/// How long a cluster may take to serve; the machine may be slow and busy compiling.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How long a process may take to end by itself.
const END_WITHIN: Duration = Duration::from_secs(15);
/// How long between two looks at something that is awaited.
const LOOK_EVERY: Duration = Duration::from_millis(30);

/// A cluster of processes on this machine. Dropping it leaves them running.
pub struct Cluster {
    state: State,
    /// `None` for a cluster of a version that had none, until `up` makes it.
    operator: Option<Keys>,
}

/// What `pi-dev status -o json` says of one process.
#[derive(Clone, Debug, Serialize)]
pub struct ProcessStatus {
    /// `region`, `gateway` or `kubelet`.
    pub role: Role,
    /// Its region; empty for a gateway.
    pub region: String,
    /// A node's id, or a gateway's or kubelet's number.
    pub node: u64,
    /// Its process id; null when it is not running.
    pub pid: Option<u32>,
    /// Where clients reach it; empty for a kubelet.
    pub address: String,
    /// Whether it leads its region.
    pub leader: bool,
}

impl Cluster {
    /// Starts a cluster, or what died of one that was started in this directory before, and waits until every region
    /// serves through every gateway and lists the machine of every kubelet as ready. `progress` is told what happens.
    ///
    /// # Errors
    /// The directory holds another cluster, a port is taken, or a process ends instead of serving.
    pub async fn up(spec: Spec, progress: &mut (dyn FnMut(&str) + Send)) -> Result<Self> {
        spec.check()?;
        std::fs::create_dir_all(&spec.dir).with_context(|| format!("cannot make {}", spec.dir.display()))?;
        let mut spec = spec;
        spec.dir = spec.dir.canonicalize()?;
        let _lock = Lock::take(&spec.dir)?;
        let state = load_or_create(spec, progress)?;
        let operator = credentials::operator(&state.spec.dir)?;
        let mut cluster = Self { state, operator };
        cluster.start_what_is_not_running(&[Role::Region, Role::Gateway], progress)?;
        if !cluster.state.bootstrapped {
            for region in cluster.state.spec.regions.clone() {
                progress(&format!("forming {region}"));
                cluster.bootstrap(&region).await?;
            }
            cluster.state.bootstrapped = true;
            cluster.state.save()?;
        }
        cluster.regions_serve(progress).await?;
        if !cluster.state.tenant_known {
            progress(&format!("creating the credential of tenant {TENANT}"));
            cluster.tenant_keys(TENANT).await?;
            cluster.state.tenant_known = true;
            cluster.state.save()?;
        }
        cluster.kubelets_up(progress).await?;
        Ok(cluster)
    }

    fn start_what_is_not_running(
        &mut self,
        roles: &[Role],
        progress: &mut (dyn FnMut(&str) + Send),
    ) -> Result<()> {
        for at in 0..self.state.processes.len() {
            let process = &self.state.processes[at];
            if roles.contains(&process.role) && !process.alive() {
                progress(&format!("starting {}", process.name()));
                self.start_at(at)?;
            }
        }
        Ok(())
    }

    /// Starts the kubelets; their regions, which serve, are told of their credentials before.
    async fn kubelets_up(&mut self, progress: &mut (dyn FnMut(&str) + Send)) -> Result<()> {
        if self.state.kubelets() == 0 {
            return Ok(());
        }
        if self.state.kubelets_known < self.state.kubelets() {
            let is_new = |p: &&Process| p.role == Role::Kubelet && p.node > self.state.kubelets_known;
            for kubelet in self.state.processes.iter().filter(is_new) {
                self.tell_of_kubelet(kubelet).await?;
            }
            self.state.kubelets_known = self.state.kubelets();
            self.state.save()?;
        }
        self.start_what_is_not_running(&[Role::Kubelet], progress)?;
        for kubelet in self.state.processes.iter().filter(|p| p.role == Role::Kubelet) {
            progress(&format!("waiting for {} to register its machine", kubelet.name()));
            self.await_machine(kubelet).await?;
        }
        Ok(())
    }

    /// Takes up a cluster that `up` started, running or not.
    ///
    /// # Errors
    /// There is none in `dir`.
    pub fn open(dir: &Path) -> Result<Self> {
        let missing = || anyhow!("no cluster in {}; start one with: pi-dev up --dir {0}", dir.display());
        let dir = dir.canonicalize().map_err(|_| missing())?;
        let operator = credentials::operator(&dir)?;
        Ok(Self { state: State::load(&dir)?.ok_or_else(missing)?, operator })
    }

    /// What the cluster consists of.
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

    /// One process.
    ///
    /// # Panics
    /// There is no such process.
    pub fn process(&self, role: Role, region: &str, node: u64) -> &Process {
        &self.state.processes[self.find(role, region, node)]
    }

    fn find(&self, role: Role, region: &str, node: u64) -> usize {
        let wanted = |p: &Process| p.role == role && p.region == region && p.node == node;
        let found = self.state.processes.iter().position(wanted);
        found.unwrap_or_else(|| panic!("the cluster has no {role:?} {region:?} {node}"))
    }

    /// The certificate of the authority that everybody's comes from, in PEM; `None` in plaintext.
    #[must_use]
    pub fn ca(&self) -> Option<PathBuf> {
        self.state.ca()
    }

    /// A gateway's certificate that is no process's: with it, nodes are spoken to directly. `None` in plaintext.
    #[must_use]
    pub fn own_certificate(&self) -> Option<Pair> {
        self.state.ca().map(|_| pki::own(&self.state.spec.dir))
    }

    /// A client with any credential, or none, of gateways or of nodes.
    ///
    /// # Errors
    /// An address or the region does not parse.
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

    /// The client of a tenant's admin through all gateways; its credential is made and told to the region where it is not yet.
    ///
    /// # Errors
    /// The region does not answer, or an address does not parse.
    pub async fn client(&self, tenant: &str, region: &str) -> Result<Client> {
        self.client_through(self.gateways(), tenant, region).await
    }

    /// The same through some gateways or nodes.
    ///
    /// # Errors
    /// As [`Self::client`].
    pub async fn client_through(&self, endpoints: Vec<String>, tenant: &str, region: &str) -> Result<Client> {
        let keys = credentials::make_tenant(&self.state.spec.dir, tenant)?;
        self.tell_of_tenant(&keys, tenant, region).await?;
        self.client_with(endpoints, Some(keys.credential()), region)
    }

    /// An operator's client through all gateways.
    ///
    /// # Errors
    /// An address does not parse.
    pub fn operator(&self, region: &str) -> Result<Client> {
        self.client_with(self.gateways(), Some(self.operator_keys()?.credential()), region)
    }

    /// The operator's keys.
    ///
    /// # Errors
    /// A version of `pi-dev` made the cluster that made none.
    pub fn operator_keys(&self) -> Result<Keys> {
        let keys = self.operator.clone();
        keys.ok_or_else(|| {
            let dir = self.state.spec.dir.display();
            anyhow!("{dir} has no operator's keys yet; they are made by: pi-dev up --dir {dir}")
        })
    }

    /// The keys of a tenant's admin, made where there are none, and told to every region. Repeating it changes nothing.
    ///
    /// # Errors
    /// A region does not answer, or has another credential of this access key.
    pub async fn tenant_keys(&self, tenant: &str) -> Result<Keys> {
        let keys = credentials::make_tenant(&self.state.spec.dir, tenant)?;
        for region in &self.state.spec.regions {
            self.tell_of_tenant(&keys, tenant, region.as_str()).await?;
        }
        Ok(keys)
    }

    async fn tell_of_tenant(&self, keys: &Keys, tenant: &str, region: &str) -> Result<()> {
        let roles = vec![admin::Role::Admin as i32];
        let grant = WireGrant::Tenant(admin::TenantGrant { tenant: tenant.to_owned(), roles });
        self.tell(region, keys, grant, tenant).await
    }

    async fn tell_of_kubelet(&self, kubelet: &Process) -> Result<()> {
        let machine = kubelet.machine().context("a kubelet has a machine")?;
        let keys = credentials::make_kubelet(&self.state.spec.dir, &machine, &kubelet.region)?;
        let grant = WireGrant::Kubelet(admin::KubeletGrant { node_name: machine });
        self.tell(&kubelet.region, &keys, grant, &kubelet.name()).await
    }

    async fn tell(&self, region: &str, keys: &Keys, grant: WireGrant, whose: &str) -> Result<()> {
        let request = admin::CreateCredentialRequest {
            region: region.to_owned(),
            access_key_id: keys.access_key_id.to_string(),
            public_key: keys.secret_key.public_key().as_bytes().to_vec(),
            principal: credentials::PRINCIPAL.to_owned(),
            grant: Some(grant),
        };
        let created = self.operator(region)?.create_credential(request, CallOptions::default()).await;
        created.with_context(|| format!("{region} does not take the credential of {whose}"))?;
        Ok(())
    }

    /// What one node says of itself.
    ///
    /// # Errors
    /// It does not answer within a second.
    pub async fn node_status(&self, region: &str, node: u64) -> Result<admin::StatusResponse> {
        let address = self.process(Role::Region, region, node).address.clone();
        let client = self.client_with(vec![address], Some(self.operator_keys()?.credential()), region)?;
        let options = CallOptions { deadline: Some(Duration::from_secs(1)), ..CallOptions::default() };
        Ok(client.status(admin::StatusRequest { region: region.to_owned() }, options).await?)
    }

    /// The id of a region's leader: a node that says so of itself, in the highest term.
    pub async fn leader(&self, region: &str) -> Option<u64> {
        let mut best: Option<(u64, u64)> = None;
        let is_node = |p: &&Process| p.role == Role::Region && p.region == region && p.alive();
        for process in self.state.processes.iter().filter(is_node) {
            if let Ok(status) = self.node_status(region, process.node).await
                && status.role == "leader"
                && best.is_none_or(|(term, _)| status.term > term)
            {
                best = Some((status.term, status.node_id));
            }
        }
        best.map(|(_, id)| id)
    }

    /// Waits for a region to have a leader.
    ///
    /// # Errors
    /// It has none within the time a cluster may take to serve.
    pub async fn await_leader(&self, region: &str) -> Result<u64> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            if let Some(leader) = self.leader(region).await {
                return Ok(leader);
            }
            ensure!(Instant::now() < until, "{region} has no leader after {READY_WITHIN:?}");
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// What is running, and who leads.
    pub async fn status(&self) -> Vec<ProcessStatus> {
        let mut all = Vec::new();
        for process in &self.state.processes {
            let alive = process.alive();
            let leader = alive
                && process.role == Role::Region
                && self.node_status(&process.region, process.node).await.is_ok_and(|s| s.role == "leader");
            all.push(ProcessStatus {
                role: process.role,
                region: process.region.clone(),
                node: process.node,
                pid: process.pid.filter(|_| alive),
                address: process.address.clone(),
                leader,
            });
        }
        all
    }

    /// Kills a process (SIGKILL) and waits until it is gone.
    ///
    /// # Errors
    /// The kernel refuses.
    pub async fn kill(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        let process = self.process(role, region, node);
        process.signal(Signal::KILL)?;
        ensure!(process.gone(END_WITHIN).await, "{} does not die", process.name());
        Ok(())
    }

    /// Asks a process to end (SIGTERM) and waits until it is gone.
    ///
    /// # Errors
    /// It does not end.
    pub async fn stop(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        let process = self.process(role, region, node);
        process.signal(Signal::TERM)?;
        ensure!(process.gone(END_WITHIN).await, "{} does not end: {}", process.name(), process.last_words());
        Ok(())
    }

    /// Starts a process that is not running.
    ///
    /// # Errors
    /// It is running, or cannot be started.
    pub fn start(&mut self, role: Role, region: &str, node: u64) -> Result<()> {
        let at = self.find(role, region, node);
        ensure!(!self.state.processes[at].alive(), "{} is running", self.state.processes[at].name());
        self.start_at(at)
    }

    fn start_at(&mut self, at: usize) -> Result<()> {
        let settings = match self.state.processes[at].role {
            Role::Region => self.state.spec.region_settings.clone(),
            Role::Gateway => self.state.spec.gateway_settings.clone(),
            Role::Kubelet => self.state.spec.kubelet_settings.clone(),
        };
        self.state.processes[at].spawn(&settings, &self.state.spec.log)?;
        self.state.save()
    }

    /// Ends every process: kubelets first, then gateways, so that nothing is refused by a half-stopped region. Data stays.
    ///
    /// # Errors
    /// A process outlives SIGKILL, or another `pi-dev` is starting or stopping the cluster.
    pub async fn down(&mut self) -> Result<()> {
        let _lock = Lock::take(&self.state.spec.dir)?;
        for role in [Role::Kubelet, Role::Gateway, Role::Region] {
            let running: Vec<&Process> =
                self.state.processes.iter().filter(|p| p.role == role && p.alive()).collect();
            for process in &running {
                process.signal(Signal::TERM)?;
            }
            for process in &running {
                if !process.gone(END_WITHIN).await {
                    process.signal(Signal::KILL)?;
                    ensure!(process.gone(END_WITHIN).await, "{} does not die", process.name());
                }
            }
        }
        Ok(())
    }

    /// Kills every process at once, without ceremony; for tests that end.
    pub fn kill_all(&self) {
        for process in &self.state.processes {
            let _ = process.signal(Signal::KILL);
        }
    }

    async fn bootstrap(&self, region: &RegionName) -> Result<()> {
        let members: Vec<admin::Member> = self
            .state
            .processes
            .iter()
            .filter(|p| p.role == Role::Region && p.region == region.as_str())
            .map(|p| admin::Member {
                id: p.node,
                raft_address: p.raft_address.clone(),
                client_address: p.address.clone(),
            })
            .collect();
        let until = Instant::now() + READY_WITHIN;
        let first = self.process(Role::Region, region.as_str(), 1);
        let credential = Some(self.operator_keys()?.credential());
        let operator = self.client_with(vec![first.address.clone()], credential, region.as_str())?;
        loop {
            let request = admin::BootstrapRequest { region: region.to_string(), members: members.clone() };
            match operator.bootstrap(request, CallOptions::default()).await {
                Ok(_) => return Ok(()),
                Err(error) if error.reason() == Some(pi_client::reason::ALREADY_BOOTSTRAPPED) => {
                    return Ok(());
                }
                Err(error) => self.still_waiting(until, &format!("{region} cannot be formed: {error}"))?,
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until every gateway answers a linearizable read of every region, and until the machine of every kubelet that runs is
    /// listed as ready. A machine whose kubelet was killed a moment ago is still ready, and so is that of its successor at once.
    ///
    /// # Errors
    /// A process ended, or time is up.
    pub async fn ready(&self) -> Result<()> {
        self.regions_serve(&mut |_| {}).await?;
        for kubelet in self.state.processes.iter().filter(|p| p.role == Role::Kubelet && p.alive()) {
            self.await_machine(kubelet).await?;
        }
        Ok(())
    }

    async fn await_machine(&self, kubelet: &Process) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            ensure!(kubelet.alive(), ended(kubelet));
            let why = match self.machine_is_ready(kubelet).await {
                Ok(true) => return Ok(()),
                Ok(false) => format!("{} does not list its machine as ready", kubelet.region),
                Err(error) => format!("{error:#}"),
            };
            ensure!(
                Instant::now() < until,
                "{} is not ready after {READY_WITHIN:?}: {why}. Its last words ({}):\n{}",
                kubelet.name(),
                kubelet.log().display(),
                kubelet.last_words()
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn machine_is_ready(&self, kubelet: &Process) -> Result<bool> {
        let machine = kubelet.machine().context("a kubelet has a machine")?;
        let operator = self.operator(&kubelet.region)?;
        let mut after = String::new();
        loop {
            let request = nodes::ListRequest { after, ..nodes::ListRequest::default() };
            let options = CallOptions { deadline: Some(Duration::from_secs(2)), ..CallOptions::default() };
            let page = operator.list_machines(request, options).await?;
            if let Some(found) = page.nodes.iter().find(|node| node.name == machine) {
                return Ok(found.ready);
            }
            match page.nodes.last() {
                Some(last) if page.more => after = last.name.clone(),
                _ => return Ok(false),
            }
        }
    }

    async fn regions_serve(&self, progress: &mut (dyn FnMut(&str) + Send)) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        for region in &self.state.spec.regions {
            progress(&format!("waiting for the leader of {region} to answer through the gateway"));
            for gateway in self.gateways() {
                let credential = Some(self.operator_keys()?.credential());
                let probe = self.client_with(vec![gateway.clone()], credential, region.as_str())?;
                loop {
                    let request = pi_client::regions::GetRegionRequest::default();
                    let options =
                        CallOptions { deadline: Some(Duration::from_secs(2)), ..CallOptions::default() };
                    match probe.get_region(request, options).await {
                        Ok(_) => break,
                        Err(error) => {
                            self.still_waiting(until, &format!("{region} does not serve: {error}"))?
                        }
                    }
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            }
        }
        Ok(())
    }

    fn still_waiting(&self, until: Instant, why: &str) -> Result<()> {
        // A kubelet is not among what regions need, and is dead here when it is about to be started again.
        let is_missed = |p: &&Process| p.role != Role::Kubelet && p.pid.is_some() && !p.alive();
        if let Some(dead) = self.state.processes.iter().find(is_missed) {
            bail!(ended(dead));
        }
        ensure!(
            Instant::now() < until,
            "{why} (after {READY_WITHIN:?}; logs are in {})",
            self.spec().dir.display()
        );
        Ok(())
    }
}

fn ended(process: &Process) -> String {
    let (name, log) = (process.name(), process.log());
    format!("{name} ended. Its last words ({}):\n{}", log.display(), process.last_words())
}

fn load_or_create(mut spec: Spec, progress: &mut (dyn FnMut(&str) + Send)) -> Result<State> {
    if let Some(mut state) = State::load(&spec.dir)? {
        let before = &state.spec;
        ensure!(
            before.regions == spec.regions && before.nodes == spec.nodes && before.gateways == spec.gateways,
            "{} holds a cluster of {} node(s) in each of {} with {} gateway(s). To start it, leave out --region, \
             --nodes and --gateways. For a different cluster, use another --dir",
            spec.dir.display(),
            before.nodes,
            before.regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(", "),
            before.gateways
        );
        ensure!(
            before.insecure_plaintext == spec.insecure_plaintext,
            "{} holds a cluster that speaks {}; use another --dir for one that speaks {}",
            spec.dir.display(),
            speaks(before),
            speaks(&spec)
        );
        ensure!(
            state.kubelets() <= spec.kubelets,
            "{} holds a cluster of {} kubelet(s) in each region, which cannot become fewer: ask for as many with --kubelets, \
             or use another --dir",
            spec.dir.display(),
            state.kubelets()
        );
        state.secure()?;
        if state.kubelets() < spec.kubelets {
            state.add_kubelets(spec.kubelets)?;
            state.save()?;
        }
        if spec.base_port != 0 && spec.base_port != state.spec.base_port {
            progress(&format!("the cluster keeps its ports, from {} on", state.spec.base_port));
        }
        if spec.insecure_tokens && !state.spec.insecure_tokens {
            progress("--insecure-tokens is ignored: the cluster was created without it");
        }
        return Ok(state);
    }
    choose_ports(&mut spec)?;
    let state = State::create(spec)?;
    for process in state.processes.iter().filter(|p| p.role == Role::Region) {
        // Without `cluster.json`, which is written last, no node has ever run here: what lies there is what an
        // interrupted first `up` left half done.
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

/// Formats the data directory of a new node.
fn format_data(node: &Process) -> Result<()> {
    let output =
        Command::new(binary("pi-region")?).arg("init").arg("--config").arg(node.config()).output()?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "pi-region init failed for {}: {said}", node.name());
    Ok(())
}

fn speaks(spec: &Spec) -> &'static str {
    if spec.insecure_plaintext { "in plaintext" } else { "TLS" }
}

/// Checks the ports of a fixed base, or finds a base whose ports are all free.
fn choose_ports(spec: &mut Spec) -> Result<()> {
    if spec.base_port == 0 {
        return spec.choose_base_port();
    }
    match spec.ports().into_iter().find(|port| !is_free(*port)) {
        Some(port) => {
            bail!("port {port} is taken; choose another range with --port, or a free one with --port 0")
        }
        None => Ok(()),
    }
}
