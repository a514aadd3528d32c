//! Generates random load from many tenants in all regions.
//!
//! A tenant has a few concurrent clients, more secret names than quota, and preconditions taken
//! from recent responses. Some deadlines are so short that the outcome is unknown; the client then
//! retries under the same request id immediately, at the end, or never. Before a tenant's history
//! grows too long to check, its change feed is recorded and a new tenant replaces it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use pi_client::{Client, new_request_id};
use pi_types::RequestId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use crate::client::{ask, changes_since, start_token};
use crate::history::{Call, CallResult, Expect, Feed, Name, OpId, Place, Request, Response, SeenSecret};
use crate::record::Recorder;
use crate::secrets::NAMES;
use crate::{stale_job, undo};

/// A tenant of [`stale_job`] pauses this many times as long as the others, so that it meets faults.
const STALE_JOB_SLOWDOWN: u32 = 10;

/// Operations per tenant, excluding the final reads. Keeps the linearizability search fast.
const OPERATIONS_MAX: usize = 180;
/// Changes per tenant, including those with an unknown outcome. A region retains 128.
const CHANGES_MAX: usize = 105;
/// Unknown outcomes per tenant. Each one doubles the search space.
const OPEN_MAX: usize = 6;
/// Time limit for retries; longer than any fault.
const PATIENCE: Duration = Duration::from_secs(120);
/// The deadline of a call that is meant to be answered.
const DEADLINE: Duration = Duration::from_secs(2);

/// Parameters of the load.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Concurrent tenants per region.
    pub tenants: u32,
    /// Clients of each tenant.
    pub clients: u16,
    /// Maximum pause between a client's requests.
    pub pause: Duration,
}

/// Creates a client for a `(tenant, region)`. Retried on failure.
pub type Connect = dyn Fn(String, String) -> BoxFuture<'static, Result<Client>> + Send + Sync;

struct Shared {
    connect: Box<Connect>,
    regions: Vec<String>,
    recorder: Arc<Recorder>,
    seed: u64,
    shape: Shape,
    stop: AtomicBool,
    ids: AtomicU64,
    tenants: Vec<AtomicU32>,
}

/// The running clients.
pub struct Load {
    shared: Arc<Shared>,
    working: JoinSet<Result<()>>,
}

impl Load {
    /// Starts the clients.
    #[must_use]
    pub fn start(
        connect: Box<Connect>,
        regions: Vec<String>,
        recorder: Arc<Recorder>,
        seed: u64,
        shape: Shape,
    ) -> Self {
        let shared = Arc::new(Shared {
            tenants: regions.iter().map(|_| AtomicU32::new(0)).collect(),
            connect,
            regions,
            recorder,
            seed,
            shape,
            stop: AtomicBool::new(false),
            ids: AtomicU64::new(0),
        });
        let mut working = JoinSet::new();
        for region in 0..shared.regions.len() {
            for _ in 0..shape.tenants {
                working.spawn(run_tenants(Arc::clone(&shared), region));
            }
            working.spawn(run_rollbacks(Arc::clone(&shared), region));
            working.spawn(run_stale_jobs(Arc::clone(&shared), region));
        }
        Self { shared, working }
    }

    /// Lets every tenant finish. Returns the errors of those whose region did not respond in time
    /// or did not return their history, and the violations of [`undo`] and [`stale_job`].
    pub async fn stop(mut self) -> Vec<anyhow::Error> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut stuck = Vec::new();
        while let Some(ended) = self.working.join_next().await {
            stuck.extend(ended.context("a client panicked").flatten().err());
        }
        stuck
    }
}

async fn run_tenants(shared: Arc<Shared>, region: usize) -> Result<()> {
    while !shared.stop.load(Ordering::Relaxed) {
        let tenant = shared.tenants[region].fetch_add(1, Ordering::Relaxed);
        let place = Place { region: u8::try_from(region)?, tenant };
        let state = Arc::new(Tenant::begin(Arc::clone(&shared), place).await?);
        state.live().await.with_context(|| format!("{place:?}"))?;
    }
    Ok(())
}

/// Runs the tenants of [`undo`], one after the other.
async fn run_rollbacks(shared: Arc<Shared>, region: usize) -> Result<()> {
    let (region, stops) = (&shared.regions[region], || shared.stop.load(Ordering::Relaxed));
    let mut number = 0;
    while !stops() {
        number += 1;
        let tenant = format!("undo-{number}");
        let client = retry("its credential", || (shared.connect)(tenant.clone(), region.clone())).await?;
        let checked = undo::run(&client, shared.seed.wrapping_add(number), shared.shape.pause, &stops).await;
        checked.with_context(|| format!("rollbacks of tenant {tenant} in {region}"))?;
    }
    Ok(())
}

/// Runs the tenants of [`stale_job`], one after the other.
async fn run_stale_jobs(shared: Arc<Shared>, region: usize) -> Result<()> {
    let (region, stops) = (&shared.regions[region], || shared.stop.load(Ordering::Relaxed));
    let pause = shared.shape.pause * STALE_JOB_SLOWDOWN;
    for number in (1..=u64::MAX).take_while(|_| !stops()) {
        let tenant = format!("stale-{number}");
        let client = retry("its credential", || (shared.connect)(tenant.clone(), region.clone())).await?;
        let checked = stale_job::run(&client, shared.seed.wrapping_add(number), pause, &stops).await;
        checked.with_context(|| format!("replaced logins of tenant {tenant} in {region}"))?;
    }
    Ok(())
}

/// An operation whose outcome is unknown.
struct Open {
    id: OpId,
    ask: Request,
    request: RequestId,
}

/// One tenant in one region, from its first request to its last.
struct Tenant {
    shared: Arc<Shared>,
    place: Place,
    client: Client,
    start_token: String,
    /// The last seen version of each secret, for preconditions.
    seen: Mutex<BTreeMap<Name, SeenSecret>>,
    open: Mutex<Vec<Open>>,
    operations: AtomicUsize,
    changes: AtomicUsize,
}

impl Tenant {
    async fn begin(shared: Arc<Shared>, place: Place) -> Result<Self> {
        // Regions reuse tenant names, which tests that quotas and histories are separate.
        let tenant = format!("chaos-{}", place.tenant);
        let region = &shared.regions[usize::from(place.region)];
        let client = retry("its credential", || (shared.connect)(tenant.clone(), region.clone())).await?;
        let start_token = retry("the beginning of its history", || start_token(&client)).await?;
        Ok(Self {
            shared,
            place,
            client,
            start_token,
            seen: Mutex::default(),
            open: Mutex::default(),
            operations: AtomicUsize::new(0),
            changes: AtomicUsize::new(0),
        })
    }

    async fn live(self: Arc<Self>) -> Result<()> {
        let mut clients = JoinSet::new();
        for number in 0..self.shared.shape.clients {
            clients.spawn(Arc::clone(&self).work(number));
        }
        while let Some(ended) = clients.join_next().await {
            ended.context("a client panicked")??;
        }
        let mut rng = self.rng(u16::MAX);
        let open = std::mem::take(&mut *lock(&self.open));
        for open in open {
            if rng.random_bool(0.5) {
                self.resolve(0, open).await?;
            }
        }
        // Read the final state, including payloads.
        let names: Vec<Name> = match self.retry_read(Request::List).await? {
            Response::Listed { secrets, .. } => secrets.into_iter().map(|secret| secret.name).collect(),
            _ => Vec::new(),
        };
        for name in names {
            self.retry_read(Request::Access { name }).await?;
        }
        self.retry_read(Request::Count).await?;
        let changes = retry("its history", || changes_since(&self.client, self.start_token.clone())).await?;
        self.shared.recorder.feed(Feed { place: self.place, changes });
        Ok(())
    }

    /// Runs one client: random requests, one at a time.
    async fn work(self: Arc<Self>, number: u16) -> Result<()> {
        let mut rng = self.rng(number);
        while self.should_continue() {
            let id = self.id();
            let ask = self.random_request(&mut rng);
            let (request, mutates) = (new_request_id(), ask.mutates());
            let hurried = rng.random_bool(0.05);
            let deadline = if hurried { Duration::from_millis(rng.random_range(2..40)) } else { DEADLINE };
            let end = self.call(number, id, &ask, request, deadline).await;
            let changed = match &end {
                CallResult::Answered(response) => response.changed_at().is_some(),
                CallResult::Unavailable | CallResult::Untimely | CallResult::Forgotten => false,
                CallResult::Unknown => mutates,
            };
            self.changes.fetch_add(usize::from(changed), Ordering::Relaxed);
            match end {
                CallResult::Unknown if mutates => {
                    let open = Open { id, ask, request };
                    let leave = rng.random_bool(0.4) && lock(&self.open).len() < OPEN_MAX;
                    if leave { lock(&self.open).push(open) } else { self.resolve(number, open).await? }
                }
                // A retry must get the same response.
                CallResult::Answered(_) if mutates && rng.random_bool(0.02) => {
                    self.call(number, id, &ask, request, DEADLINE).await;
                }
                // Back off while the region is unavailable.
                CallResult::Unavailable | CallResult::Untimely | CallResult::Forgotten => {
                    tokio::time::sleep(Duration::from_millis(100)).await
                }
                _ => {}
            }
            let pause = self.shared.shape.pause.mul_f64(rng.random());
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    fn should_continue(&self) -> bool {
        !self.shared.stop.load(Ordering::Relaxed)
            && self.operations.load(Ordering::Relaxed) < OPERATIONS_MAX
            && self.changes.load(Ordering::Relaxed) < CHANGES_MAX
    }

    fn random_request(&self, rng: &mut SmallRng) -> Request {
        let name = rng.random_range(0..NAMES);
        let seen = lock(&self.seen).get(&name).cloned();
        let expect = seen.filter(|_| rng.random_bool(0.4)).map(|seen| match rng.random_bool(0.5) {
            true => Expect::Uid { uid: seen.uid, creator: seen.creator },
            false => Expect::Revision { revision: seen.revision, writer: seen.writer },
        });
        match rng.random_range(0..100) {
            0..34 => Request::Create { name },
            34..50 => Request::Update { name, payload: rng.random_bool(0.7), expect },
            50..65 => Request::Delete { name, expect },
            65..75 => Request::Get { name },
            75..88 => Request::Access { name },
            88..95 => Request::List,
            _ => Request::Count,
        }
    }

    /// Makes one call and records it.
    async fn call(
        &self,
        process: u16,
        id: OpId,
        what: &Request,
        request: RequestId,
        deadline: Duration,
    ) -> CallResult {
        let recorder = &self.shared.recorder;
        let invoked_us = recorder.now_us();
        let end = ask(&self.client, id, what, request, deadline).await;
        let returned_us = recorder.now_us();
        if let CallResult::Answered(response) = &end {
            self.remember(response);
        }
        let (place, ask, end_too) = (self.place, what.clone(), end.clone());
        recorder.call(Call { id, place, process, ask, invoked_us, returned_us, end: end_too });
        end
    }

    fn remember(&self, response: &Response) {
        let (Response::Created { secret, .. }
        | Response::Updated { secret }
        | Response::Found { secret, .. }) = response
        else {
            return;
        };
        lock(&self.seen).insert(secret.name, secret.clone());
    }

    /// Retries under the same request id until the region responds or rejects the request's time.
    async fn resolve(&self, process: u16, open: Open) -> Result<()> {
        let until = Instant::now() + PATIENCE;
        while !matches!(
            self.call(process, open.id, &open.ask, open.request, DEADLINE).await,
            CallResult::Answered(_) | CallResult::Untimely | CallResult::Forgotten
        ) {
            ensure!(
                Instant::now() < until,
                "the outcome of {:?} was not resolved within {PATIENCE:?}",
                open.id
            );
        }
        Ok(())
    }

    /// Retries a read until it is answered.
    async fn retry_read(&self, ask: Request) -> Result<Response> {
        let until = Instant::now() + PATIENCE;
        loop {
            if let CallResult::Answered(response) =
                self.call(0, self.id(), &ask, new_request_id(), DEADLINE).await
            {
                return Ok(response);
            }
            ensure!(Instant::now() < until, "{ask:?} was not answered within {PATIENCE:?}");
        }
    }

    fn id(&self) -> OpId {
        self.operations.fetch_add(1, Ordering::Relaxed);
        OpId(self.shared.ids.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Each client has its own generator, so its choices do not depend on the others' progress.
    fn rng(&self, client: u16) -> SmallRng {
        let Place { region, tenant } = self.place;
        let own = u64::from(tenant) << 32 | u64::from(region) << 16 | u64::from(client);
        SmallRng::seed_from_u64(self.shared.seed ^ own.wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }
}

async fn retry<T, F>(what: &str, mut attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) if Instant::now() >= until => {
                return Err(error.context(format!("{what}: not within {PATIENCE:?}")));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock()
}
