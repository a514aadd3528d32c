//! The services of a node's client listener.
//!
//! Every handler goes the same way: [`Node::admit`] (deadline, region, credential, permission), validation, execution
//! against the replica, [`Call::answer`] (record, answer); a [`Failure`] becomes a status in one place. [`Node`] is what they share.
//!
//! | service | file |
//! |---|---|
//! | `pi.secrets.v1.Secrets` | [`secrets`], which hands on to [`write`], [`read`], [`image`] and [`watch`] |
//! | `pi.pods.v1.Pods` | [`pods`] |
//! | `pi.nodes.v1.Nodes` | [`machines`], and [`machine_watch`] for its stream |
//! | `pi.regions.v1.Regions` | [`regions`] |
//! | `pi.admin.v1.Admin` | [`admin`] |
//! | `pi.admin.v1.Credentials` | [`credentials`] |
//! | `pi.admin.v1.Keys` | [`keys`] |
//! | `pi.admin.v1.Members` | [`members`] |
//! | `pi.raft.v1.Routing` | [`routing`], and [`relay`] for its stream |
//!
//! What all watches share is in [`outlet`], how many there may be in [`watches`].

/// One unary handler: admit, execute, put on record, answer. The last argument tells which secret or image the request names.
macro_rules! unary {
    ($self:ident, $request:ident, $action:expr, $method:ident) => {
        unary!($self, $request, $action, $method, |_| None)
    };
    ($self:ident, $request:ident, $action:expr, $method:ident, $named:expr) => {{
        let region = &$request.get_ref().region;
        let mut call = $self.0.admit_to(&$request, region, $action, $named).await?;
        let result = $self.0.$method(&mut call, $request.into_inner()).await;
        call.answer(result).await
    }};
}

pub mod admin;
pub mod backup;
pub mod credentials;
pub mod image;
pub mod keys;
pub mod machine_watch;
pub mod machines;
pub mod members;
pub mod outlet;
mod page;
pub mod pods;
pub mod read;
pub mod regions;
pub mod relay;
mod repeated;
pub mod routing;
pub mod secrets;
pub mod watch;
pub mod watches;
pub mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use pi_auth::authorize::Action;
use pi_raft::store::Store;
use pi_raft::{FatalSignal, GroupId, NodeId, ProposeError, ReadError, Replica, StoreId, Threads};
use pi_runtime::shutdown::Shutdown;
use pi_seal::SealContext;
use pi_state::{
    CLOCKS_MAY_GO_BACK, Caller, Command, CommandKind, Fatal, Header, Outcome, Read, Response, query,
};
use pi_transport::Network;
use pi_types::{ClusterName, Namespace, RegionName, RequestId, SecretName, TenantId, Uid};
use tonic::{Request, Status};

use crate::audit::{Named, Recorder, Said, of_image};
use crate::backup::Backups;
use crate::call::{Call, Gate};
use crate::clock::{Clock, request_id_at};
use crate::config::Limits;
use crate::disk::Disk;
use crate::failure::Failure;
use crate::identity::Identities;
use crate::members::Own;
use crate::metrics::Metrics;
use crate::operator::Operator;
use crate::sealing::Sealing;
use crate::validate::Freshness;
use watches::Watches;

use crate::scheduling::Heartbeats;

/// A state as of one moment.
pub type View = Arc<dyn Read + Send + Sync>;

/// Which node this is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterName,
    /// The region.
    pub region: RegionName,
    /// The node.
    pub node_id: NodeId,
}

/// What the services of one node share.
pub struct Node<S: Store> {
    /// Who we are.
    pub identity: Identity,
    /// Our member of the region's group.
    pub replica: Replica<S>,
    /// Its store.
    pub store: StoreId,
    /// What else is its own: certificates, addresses, whether it is drained.
    pub own: Own,
    /// How much room there is.
    pub disk: Disk,
    /// How other nodes are asked who they are.
    pub network: Network,
    /// The time.
    pub clock: Clock,
    /// Where what blocks runs.
    pub threads: Threads,
    /// Seals and opens payloads.
    pub sealing: Sealing,
    /// Who callers are.
    pub identities: Identities,
    /// The configured operator.
    pub operator: Arc<Operator>,
    /// Puts requests on record.
    pub audit: Recorder,
    /// Takes backups.
    pub backups: Backups,
    /// Counts what is asked of it.
    pub metrics: Arc<Metrics>,
    /// Bounds.
    pub limits: Limits,
    /// Counts watches.
    pub watches: Watches,
    /// Which machines are alive, while this node leads.
    pub heartbeats: Heartbeats,
    /// When leadership was last confirmed; watches live by it.
    pub confirmed: Confirmed,
    /// Ends watches when the node stops.
    pub shutdown: Shutdown,
    /// Tripped when the state cannot be read; whoever runs the node stops it then.
    pub fatal: FatalSignal,
}

impl Identity {
    /// What the payload of a secret of this region is bound to.
    pub fn seal_context<'a>(
        &'a self,
        tenant: &'a TenantId,
        namespace: &'a Namespace,
        name: &'a SecretName,
        uid: Uid,
        generation: u64,
    ) -> SealContext<'a> {
        let (cluster, region) = (&self.cluster, &self.region);
        SealContext { cluster, region, tenant, namespace, name, uid, generation }
    }
}

impl<S: Store> Node<S> {
    /// The first steps of every request.
    pub fn gate(&self) -> Gate<'_> {
        Gate {
            region: &self.identity.region,
            identities: &self.identities,
            clock: &self.clock,
            limits: &self.limits,
            leader: self.replica.leader(),
            audit: &self.audit,
        }
    }

    /// Takes a request through the first steps. `region` is its field 1.
    pub async fn admit<T>(&self, request: &Request<T>, region: &str, action: Action) -> Result<Call, Status> {
        self.admit_to(request, region, action, |_| None).await
    }

    /// The same for a request that names a secret or an image; which one is asked only for the record of a denial.
    pub async fn admit_to<T>(
        &self,
        request: &Request<T>,
        region: &str,
        action: Action,
        named: impl FnOnce(&T) -> Option<Named>,
    ) -> Result<Call, Status> {
        let gate = self.gate();
        let mut scene = gate.scene(request);
        let mut entered = gate.enter(request, region, action, &mut scene);
        // A node that lags, leads since a moment ago, or has not heard of its group yet may not have applied the caller's
        // credential. Only one that is current tells a caller that it is not let in; any other one hands the caller on.
        // Forming a region is different: its node knows the configured operator and nobody could know more.
        let forming = matches!(action, Action::Bootstrap | Action::ReadStatus) && self.is_pristine();
        if !forming && entered.as_ref().is_err_and(Failure::is_by_credential) {
            let current = match gate.deadline(request) {
                Ok(deadline) => self.view(deadline).await.map(drop),
                Err(failure) => Err(failure),
            };
            entered = current.and_then(|()| gate.enter(request, region, action, &mut scene));
        }
        entered.map_err(|failure| {
            let (secret, image) = match named(request.get_ref()) {
                Some(Named::Secret(namespace, name)) => (Some((namespace, name)), None),
                Some(Named::Image(image)) => (None, Some(of_image(&image))),
                None => (None, None),
            };
            let said = Said { detail: image.as_ref(), ..Said::new(action, secret.as_ref()) };
            gate.refuse(request.metadata(), said, &failure, &scene)
        })
    }

    /// A linearizable view: it holds every write acknowledged before this was called.
    pub async fn view(&self, deadline: Instant) -> Result<View, Failure> {
        self.confirmed(self.replica.read(deadline).await)
    }

    /// Wraps what came with a confirmation of this node's leadership.
    fn confirmed<T>(&self, read: Result<T, ReadError>) -> Result<T, Failure> {
        let read = read.map_err(|error| match error {
            ReadError::NotLeader { leader: None } if self.is_pristine() => Failure::NotBootstrapped,
            error => Failure::Read(error),
        })?;
        self.confirmed.now();
        Ok(read)
    }

    /// This node's own state, however old.
    pub fn stale_view(&self) -> Result<View, Failure> {
        if self.is_pristine() { Err(Failure::NotBootstrapped) } else { Ok(self.replica.read_stale()) }
    }

    /// A view as fresh as asked, in which the caller's credential still allows what it asks: both are of one moment.
    pub async fn view_for(&self, call: &Call, freshness: Freshness) -> Result<View, Failure> {
        let view = match freshness {
            Freshness::Linearizable => self.view(call.deadline).await?,
            Freshness::Stale => self.stale_view()?,
        };
        self.permit_in(call, &view)?;
        Ok(view)
    }

    /// Whether the caller's credential, as it is in a view, still allows what it asks.
    fn permit_in(&self, call: &Call, view: &View) -> Result<(), Failure> {
        if let Some(credential) = &call.identified.credential
            && !self.identities.is_unchanged(&call.identified)
        {
            let now = self.found(query::credential(&**view, &credential.access_key_id))?;
            self.identities.permit_by(&call.identified, now.as_ref(), call.action)?;
        }
        Ok(())
    }

    /// A command of this call about a tenant, stamped with the time.
    pub fn command(&self, call: &Call, tenant: &TenantId, kind: CommandKind) -> Result<Command, Failure> {
        Ok(Command { tenant: Some(tenant.clone()), ..self.region_command(call, kind)? })
    }

    /// A command of this call about what is no tenant's.
    pub fn region_command(&self, call: &Call, kind: CommandKind) -> Result<Command, Failure> {
        Ok(Command {
            time_ms: self.clock.now_ms(),
            tenant: None,
            principal: call.principal_name()?.clone(),
            caller: call.identified.authority(),
            request_id: call.request_id,
            kind,
        })
    }

    /// Proposes what the node asks for itself: seeds, sealing anew, audit heads, its first operator. The answer is not
    /// remembered: see `pi-state`. A refusal is an answer. Not before clocks were compared: such a command confirms its own time.
    /// Full disks refuse none of it; what would be much (sealing anew) waits by itself.
    pub async fn propose_as_node(
        &self,
        tenant: Option<TenantId>,
        kind: CommandKind,
        deadline: Instant,
    ) -> Result<Response, ProposeError> {
        if !self.clock.is_compared() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let principal = format!("node-{}", self.identity.node_id);
        let (time_ms, request_id) = self.own_time();
        let command = Command {
            time_ms,
            tenant,
            principal: principal.parse().expect("letters and digits are printable"),
            caller: Caller::Node,
            request_id,
            kind,
        };
        self.replica.propose(command, deadline).await
    }

    /// The times of a node's own command.
    ///
    /// Both come from one clock, so they confirm each other also when it is wrong. The state does not judge by them from log
    /// format [`CLOCKS_MAY_GO_BACK`] on. Before that it does, and remembers the latest time for good; so there a node takes
    /// the log's own time, which moves nothing.
    fn own_time(&self) -> (i64, RequestId) {
        if self.replica.log_format() < CLOCKS_MAY_GO_BACK
            && let Ok(header) = Header::read(&*self.replica.read_stale())
            && header.log_time_ms > 0
        {
            return (header.log_time_ms, request_id_at(header.log_time_ms));
        }
        let time_ms = self.clock.cautious_ms();
        (time_ms, request_id_at(time_ms))
    }

    /// Proposes and waits for the answer; a refusal of the state machine is a failure here.
    pub async fn propose(&self, call: &Call, command: Command) -> Result<Response, Failure> {
        self.check_room(&command)?;
        let id_age_ms = command.time_ms.saturating_sub(command.request_id.time_ms());
        let had = call.deadline.saturating_duration_since(Instant::now());
        let failure = match call.carry_out(self.replica.propose(command, call.deadline)).await {
            Err(error) => self.not_proposed(error),
            Ok(Response { outcome: Outcome::Rejected(reject), .. }) => Failure::Rejected(reject),
            Ok(response) => {
                self.own.refused.clear();
                return Ok(response);
            }
        };
        self.own.refused.note(&failure, id_age_ms, had);
        Err(failure)
    }

    /// Refuses what the region's disks have no room for. What was done before gets its first answer all the same.
    fn check_room(&self, command: &Command) -> Result<(), Failure> {
        let Some(full) = self.disk.refuses(&command.kind) else { return Ok(()) };
        self.check_leads()?;
        if !full.wholly && self.found(query::is_answered(&*self.replica.read_stale(), command))? {
            return Ok(());
        }
        Err(Failure::StorageFull(full))
    }

    /// Refuses what could not be proposed here, as far as this node knows.
    pub fn check_leads(&self) -> Result<(), Failure> {
        match self.replica.leader() {
            Some(leader) if leader == self.identity.node_id => Ok(()),
            leader => Err(self.not_proposed(ProposeError::NotLeader { leader })),
        }
    }

    fn not_proposed(&self, error: ProposeError) -> Failure {
        match error {
            ProposeError::NotLeader { leader: None } if self.is_pristine() => Failure::NotBootstrapped,
            error => Failure::Propose(error),
        }
    }

    /// Wraps what a query found: an unreadable state stops the node, whoever asked.
    pub fn found<T>(&self, result: Result<T, Fatal>) -> Result<T, Failure> {
        result.map_err(|fatal| {
            self.fatal.trip(format!("the state cannot be read: {fatal}"));
            Failure::Fatal(fatal)
        })
    }

    /// The life of the region's group that this node belongs to.
    pub fn group(&self) -> GroupId {
        self.replica.store().group().get()
    }

    /// True while this node belongs to no group.
    fn is_pristine(&self) -> bool {
        self.replica.members().nodes.is_empty()
    }
}

/// When this node last had a linearizable read, which proves that it led a majority. What it merely believes of its
/// leadership is no proof: a leader cut off from its majority goes on believing.
#[derive(Debug)]
pub struct Confirmed {
    since: Instant,
    /// Milliseconds after `since`, plus 1; 0 is never.
    at_ms: AtomicU64,
    /// It tried lately, while it believed that it led, and had no majority.
    failed: AtomicBool,
}

impl Default for Confirmed {
    fn default() -> Self {
        Self { since: Instant::now(), at_ms: AtomicU64::new(0), failed: AtomicBool::new(false) }
    }
}

impl Confirmed {
    /// Notes that a linearizable read succeeded now.
    pub fn now(&self) {
        self.at_ms.fetch_max(self.clock_ms(), Ordering::Relaxed);
        self.failed.store(false, Ordering::Relaxed);
    }

    /// Notes how a try ended: whether the node believed all the while that it led, and had no majority.
    pub fn tried(&self, failed: bool) {
        self.failed.store(failed, Ordering::Relaxed);
    }

    /// Whether the last one failed so. Not so for a leader that was elected a moment ago, and was not asked yet.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Whether one succeeded within `age`.
    pub fn within(&self, age: Duration) -> bool {
        let at_ms = self.at_ms.load(Ordering::Relaxed);
        at_ms > 0 && u128::from(self.clock_ms().saturating_sub(at_ms)) <= age.as_millis()
    }

    fn clock_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }
}

/// This machine's clock, milliseconds since the Unix epoch; 0 before it. What the region has to agree with goes by [`Clock`].
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
