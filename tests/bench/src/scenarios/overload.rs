//! The case `overload`: measures the capacity, and then offers a multiple of it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use parking_lot::{Mutex, MutexGuard};
use pi_auth::jwt::{Audience, Correction};
use pi_client::Credential;
use pi_proto::pods::v1::{CreateRequest, CreateResponse};

use super::client::{Client, Gateway};
use super::generate::{OUTSTANDING_MAX, Outcome, Tally, closed_loop, on_own_thread, open_loop};
use super::meter::{self, Cpu, Memory};
use super::table::{Round, Table};
use super::tenants::{Tenant, concurrently};
use super::{Subject, clients, in_rounds, window};
use crate::args::Run;
use crate::target;

/// Enough tenants that none reaches the rate limit of its credential.
pub const TENANTS: usize = 64;
/// A gateway allows 1,024 concurrent requests on a connection.
pub const CONNECTIONS: usize = OUTSTANDING_MAX / 1_024;
/// The secrets of each tenant that accesses read.
const PREPARED: usize = 4;

/// The request that a load repeats.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    Creates,
    Accesses,
    /// Dry runs of a pod whose manifest is as costly to parse as possible.
    Expensive,
    /// Accesses, each with a token that no node has seen.
    NewTokens,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Creates => "creates",
            Self::Accesses => "accesses",
            Self::Expensive => "expensive requests",
            Self::NewTokens => "new tokens",
        }
    }
}

/// The tenants of one cluster, and their requests.
pub struct Workload {
    pub gateway: Gateway,
    credentials: Vec<Credential>,
    payload: Vec<u8>,
    expensive: CreateRequest,
    /// The unused tokens for [`Operation::NewTokens`].
    new_tokens: Mutex<Vec<Credential>>,
    /// Makes the names of new secrets unique, and the new tokens.
    created: AtomicU64,
}

impl Workload {
    /// Creates the tenants of each subject, and the secrets that accesses read.
    pub(super) async fn prepare_all(subjects: &[Subject], run: &Run) -> Result<Vec<Arc<Self>>> {
        let mut workloads = Vec::new();
        for Subject { cluster, .. } in subjects {
            let tenants = Tenant::create_all(cluster, TENANTS).await?;
            let payload = target::payload()?;
            let store = async |number: usize| {
                tenants[number % TENANTS].store(&prepared(number / TENANTS), payload.clone()).await
            };
            concurrently(TENANTS * PREPARED, store).await?;

            workloads.push(Arc::new(Self {
                gateway: Gateway::of(cluster, Duration::from_millis(run.scenarios.deadline_ms))?,
                credentials: tenants.into_iter().map(|tenant| tenant.credential).collect(),
                payload,
                expensive: expensive_request(),
                new_tokens: Mutex::default(),
                created: AtomicU64::new(0),
            }));
        }
        Ok(workloads)
    }

    /// Signs the tokens for `count` requests ahead, because signing would slow the load program.
    pub fn sign_tokens(&self, tenant: usize, count: usize) -> Result<()> {
        let Credential::Signer { signer, cluster } = &self.credentials[tenant] else {
            bail!("the tenant has no secret key");
        };
        let audience = Audience { cluster: cluster.clone(), region: target::REGION.parse()? };
        let sign = |_| {
            // Nodes ignore an invalid stamp. Without it, the tokens of one second would be equal.
            let stamp = self.created.fetch_add(1, Ordering::Relaxed).to_string();
            signer.correct(&audience, Some(Correction::Stamp(stamp)));
            Credential::Token(signer.sign(&audience, pi_runtime::time::now_ms()))
        };
        *self.new_tokens() = (0..count).map(sign).collect();
        signer.forget();
        Ok(())
    }

    fn new_tokens(&self) -> MutexGuard<'_, Vec<Credential>> {
        self.new_tokens.lock()
    }

    /// One request. Consecutive numbers belong to the `tenants` in turn.
    pub fn request(
        self: &Arc<Self>,
        client: &Arc<Client>,
        operation: Operation,
        tenants: &Range<usize>,
        number: u64,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        let workload = Arc::clone(self);
        let client = Arc::clone(client);
        let tenant = tenants.start + number as usize % tenants.len();
        let secret = number as usize / tenants.len() % PREPARED;
        async move {
            let caller = client.caller(number, &workload.credentials[tenant]);
            match operation {
                Operation::Accesses => caller.access(prepared(secret), &workload.payload).await,
                Operation::NewTokens => {
                    let token = workload.new_tokens().pop().expect("each scheduled request has a token");
                    client.caller(number, &token).access(prepared(secret), &workload.payload).await
                }
                Operation::Expensive => caller
                    .call::<CreateResponse>("/pi.pods.v1.Pods/Create", &workload.expensive)
                    .await
                    .map(drop),
                Operation::Creates => {
                    let name = format!("created-{:012}", workload.created.fetch_add(1, Ordering::Relaxed));
                    caller.create(name, workload.payload.clone()).await.map(drop)
                }
            }
        }
    }

    /// Measures the capacity in a closed loop, and adds it to `round`. Also returns the CPU usage.
    pub(super) async fn capacity(
        self: &Arc<Self>,
        subject: &Subject,
        operation: Operation,
        run: &Run,
        round: &mut Round,
    ) -> Result<(f64, Cpu)> {
        let client = self.gateway.connect(CONNECTIONS).await?;
        let window = window(run);
        let request = |number| self.request(&client, operation, &(0..TENANTS), number);
        let requests = closed_loop(window, clients(run), request);
        let (tally, cpu) = tokio::try_join!(requests, Cpu::during(&subject.cluster, window))?;

        let cause = tally.first_failure().unwrap_or_else(|| "--seconds is too short".to_owned());
        ensure!(tally.successes > 0, "cannot measure the capacity of {}: {cause}", subject.name);
        round.require_success("capacity", &tally);
        round.add("capacity, answers/s", tally.per_second());
        Ok((tally.per_second(), cpu))
    }

    /// The capacity for [`Operation::Expensive`]. It counts the time until the last answer, because
    /// a slow machine may give none within the window.
    pub(super) async fn expensive_capacity(self: &Arc<Self>, run: &Run, round: &mut Round) -> Result<f64> {
        let client = self.gateway.connect(CONNECTIONS).await?;
        let window = window(run);
        let request = |number| self.request(&client, Operation::Expensive, &(0..TENANTS), number);
        let tally = closed_loop(window, clients(run), request).await?;
        if let Some(failure) = tally.first_failure() {
            bail!("an expensive request failed: {failure}");
        }

        let per_second = tally.operations as f64 / window.start.elapsed().as_secs_f64();
        round.add("capacity, expensive requests/s", per_second);
        Ok(per_second)
    }

    /// Offers `rate` requests per second from a thread and connections of their own.
    pub fn offer(
        self: &Arc<Self>,
        operation: Operation,
        tenants: Range<usize>,
        rate: f64,
        window: super::Window,
    ) -> impl Future<Output = Result<Tally>> {
        let workload = Arc::clone(self);
        on_own_thread(async move || {
            let client = workload.gateway.connect(CONNECTIONS).await?;
            open_loop(window, rate, |number| workload.request(&client, operation, &tenants, number)).await
        })
    }
}

/// The most costly valid request that is known: almost 128 KiB of nested empty lists.
fn expensive_request() -> CreateRequest {
    let lists = format!("{}{},", "[".repeat(16), "]".repeat(16)).repeat(3_950);
    let spec = format!(r#"{{"containers":[{{"name":"c","image":"a","args":[{lists}0]}}]}}"#);
    CreateRequest {
        region: target::REGION.to_owned(),
        manifest: format!(r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"p"}},"spec":{spec}}}"#),
        validate_only: true,
        ..CreateRequest::default()
    }
}

fn prepared(number: usize) -> String {
    format!("prepared-{number}")
}

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let workloads = Workload::prepare_all(subjects, run).await?;
    let mut tables = Vec::new();
    for operation in [Operation::Creates, Operation::Accesses] {
        let name = operation.name();
        let round = async |index: usize, _| round(&subjects[index], &workloads[index], operation, run).await;
        tables.push(in_rounds(&format!("overload with {name}"), subjects, run, round).await?);
    }
    Ok(tables)
}

async fn round(
    subject: &Subject,
    workload: &Arc<Workload>,
    operation: Operation,
    run: &Run,
) -> Result<Round> {
    let cluster = &subject.cluster;
    let mut round = Round::default();
    let (capacity, usual_cpu) = workload.capacity(subject, operation, run, &mut round).await?;
    let term_before = meter::term(cluster).await?;
    let before = Memory::peak(cluster, tokio::time::Instant::now()).await?;

    let rate = capacity * f64::from(run.scenarios.factor);
    let window = window(run);
    let (tally, cpu, peak) = tokio::try_join!(
        workload.offer(operation, 0..TENANTS, rate, window),
        Cpu::during(cluster, window),
        Memory::peak(cluster, window.end),
    )?;
    let term_after = meter::term(cluster).await?;

    round.add("requests sent, relative to the capacity", tally.sent_per_second() / capacity);
    round.add("successes/s", tally.per_second());
    round.add("successes, relative to the capacity", tally.per_second() / capacity);
    round.add("p50 ms of successes", tally.latency_ms(0.5));
    round.add("p99 ms of successes", tally.latency_ms(0.99));
    round.add("elections (increase of the term)", (term_after - term_before) as f64);
    round.add("gateway MB before", before.gateway);
    round.add("gateway MB at the peak", peak.gateway);
    round.add("largest node MB before", before.node);
    round.add("largest node MB at the peak", peak.node);
    for (load, cpu) in [("capacity", usual_cpu), ("overload", cpu)] {
        round.add(format!("gateway's cores at {load}"), cpu.gateway);
        round.add(format!("nodes' cores at {load}"), cpu.nodes);
        round.add(format!("load program's cores at {load}"), cpu.load);
    }
    add_failures(&mut round, "requests", &tally, rate);
    Ok(round)
}

/// Adds the failures of an open loop by their reason, and a remark if it did not offer `rate`.
/// Refusals are expected, but a wrong answer makes the round invalid.
pub fn add_failures(round: &mut Round, load: &str, tally: &Tally, rate: f64) {
    for (reason, count) in &tally.failures {
        round.add(format!("% of {load} failed: {reason}"), *count as f64 * 100.0 / tally.operations as f64);
    }
    if let Some(count) = tally.failures.get(super::client::WRONG_ANSWER) {
        round.invalidate(format!("{load}: {count} answers were wrong"));
    }
    if let Some(shortfall) = tally.shortfall(rate) {
        round.remark(format!("{load}: {shortfall}"));
    }
}
