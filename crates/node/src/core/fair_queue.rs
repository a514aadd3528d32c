//! A concurrency limit that is divided between tenants, and between the callers of each tenant.
//!
//! A `Holder` is a caller: a `Member` within a `Group`, which is a tenant or a machine. A request
//! gets a permit to run while the running requests of its tenant, plus those of its caller, are
//! fewer than the free permits. So one tenant never takes all permits, and a new caller does not
//! wait for a flood. Other requests wait, and start round-robin by tenant and caller. If the queue
//! is full, a new request displaces a waiting one of the caller that has the most.
//!
//! For example, with 90 permits, a tenant's only caller runs 30 requests: 30 for the tenant plus 30
//! for the caller equal the 60 free permits. A second caller of that tenant counts 30 + 0, and
//! another tenant counts 0, so both still start immediately.
//!
//! **Invariant:** only a request that has not started is refused, so a refusal changes nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use pi_types::shares::{Bounds, Group, Holder, Member, Room, Shares, Ticket};
use tokio::sync::oneshot;

/// A request is part of a *burst* if the running requests of its tenant, plus those of its caller,
/// reach this number. A tenant's only caller counts twice, so it reaches this with 64 requests.
/// This queue only marks such a request. `fairness.rs` then makes it yield between its steps.
const BURST_FROM: usize = 128;

/// One limit with its queue. `fairness.rs` has one for each resource of the node.
pub(super) struct FairQueue {
    /// The most requests that run or wait.
    open_max: usize,
    state: Arc<Mutex<State>>,
}

struct State {
    running: Running,
    /// The waiting requests by group and member, each identified by a `Ticket`. A request starts
    /// when it gets the message, and is refused if its sender is dropped.
    waiting: Shares<oneshot::Sender<()>>,
}

struct Running {
    /// The most requests that run concurrently.
    permits: usize,
    requests: usize,
    /// The running requests by tenant or machine, and within that by caller. Has no empty entries.
    groups: HashMap<Group, RunningInGroup>,
}

#[derive(Default)]
struct RunningInGroup {
    requests: usize,
    members: HashMap<Member, usize>,
}

/// Why a request did not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Busy {
    /// The queue is full, and the caller already has at least its fair share of it.
    Full,
    /// Half of the time to the deadline has passed. A later start would probably be wasted.
    Late,
}

/// Lets a request run, unless it is still `waiting`. Dropping it lets the next request start.
pub(crate) struct Permit {
    state: Arc<Mutex<State>>,
    holder: Holder,
    /// Whether the request arrived as part of a burst: see `BURST_FROM`.
    pub(super) is_in_burst: bool,
    waiting: Option<(Ticket, oneshot::Receiver<()>)>,
}

/// The permit of a large answer. It travels in the response's extensions, and `server/unsent.rs`
/// keeps it until the answer is written to the socket.
#[derive(Clone)]
pub(crate) struct Unsent {
    _permit: Arc<Permit>,
}

impl Unsent {
    pub(super) fn new(permit: Permit) -> Self {
        Self { _permit: Arc::new(permit) }
    }
}

impl FairQueue {
    /// At most `permits` requests run, and at most `open_max` run or wait.
    pub(super) fn new(permits: usize, open_max: usize) -> Self {
        let running = Running { permits, requests: 0, groups: HashMap::new() };
        Self { open_max, state: Arc::new(Mutex::new(State { running, waiting: Shares::default() })) }
    }

    /// Waits until the request may run.
    pub(super) async fn enter(&self, holder: Holder, deadline: Instant) -> Result<Permit, Busy> {
        let mut permit = self.join(holder)?;
        if let Some((_, started)) = &mut permit.waiting {
            let wait_max = deadline.saturating_duration_since(Instant::now()) / 2;
            tokio::time::timeout(wait_max, started).await.map_err(|_| Busy::Late)?.map_err(|_| Busy::Full)?;
            permit.waiting = None;
        }
        Ok(permit)
    }

    /// Starts the request or queues it, without waiting.
    fn join(&self, holder: Holder) -> Result<Permit, Busy> {
        let State { running, waiting } = &mut *self.state.lock();
        let own = running.own(&holder.group, &holder.member);
        let may_start = own < running.free();

        if running.requests + waiting.entries() >= self.open_max {
            // The queue is full, so this request is admitted only in place of a waiting one. If it
            // may start, it displaces one of the caller with the most waiting requests. That is
            // fair, because only callers that exceed their share wait.
            //
            // If it must wait itself, it displaces only a request of a caller or tenant with more
            // waiting requests, which `make_room` chooses. `waiting` does not count the running
            // requests and so would not consider itself full. A bound of 0 makes it do so.
            let displaced = if may_start {
                waiting.largest().and_then(|largest| waiting.remove_oldest(&largest))
            } else if let Room::Taken(sender, _) = waiting.make_room(&holder, Bounds::for_table(0)) {
                Some(sender)
            } else {
                None
            };
            // Dropping the sender refuses the displaced request.
            drop(displaced.ok_or(Busy::Full)?);
        }

        let queued = if may_start {
            running.add(holder.clone());
            None
        } else {
            let (start, started) = oneshot::channel();
            Some((waiting.insert(&holder, start), started))
        };
        Ok(Permit { state: Arc::clone(&self.state), holder, is_in_burst: own >= BURST_FROM, waiting: queued })
    }
}

impl Running {
    fn allows(&self, group: &Group, member: &Member) -> bool {
        self.own(group, member) < self.free()
    }

    /// The number that is compared with the free permits: the running requests of a group, plus
    /// those of one of its members. The member's own requests therefore count twice.
    fn own(&self, group: &Group, member: &Member) -> usize {
        self.groups.get(group).map_or(0, |it| it.requests + it.members.get(member).unwrap_or(&0))
    }

    fn free(&self) -> usize {
        self.permits - self.requests
    }

    fn add(&mut self, Holder { group, member }: Holder) {
        let group = self.groups.entry(group).or_default();
        *group.members.entry(member).or_default() += 1;
        group.requests += 1;
        self.requests += 1;
    }

    fn remove(&mut self, holder: &Holder) {
        let group = self.groups.get_mut(&holder.group).expect("a running request is counted");
        let of_member = group.members.get_mut(&holder.member).expect("a running request is counted");
        *of_member -= 1;
        group.requests -= 1;
        self.requests -= 1;

        if group.requests == 0 {
            self.groups.remove(&holder.group);
        } else if *of_member == 0 {
            group.members.remove(&holder.member);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let State { running, waiting } = &mut *self.state.lock();
        if let Some((ticket, started)) = &mut self.waiting {
            waiting.remove(&self.holder, *ticket);
            // A request that never started has no permit to return. But it may have been started
            // just before its caller gave up.
            if started.try_recv().is_err() {
                return;
            }
        }

        running.remove(&self.holder);
        while let Some((holder, start)) = waiting.remove_next(|group, member| running.allows(group, member)) {
            running.add(holder);
            // Cannot fail: a `Permit` removes its sender from `waiting` before its receiver drops.
            _ = start.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// `caller` is `TENANT/NAMESPACE`.
    fn holder(caller: &str) -> Holder {
        let (tenant, namespace) = caller.split_once('/').unwrap();
        Holder::for_namespace(tenant.parse().unwrap(), namespace.parse().unwrap())
    }

    /// Sends requests until one is refused.
    fn fill(queue: &FairQueue, caller: &str) -> Vec<Permit> {
        std::iter::from_fn(|| queue.join(holder(caller)).ok()).collect()
    }

    fn runs(permit: &Permit) -> bool {
        permit.waiting.as_ref().is_none_or(|(_, started)| !started.is_empty())
    }

    fn is_idle(queue: &FairQueue) -> bool {
        let State { running, waiting } = &*queue.state.lock();
        running.requests == 0 && running.groups.is_empty() && waiting.entries() == 0
    }

    #[test]
    fn a_caller_that_fills_the_queue_delays_no_other_tenant_or_namespace() {
        let queue = FairQueue::new(90, 90);
        let mut flood = fill(&queue, "acme/dev");
        assert_eq!((flood.len(), flood.iter().filter(|it| runs(it)).count()), (90, 30));

        let others = ["zeta/dev", "acme/prod"].map(|caller| queue.join(holder(caller)).unwrap());
        assert!(others.iter().all(runs));
        let mut displaced = flood.iter_mut().filter_map(|permit| permit.waiting.as_mut());
        assert!(displaced.any(|(_, it)| it.try_recv() == Err(oneshot::error::TryRecvError::Closed)));
        assert_eq!(queue.state.lock().waiting.entries(), 58);

        drop((flood, others));
        assert!(is_idle(&queue));
    }

    #[test]
    fn a_burst_runs_beside_the_first_requests_and_its_reads_pass_its_changes() {
        let queue = FairQueue::new(4_096, 4_096);
        let changes: Vec<_> =
            (0..2_000).map(|_| queue.join(holder("acme/dev").for_changes()).unwrap()).collect();
        assert_eq!(changes.iter().filter(|it| runs(it)).count(), 1_366);
        assert_eq!(changes.iter().filter(|it| !it.is_in_burst).count(), 64);
        assert!(!queue.join(holder("zeta/dev")).unwrap().is_in_burst);
        assert!(runs(&queue.join(holder("acme/dev")).unwrap()));
    }

    #[test]
    fn many_callers_give_a_tenant_at_most_half_of_the_permits() {
        let queue = FairQueue::new(90, 90);
        let flood: Vec<_> = (0..200).flat_map(|number| fill(&queue, &format!("acme/n{number}"))).collect();
        assert_eq!(flood.iter().filter(|it| runs(it)).count(), 45);
        assert!(runs(&queue.join(holder("zeta/dev")).unwrap()));
    }

    #[test]
    fn waiting_tenants_start_round_robin() {
        let queue = FairQueue::new(1, 100);
        let callers = ["a/x", "a/x", "a/x", "a/x", "b/x", "b/x", "c/x"];
        let mut open = Vec::from(callers.map(|caller| (caller, queue.join(holder(caller)).unwrap())));

        let mut order = Vec::new();
        while let Some(at) = open.iter().position(|(_, permit)| runs(permit)) {
            order.push(open.remove(at).0);
        }
        assert_eq!(order, ["a/x", "a/x", "b/x", "c/x", "a/x", "b/x", "a/x"]);
        assert!(is_idle(&queue));
    }

    #[tokio::test]
    async fn a_waiting_request_starts_or_is_refused_and_leaves_the_queue() {
        let queue = FairQueue::new(1, 3);
        let enter =
            |caller, seconds| queue.enter(holder(caller), Instant::now() + Duration::from_secs(seconds));
        let first = enter("a/x", 0).await.unwrap();
        assert_eq!(enter("a/x", 0).await.err(), Some(Busy::Late));

        let displace = async {
            let permit = queue.join(holder("b/x")).unwrap();
            drop((permit, first));
        };
        let (older, newer, ()) = futures::join!(enter("a/x", 600), enter("a/x", 600), displace);
        assert_eq!((older.err(), newer.err()), (Some(Busy::Full), None));
        assert!(is_idle(&queue));
    }
}
