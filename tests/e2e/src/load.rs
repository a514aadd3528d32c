//! A write load that resolves every outcome, so the store can be compared exactly with a model.
//!
//! Each writer has its own tenant and loops over create, update, read back and, every second time,
//! delete. After an unknown outcome or a full disk it retries under the same request id. A lost or
//! duplicated write then shows as an unexpected refusal or as a difference from the model.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pi_client::{CallOptions, Client, Error, admin, new_request_id, reason, regions, secrets};
use pi_dev::Cluster;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::request::{self, patient};
use crate::{await_equal_replicas, eventually, payload, tenant};

/// Time limit for retrying one write; longer than any outage in the tests.
const RESOLVE_WITHIN: Duration = Duration::from_secs(60);

/// Pause between retries while disks are full.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// The pause after each secret of a light load. Every election and restart takes longer.
const LIGHT_PAUSE: Duration = Duration::from_millis(100);

/// Gives a tenant a quota of secrets that no test reaches.
pub async fn raise_quota(cluster: &Cluster, region: &str, tenant: &str) -> Result<()> {
    let (tenant, secrets_max) = (tenant.to_owned(), Some(1_000_000));
    let request = admin::SetQuotaRequest { tenant, secrets_max, ..Default::default() };
    cluster.operator(region)?.set_quota(request, patient()).await?;
    Ok(())
}

/// The running writers.
pub struct Load {
    region: String,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    /// Whether the test waits for writes. The writers then skip their pauses.
    is_awaited: watch::Sender<bool>,
    writers: JoinSet<Result<Writer>>,
}

/// The results of a finished load.
pub struct History {
    region: String,
    writers: Vec<Writer>,
}

/// A secret in the model.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expected {
    uid: String,
    revision: u64,
    generation: u64,
    payload: Vec<u8>,
}

struct Writer {
    tenant: String,
    client: Client,
    model: BTreeMap<String, Expected>,
    /// When each write was acknowledged, and its revision.
    acknowledged: Vec<(Instant, u64)>,
    /// Calls that timed out, with an unknown outcome or without changing anything.
    failed: u64,
    /// Reads that timed out.
    failed_reads: u64,
    /// Calls that were refused because disks were full.
    full: u64,
    total: Arc<AtomicU64>,
    /// The pause before each further secret.
    pause: Duration,
    is_awaited: watch::Receiver<bool>,
}

impl Load {
    /// Starts writers in one region, through all gateways. They never pause, so every fault meets
    /// writes in flight. That takes all idle CPU time, so prefer [`Self::light`].
    ///
    /// # Errors
    /// The quotas cannot be raised.
    pub async fn start(cluster: &Cluster, region: &str, writers: usize) -> Result<Self> {
        Self::with_pause(cluster, region, writers, Duration::ZERO).await
    }

    /// Starts two writers that pause after each secret, except while the test waits for writes.
    ///
    /// # Errors
    /// The quotas cannot be raised.
    pub async fn light(cluster: &Cluster, region: &str) -> Result<Self> {
        Self::with_pause(cluster, region, 2, LIGHT_PAUSE).await
    }

    async fn with_pause(cluster: &Cluster, region: &str, writers: usize, pause: Duration) -> Result<Self> {
        let mut load = Self::without_writers(region);
        for _ in 0..writers {
            let tenant = tenant("load");
            raise_quota(cluster, region, &tenant).await?;
            load.add_writer(cluster.client(&tenant, region).await?, tenant, pause);
        }
        Ok(load)
    }

    /// A load for a region that `pi-dev` does not run. It needs [`Self::add_writer`].
    #[must_use]
    pub fn without_writers(region: &str) -> Self {
        let (stop, acknowledged, is_awaited) = Default::default();
        Self { region: region.to_owned(), stop, acknowledged, is_awaited, writers: JoinSet::new() }
    }

    /// Starts a writer that waits for `pause` after each secret, except in [`Self::unpaused`].
    /// The client's tenant must have no secret and a high quota.
    pub fn add_writer(&mut self, client: Client, tenant: String, pause: Duration) {
        let writer = Writer {
            client,
            tenant,
            model: BTreeMap::new(),
            acknowledged: Vec::new(),
            failed: 0,
            failed_reads: 0,
            full: 0,
            total: Arc::clone(&self.acknowledged),
            pause,
            is_awaited: self.is_awaited.subscribe(),
        };
        self.writers.spawn(writer.run(Arc::clone(&self.stop)));
    }

    /// Waits until `writes` more writes are acknowledged.
    ///
    /// # Errors
    /// No write is acknowledged for [`crate::PATIENCE`].
    pub async fn progress(&self, writes: u64) -> Result<()> {
        let acknowledged = || self.acknowledged.load(Ordering::Relaxed);
        let goal = acknowledged() + writes;

        self.unpaused(async {
            while let before = acknowledged()
                && before < goal
            {
                let next = || async { (acknowledged() > before).then_some(()) };
                eventually(&format!("another write after {before} of {goal}"), next).await?;
            }
            Ok(())
        })
        .await
    }

    /// Runs `work` while the writers do not pause, so that even a short operation meets writes.
    pub async fn unpaused<T>(&self, work: impl Future<Output = T>) -> T {
        self.is_awaited.send_replace(true);
        let result = work.await;
        self.is_awaited.send_replace(false);
        result
    }

    /// Waits for something that enough writes cause, however long they take.
    ///
    /// # Errors
    /// The writes stop, or `check` finds nothing within 20,000 of them.
    pub async fn until<T>(&self, what: &str, check: impl AsyncFn() -> Option<T>) -> Result<T> {
        for _ in 0..1_000 {
            if let Some(found) = check().await {
                return Ok(found);
            }
            self.progress(20).await?;
        }
        anyhow::bail!("not within 20,000 writes: {what}")
    }

    /// Stops the load after each writer has resolved its current write.
    ///
    /// # Errors
    /// A writer got an unexpected refusal or a wrong read, or could not resolve an outcome.
    pub async fn stop(mut self) -> Result<History> {
        self.stop.store(true, Ordering::Relaxed);
        let mut writers = Vec::new();
        while let Some(writer) = self.writers.join_next().await {
            writers.push(writer.context("a writer panicked")??);
        }
        Ok(History { region: self.region, writers })
    }

    /// Stops the load, checks that no write is lost and that replicas agree, and prints figures.
    pub async fn verified(self, cluster: &Cluster) -> History {
        let history = self.stop().await.unwrap();
        history.verify().await.unwrap();
        await_equal_replicas(cluster, &history.region).await.unwrap();
        println!("{history}");
        history
    }

    /// Checks that writes continue after `operation` and that none is lost, and prints figures.
    pub async fn finish(self, operation: &str) {
        self.progress(20).await.unwrap();
        let history = self.stop().await.unwrap();
        history.verify().await.unwrap();
        println!("{operation}: {history}");
    }
}

impl Writer {
    async fn run(mut self, stop: Arc<AtomicBool>) -> Result<Self> {
        let mut number = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            number += 1;
            let name = format!("s-{number}");
            self.create(&name).await.with_context(|| format!("create {} {name}", self.tenant))?;
            self.update(&name, number).await.with_context(|| format!("update {} {name}", self.tenant))?;
            self.read_back(&name).await.with_context(|| format!("access {} {name}", self.tenant))?;
            if number.is_multiple_of(2) {
                self.delete(&name).await.with_context(|| format!("delete {} {name}", self.tenant))?;
            }
            if !self.pause.is_zero() {
                _ = tokio::time::timeout(self.pause, self.is_awaited.wait_for(|it| *it)).await;
            }
        }
        Ok(self)
    }

    async fn create(&mut self, name: &str) -> Result<()> {
        let payload = payload(&format!("{name}-created"));
        let request = request::create(name, payload.clone());
        let client = self.client.clone();
        let answer = self.outcome(|options| client.create(request.clone(), options)).await?;
        let secret = answer.secret.context("a creation is answered with the secret")?;
        ensure!(secret.generation == 1, "a new secret has generation {}", secret.generation);
        let expected = Expected { uid: secret.uid, revision: secret.revision, generation: 1, payload };
        self.acknowledge(secret.revision)?;
        ensure!(self.model.insert(name.to_owned(), expected).is_none(), "{name} was created twice");
        Ok(())
    }

    async fn update(&mut self, name: &str, number: u64) -> Result<()> {
        let payload = payload(&format!("{name}-updated-{number}"));
        let request = request::update(name, payload.clone());
        let client = self.client.clone();
        let answer = self.outcome(|options| client.update(request.clone(), options)).await?;
        let secret = answer.secret.context("an update is answered with the secret")?;
        self.acknowledge(secret.revision)?;
        let expected = self.model.get_mut(name).context("the updated secret is not in the model")?;
        expected.generation += 1;
        ensure!(
            answer.changed && secret.uid == expected.uid && secret.generation == expected.generation,
            "expected {expected:?}, got {secret:?}"
        );
        (expected.revision, expected.payload) = (secret.revision, payload);
        Ok(())
    }

    async fn read_back(&mut self, name: &str) -> Result<()> {
        match self.client.access(request::access(name), CallOptions::default()).await {
            Ok(answer) => {
                let expected = &self.model[name];
                ensure!(answer.payload == expected.payload, "read another payload than was written last");
                ensure!(
                    answer.revision >= expected.revision,
                    "read a state older than an acknowledged write"
                );
                Ok(())
            }
            Err(Error::Unavailable { .. }) => {
                self.failed_reads += 1;
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn delete(&mut self, name: &str) -> Result<()> {
        let request = request::delete(name);
        let client = self.client.clone();
        let answer = self.outcome(|options| client.delete(request.clone(), options)).await?;
        self.acknowledge(answer.revision)?;
        self.model.remove(name).context("the deleted secret is not in the model")?;
        Ok(())
    }

    /// Repeats a call under one request id until its outcome is known.
    async fn outcome<T, F>(&mut self, call: impl Fn(CallOptions) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let options = CallOptions { request_id: Some(new_request_id()), ..CallOptions::default() };
        let mut until = Instant::now() + RESOLVE_WITHIN;
        loop {
            match call(options.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(Error::Refused(why)) if why.reason.as_deref() == Some(reason::STORAGE_FULL) => {
                    self.full += 1;
                    until = Instant::now() + RESOLVE_WITHIN;
                    tokio::time::sleep(FULL_PAUSE).await;
                }
                Err(Error::Unknown { .. } | Error::Unavailable { .. }) => self.failed += 1,
                Err(error) => return Err(error.into()),
            }
            ensure!(Instant::now() < until, "no outcome within {RESOLVE_WITHIN:?}");
        }
    }

    fn acknowledge(&mut self, revision: u64) -> Result<()> {
        if let Some((_, last)) = self.acknowledged.last() {
            ensure!(revision > *last, "revision {revision} was returned after {last}");
        }
        self.acknowledged.push((Instant::now(), revision));
        self.total.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl History {
    /// Writes that were acknowledged.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.writers.iter().map(|w| w.acknowledged.len()).sum()
    }

    /// Calls that ended as unknown or unavailable and were retried.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.writers.iter().map(|w| w.failed).sum()
    }

    /// Reads that timed out. They are not retried.
    #[must_use]
    pub fn failed_reads(&self) -> u64 {
        self.writers.iter().map(|w| w.failed_reads).sum()
    }

    /// Writes that were refused because disks were full, and retried.
    #[must_use]
    pub fn refused_as_full(&self) -> u64 {
        self.writers.iter().map(|w| w.full).sum()
    }

    /// The longest time without an acknowledged write.
    #[must_use]
    pub fn longest_gap(&self) -> Duration {
        self.gaps().map(|(from, to)| to - from).max().unwrap_or_default()
    }

    /// The longest gap between acknowledged writes that ended between `from` and `to`.
    #[must_use]
    pub fn longest_gap_between(&self, from: Instant, to: Instant) -> Duration {
        let ended = self.gaps().filter(|(_, end)| (from..=to).contains(end));
        ended.map(|(from, to)| to - from).max().unwrap_or_default()
    }

    /// The intervals between consecutive acknowledgements, over all writers.
    fn gaps(&self) -> impl Iterator<Item = (Instant, Instant)> {
        let times: BTreeSet<Instant> =
            self.writers.iter().flat_map(|w| &w.acknowledged).map(|a| a.0).collect();
        let next: Vec<_> = times.iter().copied().skip(1).collect();
        times.into_iter().zip(next)
    }

    /// Compares names, uids, revisions, generations, payloads and quota use with the model. This
    /// detects lost, duplicated and phantom writes.
    ///
    /// # Errors
    /// The first difference.
    pub async fn verify(&self) -> Result<()> {
        let mut revisions = BTreeSet::new();
        for (_, revision) in self.writers.iter().flat_map(|w| &w.acknowledged) {
            ensure!(revisions.insert(*revision), "revision {revision} was given to two writes");
        }
        for writer in &self.writers {
            writer.verify(&self.region).await.with_context(|| format!("tenant {}", writer.tenant))?;
        }
        Ok(())
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (writes, failed, gap) = (self.acknowledged(), self.failed(), self.longest_gap());
        write!(f, "{writes} writes acknowledged, {failed} failed calls; longest write gap {gap:.0?}")
    }
}

impl Writer {
    async fn verify(&self, region: &str) -> Result<()> {
        let mut listed = BTreeMap::new();
        let mut request = secrets::ListRequest { page_size: 500, ..secrets::ListRequest::default() };
        loop {
            let page = self.client.list(request.clone(), patient()).await?;
            for secret in page.secrets {
                ensure!(listed.insert(secret.name.clone(), secret).is_none(), "a name is listed twice");
            }
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        for name in listed.keys() {
            ensure!(self.model.contains_key(name), "{name} is there, but was deleted or never created");
        }
        for (name, expected) in &self.model {
            let Some(secret) = listed.get(name) else {
                bail!("{name} was acknowledged and is lost: {expected:?}")
            };
            let payload = self.client.access(request::access(name), patient()).await?.payload.to_vec();
            let found = Expected {
                uid: secret.uid.clone(),
                revision: secret.revision,
                generation: secret.generation,
                payload,
            };
            ensure!(found == *expected, "{name}: expected {expected:?}, found {found:?}");
        }
        let request = regions::GetRegionRequest { region: region.to_owned(), ..Default::default() };
        let used = self.client.get_region(request, patient()).await?.secrets_used;
        ensure!(used as usize == self.model.len(), "{used} are counted, {} are there", self.model.len());
        Ok(())
    }
}
