//! Keeps a flood at the gateway, where a refusal costs much less than at a node.
//!
//! A node divides its time between tenants, but must answer every request that reaches it. So each
//! caller has a *window*: the number of its requests that may be in flight. Its other requests
//! queue, and are refused if the queue is too long or too slow. `docs/adr/0021` has the figures.
//!
//! A caller is a token. The gateway cannot verify the access key or the tenant that a token names,
//! so a forged name would let an attacker fill another caller's queue. A token's reads and its
//! writes count as two callers, so that reads do not wait for slow disks.
//!
//! **Invariant:** a caller without open requests uses no memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use crate::share;

/// The target interval between a caller's requests: 2,000 per second, the default rate limit of a
/// credential. To keep that rate, a window needs one request for each such interval of the latency.
const REQUEST_INTERVAL: Duration = Duration::from_micros(500);
/// A node counts as congested if an answer takes more than this multiple of the lowest latency.
const CONGESTED_ABOVE: u32 = 2;
/// How long a request that exceeded a node's limit keeps its place, if others are queued.
/// Otherwise the node would spend its time on refusing them.
const PAUSE_AT_LIMIT: Duration = Duration::from_millis(20);

/// The callers that have open requests to one region.
pub(crate) struct Callers {
    /// The initial window. 0 disables windows and queues.
    window_min: usize,
    /// Randomly keyed, so that a token cannot be made to collide with another.
    hasher: RandomState,
    open: Mutex<HashMap<u64, Caller>>,
}

struct Caller {
    /// The requests in flight and in the queue.
    requests: usize,
    /// How many requests may be in flight.
    window: usize,
    /// Has a permit for each free place in the window. It is created when the window is first
    /// full, which most callers never reach.
    queue: Option<Arc<Semaphore>>,
    /// The duration of the fastest success, which is the latency without congestion.
    latency_min: Duration,
}

impl Caller {
    fn has_queue(&self) -> bool {
        self.requests > self.window
    }

    /// Gives a place in the window to the next request.
    fn free_place(&self) {
        if let Some(queue) = &self.queue {
            queue.add_permits(1);
        }
    }
}

/// A request that counts as its caller's until it is dropped.
pub(crate) struct Admitted<'a> {
    callers: &'a Callers,
    key: u64,
    /// When the request got its place in the window, if it has one.
    sent_at: Option<Instant>,
}

/// How a request gets its place in the window.
enum Turn {
    Immediate,
    Queued(Arc<Semaphore>),
}

impl Callers {
    pub(crate) fn new(window_min: usize) -> Self {
        Self { window_min, hasher: RandomState::new(), open: Mutex::default() }
    }

    /// Waits until a request may be sent. `None` means that it is refused.
    ///
    /// `spare` is the number of further requests that the limits allow.
    pub(crate) async fn admit(
        &self,
        caller: impl Hash,
        spare: usize,
        deadline: Instant,
    ) -> Option<Admitted<'_>> {
        let key = self.hasher.hash_one(caller);
        if self.window_min == 0 {
            return Some(Admitted { callers: self, key, sent_at: None });
        }
        let turn = self.enter(key, spare)?;

        // Created before the wait, so that a cancelled request is no longer counted.
        let mut admitted = Admitted { callers: self, key, sent_at: None };
        if let Turn::Queued(queue) = turn {
            // Half of the time is kept, so that a node gets no request that is about to expire.
            let give_up_at = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            // Boxed, because it is rare and would enlarge every request's future.
            Box::pin(timeout_at(give_up_at, queue.acquire())).await.ok()?.ok()?.forget();
        }
        admitted.sent_at = Some(Instant::now());
        Some(admitted)
    }

    /// Counts a request, unless it exceeds both the initial window and its caller's share.
    fn enter(&self, key: u64, spare: usize) -> Option<Turn> {
        let mut open = self.open.lock();
        let new = Caller { requests: 0, window: self.window_min, queue: None, latency_min: Duration::MAX };
        let caller = open.entry(key).or_insert(new);

        if caller.requests >= self.window_min {
            if !share::allows(caller.requests, spare) {
                return None;
            }
            caller.queue.get_or_insert_with(|| Arc::new(Semaphore::new(0)));
        }

        caller.requests += 1;
        Some(match &caller.queue {
            Some(queue) if queue.forget_permits(1) == 0 => Turn::Queued(Arc::clone(queue)),
            _ => Turn::Immediate,
        })
    }
}

impl Admitted<'_> {
    /// Passes the place on to the caller's next request. `code` is that of this request's answer.
    pub(crate) async fn end(mut self, code: Code) {
        match code {
            Code::Ok => self.resize_window(),
            Code::ResourceExhausted if self.has_queue() => Box::pin(tokio::time::sleep(PAUSE_AT_LIMIT)).await,
            _ => {}
        }
    }

    fn has_queue(&self) -> bool {
        let open = self.callers.open.lock();
        self.sent_at.is_some() && open.get(&self.key).is_some_and(Caller::has_queue)
    }

    /// Moves the window one step towards the size that this request's latency calls for.
    fn resize_window(&mut self) {
        let Some(sent_at) = self.sent_at else { return };
        let mut open = self.callers.open.lock();
        let Some(caller) = open.get_mut(&self.key) else { return };

        let latency = sent_at.elapsed();
        caller.latency_min = caller.latency_min.min(latency);

        // A steady latency comes from distance or disks, and a larger window hides it. A rising one
        // shows that requests queue at the node, where more of them would only add to the delay.
        let is_congested = latency > caller.latency_min * CONGESTED_ABOVE;
        let mut wanted = self.callers.window_min;
        if !is_congested {
            wanted += caller.latency_min.div_duration_f64(REQUEST_INTERVAL) as usize;
        }

        // A window grows only while it is the bottleneck, so an idle caller saves up no burst.
        if wanted < caller.window {
            self.sent_at = None;
            caller.window -= 1;
        } else if wanted > caller.window && caller.has_queue() {
            caller.free_place();
            caller.window += 1;
        }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut open = self.callers.open.lock();
        let Some(caller) = open.get_mut(&self.key) else { return };

        caller.requests -= 1;
        if caller.requests == 0 {
            open.remove(&self.key);
        } else if self.sent_at.is_some() {
            caller.free_place();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures::future::BoxFuture;
    use futures::{FutureExt, poll};
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn request<'a>(
        callers: &'a Callers,
        token: &'a str,
        spare: usize,
    ) -> BoxFuture<'a, Option<Admitted<'a>>> {
        callers.admit(token.as_bytes(), spare, Instant::now() + TIMEOUT).boxed()
    }

    /// Takes all free places of a caller's window.
    fn fill<'a>(callers: &'a Callers, token: &'a str) -> Vec<Admitted<'a>> {
        std::iter::from_fn(|| request(callers, token, 1_000).now_or_never().flatten()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_window_delays_only_its_own_caller() {
        let callers = Callers::new(2);
        let mut sent = fill(&callers, "flood");
        assert_eq!(sent.len(), 2);
        let mut queued = [request(&callers, "flood", 100), request(&callers, "flood", 100)];
        assert!(poll!(&mut queued[0]).is_pending() && poll!(&mut queued[1]).is_pending());
        assert_eq!(fill(&callers, "quiet").len(), 2);

        sent.pop().unwrap().end(Code::Ok).await;
        assert!(poll!(&mut queued[1]).is_pending(), "the queue keeps its order");
        assert!(matches!(poll!(&mut queued[0]), Poll::Ready(Some(_))));

        drop((sent, queued));
        assert!(callers.open.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_leaves_half_of_the_regions_limit_to_other_callers() {
        let callers = Callers::new(2);
        let sent = fill(&callers, "flood");
        let mut queued = Vec::new();
        loop {
            let mut next = request(&callers, "flood", 100 - sent.len() - queued.len() - 1);
            if let Poll::Ready(admitted) = poll!(&mut next) {
                assert!(admitted.is_none());
                break;
            }
            queued.push(next);
        }
        assert_eq!(sent.len() + queued.len(), 50);
        assert!(request(&callers, "quiet", 0).await.is_some(), "only a queue needs spare capacity");
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_request_is_refused_after_half_of_its_time() {
        let callers = Callers::new(1);
        let _sent = fill(&callers, "flood");
        let began = Instant::now();
        assert!(request(&callers, "flood", 100).await.is_none());
        assert_eq!(began.elapsed(), TIMEOUT / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn by_default_a_token_sends_32_requests_and_queues_up_to_half_of_a_region() {
        let limits = crate::config::Limits::default();
        let callers = Callers::new(limits.requests_per_token);
        let send = |open: usize| request(&callers, "flood", limits.requests_per_region_max - open - 1);

        let sent = fill(&callers, "flood");
        assert_eq!(sent.len(), 32);
        let mut queued: Vec<_> = (32..2_048).map(send).collect();
        assert!(queued.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(matches!(send(2_048).now_or_never(), Some(None)));
    }

    /// The window of a caller that always has a queue, after rounds whose answers take these times.
    async fn window_after(rounds_ms: &[u64]) -> usize {
        let callers = Callers::new(2);
        let key = callers.hasher.hash_one(b"busy".as_slice());
        let queue = Some(Arc::new(Semaphore::new(2)));
        callers
            .open
            .lock()
            .insert(key, Caller { requests: 1_000, window: 2, queue, latency_min: Duration::MAX });

        let fill = || -> Vec<_> {
            std::iter::from_fn(|| request(&callers, "busy", usize::MAX).now_or_never().flatten()).collect()
        };
        for ms in rounds_ms {
            let sent = fill();
            advance(Duration::from_millis(*ms)).await;
            for admitted in sent {
                admitted.end(Code::Ok).await;
            }
        }
        fill().len()
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_grows_with_the_distance_and_shrinks_when_answers_slow_down() {
        assert_eq!(window_after(&[20, 20]).await, 8);
        assert_eq!(window_after(&[20; 6]).await, 42, "enough for 2,000 requests per second");
        assert_eq!(window_after(&[20, 20, 20, 50]).await, 2);
        assert_eq!(window_after(&[0; 6]).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_over_a_nodes_limit_is_slowed_down_only_if_it_has_a_queue() {
        let callers = Callers::new(1);
        let began = Instant::now();
        request(&callers, "flood", 100).await.unwrap().end(Code::ResourceExhausted).await;
        assert_eq!(began.elapsed(), Duration::ZERO);

        let sent = request(&callers, "flood", 100).await.unwrap();
        let queued = async { request(&callers, "flood", 100).await.map(|_| began.elapsed()) };
        let (waited, ()) = tokio::join!(biased; queued, sent.end(Code::ResourceExhausted));
        assert_eq!(waited, Some(PAUSE_AT_LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_of_zero_disables_the_limit() {
        let callers = Callers::new(0);
        let sent: Vec<_> = (0..100).map(|_| request(&callers, "flood", 0).now_or_never().flatten()).collect();
        assert!(sent.iter().all(Option::is_some));
    }
}
