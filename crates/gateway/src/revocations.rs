//! Carries the regions' signed revocations to each other (`docs/adr/0027`).
//!
//! Each region has a task that brings it the others' revocations. After a poll has shown a new
//! version of any region's credentials, the task runs a *round*: it reads the changes of every
//! region's list, offers its own region what that lacks, and ends the region's hold (`hold.rs`). It
//! also reads while its region is down, because the others may be down when that one returns.
//!
//! **Invariant:** a revocation is opaque bytes here, and only in memory. Every region stores the
//! same bytes, so comparing them shows what a region lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use http::uri::PathAndQuery;
use pi_proto::raft::v1::{
    DeliverRevocationsRequest, DeliverRevocationsResponse, ListRevocationsRequest, ListRevocationsResponse,
    RevocationsPart,
};
use pi_runtime::shutdown::Shutdown;
use pi_types::limits::{CREDENTIALS_MAX, REVOCATION_BYTES_MAX, REVOCATIONS_OFFERED_MAX};
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;
use crate::region::Region;
use crate::regions::Regions;

static LIST: PathAndQuery = PathAndQuery::from_static("/pi.raft.v1.Revocations/ListRevocations");
static DELIVER: PathAndQuery = PathAndQuery::from_static("/pi.raft.v1.Revocations/DeliverRevocations");
const RESPONSE_BYTES_MAX: usize = CREDENTIALS_MAX as usize * REVOCATION_BYTES_MAX;
/// A revocation's field number and length in a request, and a share of the other fields.
const FRAMING_BYTES: usize = 3;

/// How long a held region waits for the others' lists. It then gets their last known ones.
const HELD_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a read for which no request waits. It suffices for a long list on a slow link.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failed read, and the least pause after a round.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Brings the other regions' revocations to `region` until shutdown.
pub(crate) async fn carry(
    region: Arc<Region>,
    regions: Arc<Regions>,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let mut carrier = Carrier {
        region: &region,
        regions: &regions,
        lists: BTreeMap::new(),
        settled: Settled::default(),
        done: Vec::new(),
    };
    shutdown.run(carrier.run()).await;
    Ok(())
}

struct Carrier<'a> {
    region: &'a Region,
    regions: &'a Regions,
    /// The last list of each region, by its name.
    lists: BTreeMap<String, List>,
    settled: Settled,
    /// Each region's [`version`] at the start of the last round, if nothing failed in that round.
    done: Vec<Option<u64>>,
}

/// A region's revocations, in the parts that its leader has made, by their digests.
#[derive(Default)]
struct List(BTreeMap<u64, Vec<Bytes>>);

/// The revocations that the region has applied or has no use for, such as those of credentials that
/// it lacks. That holds only for one version of its credentials.
#[derive(Default)]
struct Settled {
    version: u64,
    revocations: BTreeSet<Bytes>,
}

impl Carrier<'_> {
    async fn run(&mut self) {
        let (region, regions) = (self.region, self.regions);
        let situation = || (region.hold.awaits_delivery_since(), leader_id(region));
        let mut polled = regions.polled.subscribe();

        // The first poll may have ended before this task began.
        polled.mark_changed();
        while polled.changed().await.is_ok() {
            // A round must not keep a new leader or a new hold waiting.
            let before = situation();
            tokio::select! {
                biased;
                () = self.round(before.0) => {}
                () = until(regions, || situation() != before) => polled.mark_changed(),
            }
        }
    }

    /// Does nothing unless a version has changed, or the region has been held `since` a time.
    async fn round(&mut self, since: Option<Instant>) {
        let all = Vec::from_iter(self.regions.load().values().cloned());
        let versions = Vec::from_iter(all.iter().map(|it| version(it)));
        if all.len() < 2 || (since.is_none() && versions == self.done) {
            return;
        }
        self.done.clear();

        let own = self.region.route().available_leader().cloned().zip(version(self.region));

        // Read first, because a revocation may have been made or withdrawn since the last poll.
        let mut is_complete = self.read_all(&all, since).await;

        let started = Instant::now();
        if let Some((leader, version)) = own {
            match self.deliver(&leader, version).await {
                Some(()) => since.into_iter().for_each(|since| self.region.hold.release(since)),
                None => is_complete = false,
            }
        }
        if is_complete {
            self.done = versions;
        }

        // A compromised region could otherwise keep this region's leader busy with forged lists.
        let pause = if self.region.hold.is_active() { PAUSE_MIN } else { 4 * started.elapsed() };
        sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }

    /// Updates the lists of the regions that answer. Returns whether all with a leader did.
    async fn read_all(&mut self, all: &[Arc<Region>], held_since: Option<Instant>) -> bool {
        for region in all {
            self.lists.entry(region.name().to_owned()).or_default();
        }

        // Both are ordered by name, and no region is ever removed.
        let mut reads = Vec::new();
        for (region, list) in all.iter().zip(self.lists.values_mut()) {
            reads.push(list.update(region, self.regions, held_since));
        }
        let results = join_all(reads).await;

        let mut is_complete = true;
        for (region, is_read) in all.iter().zip(results) {
            is_complete &= is_read || leader_id(region).is_none();
            // An outdated list of the own region could have revocations that a restore has lost.
            if !is_read && region.name() == self.region.name() {
                self.lists.remove(region.name());
            }
        }
        is_complete
    }

    /// Offers the revocations that the region lacks and has not settled. Even an empty offer goes
    /// out, because it shows the leader that no revocation is outstanding.
    async fn deliver(&mut self, leader: &Node, version: u64) -> Option<()> {
        let mut lacking = BTreeSet::from_iter(self.lists.values().flat_map(List::revocations).cloned());
        for own in self.lists.get(self.region.name()).into_iter().flat_map(List::revocations) {
            lacking.remove(own);
        }
        let Settled { version: settled_version, revocations: settled } = &mut self.settled;
        settled.retain(|it| *settled_version == version && lacking.contains(it));
        *settled_version = version;

        let request = DeliverRevocationsRequest {
            region: self.region.name().to_owned(),
            revocations: lacking.difference(settled).take(REVOCATIONS_OFFERED_MAX).cloned().collect(),
            gateway_id: self.region.gateway_id.get(),
        };
        let delivery = leader.call::<DeliverRevocationsResponse>(&DELIVER, &request, RESPONSE_BYTES_MAX);
        let outstanding = BTreeSet::from_iter(timeout(DELIVERY_TIMEOUT, delivery).await.ok()??.outstanding);

        let offered = (0..).zip(request.revocations);
        settled.extend(offered.filter(|(position, _)| !outstanding.contains(position)).map(|(_, it)| it));
        Some(())
    }
}

impl List {
    fn revocations(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values().flatten()
    }

    /// Reads the list of `region`, and returns whether that worked. During a hold, it retries at
    /// first, because the regions may be returning together.
    async fn update(&mut self, region: &Region, regions: &Regions, held_since: Option<Instant>) -> bool {
        let reading = async {
            while self.read(region, regions).await.is_none() {
                if held_since.is_none_or(|since| since.elapsed() >= HELD_READ_TIMEOUT) {
                    return false;
                }
                sleep(PAUSE_MIN).await;
            }
            true
        };
        let limit = if held_since.is_some() { HELD_READ_TIMEOUT } else { READ_TIMEOUT };
        timeout(limit, reading).await.unwrap_or(false)
    }

    async fn read(&mut self, region: &Region, regions: &Regions) -> Option<()> {
        let route = region.route();
        if route.is_unformed {
            return Some(());
        }
        let leader = route.available_leader()?;

        let known_digests = self.0.keys().copied().collect();
        let request = ListRevocationsRequest { region: region.name().to_owned(), known_digests };
        let response = tokio::select! {
            biased;
            response = leader.call::<ListRevocationsResponse>(&LIST, &request, RESPONSE_BYTES_MAX) => response?,
            () = until(regions, || leader_id(region) != Some(leader.id)) => return None,
        };
        self.replace(response.parts);
        Some(())
    }

    /// Takes the parts of a response. Keeps no more than an honest region can have.
    fn replace(&mut self, parts: Vec<RevocationsPart>) {
        let mut known = std::mem::take(&mut self.0);
        let mut room = CREDENTIALS_MAX as usize;
        for RevocationsPart { digest, revocations } in parts {
            let mut revocations = known.remove(&digest).unwrap_or(revocations);
            revocations.retain(|it| it.len() + FRAMING_BYTES <= REVOCATION_BYTES_MAX);
            revocations.truncate(room);
            room -= revocations.len();
            if !revocations.is_empty() {
                self.0.insert(digest, revocations);
            }
        }
    }
}

fn leader_id(region: &Region) -> Option<u64> {
    region.route().available_leader().map(|leader| leader.id)
}

/// The version of the credentials, while the region has a leader.
fn version(region: &Region) -> Option<u64> {
    leader_id(region).and(region.route().credentials_version)
}

/// Returns once `holds` is true. It is evaluated after each poll.
async fn until(regions: &Regions, holds: impl Fn() -> bool) {
    // Cannot fail, because `regions` holds the sender.
    _ = regions.polled.subscribe().wait_for(|()| holds()).await;
}
