//! Limits the concurrent requests of each auth token. That keeps a flood at the gateway, where a
//! refusal costs much less than at a node (`docs/adr/0021`).
//!
//! A request needs one of its token's permits while it is at a node. The token's other requests
//! queue, and are refused if the queue is too long or too slow. The limit is adaptive: it grows
//! with the distance to the region, and shrinks when the region's answers slow down.
//!
//! For example, a token starts with 32 permits by default. If its fastest answer took 20 ms, it
//! needs 40 requests in flight to reach 2,000 per second. So while it has a queue, each success
//! adds a permit, up to 32 + 40. Each success that takes over 40 ms removes one, down to 32.
//!
//! The limit is per token, and not per tenant, because the gateway cannot verify the tenant that a
//! token names. A forged name would let an attacker fill another tenant's queue. A token's reads
//! and its writes have separate limits, so that reads do not wait for slow disks.
//!
//! **Invariant:** a token without open requests uses no memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use crate::fair_share;

/// The target interval between a token's requests: 2,000 per second, the default rate limit of a
/// credential. To keep that rate, a token needs one permit for each such interval of the latency.
const REQUEST_INTERVAL: Duration = Duration::from_micros(500);
/// A node counts as congested if an answer takes more than this multiple of the lowest latency.
const CONGESTED_ABOVE: u32 = 2;
/// How long a request that exceeded a node's limit keeps its permit, if others are queued.
/// Otherwise the node would spend its time on refusing them.
const PAUSE_AT_LIMIT: Duration = Duration::from_millis(20);

/// The limits of the tokens that have open requests to one region.
pub(crate) struct TokenLimits {
    /// The initial limit of a token. 0 disables limits and queues.
    limit_min: usize,
    /// Randomly keyed, so that a token cannot be made to collide with another.
    hasher: RandomState,
    open: Mutex<HashMap<u64, TokenState>>,
}

struct TokenState {
    /// The requests in flight and in the queue.
    requests: usize,
    /// How many requests may be in flight.
    limit: usize,
    /// Holds the free permits. It is created when the token first reaches its limit, which most
    /// tokens never do.
    queue: Option<Arc<Semaphore>>,
    /// The duration of the fastest success, which is the latency without congestion.
    latency_min: Duration,
}

impl TokenState {
    fn has_queue(&self) -> bool {
        self.requests > self.limit
    }

    /// Gives a permit to the next request.
    fn release_permit(&self) {
        if let Some(queue) = &self.queue {
            queue.add_permits(1);
        }
    }
}

/// Counts a request against its token's limit until it is dropped.
pub(crate) struct TokenPermit<'a> {
    limits: &'a TokenLimits,
    key: u64,
    /// When the request left the queue. It is also the flag for `drop`, which releases a permit
    /// only if this is `Some`. It is `None` while the request is queued, if limits are disabled,
    /// and after `adapt_limit` has withdrawn the permit.
    sent_at: Option<Instant>,
}

/// How a request gets its permit.
enum Grant {
    Immediate,
    Queued(Arc<Semaphore>),
}

impl TokenLimits {
    pub(crate) fn new(limit_min: usize) -> Self {
        Self { limit_min, hasher: RandomState::new(), open: Mutex::default() }
    }

    /// Waits until a request may be sent. `None` means that it is refused.
    ///
    /// `spare` is the number of further requests that the gateway and the region allow.
    pub(crate) async fn acquire(
        &self,
        token: impl Hash,
        spare: usize,
        deadline: Instant,
    ) -> Option<TokenPermit<'_>> {
        let key = self.hasher.hash_one(token);
        if self.limit_min == 0 {
            return Some(TokenPermit { limits: self, key, sent_at: None });
        }
        let grant = self.enter(key, spare)?;

        // Created before the wait, so that a cancelled request is no longer counted.
        let mut permit = TokenPermit { limits: self, key, sent_at: None };
        if let Grant::Queued(queue) = grant {
            // Wait only half of the time, so that a node gets no request that is about to expire.
            let give_up_at = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            // Boxed, because it is rare and would enlarge every request's future. The semaphore's
            // own guard is forgotten, because `TokenPermit` decides whether to return the permit.
            Box::pin(timeout_at(give_up_at, queue.acquire())).await.ok()?.ok()?.forget();
        }
        permit.sent_at = Some(Instant::now());
        Some(permit)
    }

    /// Counts a request, unless it exceeds both the initial limit and its token's fair share.
    fn enter(&self, key: u64, spare: usize) -> Option<Grant> {
        let mut open = self.open.lock();
        let new = TokenState { requests: 0, limit: self.limit_min, queue: None, latency_min: Duration::MAX };
        let token = open.entry(key).or_insert(new);

        if token.requests >= self.limit_min {
            if !fair_share::allows(token.requests, spare) {
                return None;
            }
            // The queue starts without free permits, because the earlier requests hold them all.
            token.queue.get_or_insert_with(|| Arc::new(Semaphore::new(0)));
        }

        token.requests += 1;
        // `forget_permits(1)` takes a free permit without waiting, and returns how many it took. So
        // 0 means that none is free. A token without a queue is still within its limit.
        Some(match &token.queue {
            Some(queue) if queue.forget_permits(1) == 0 => Grant::Queued(Arc::clone(queue)),
            _ => Grant::Immediate,
        })
    }
}

impl TokenPermit<'_> {
    /// Passes the permit on to the token's next request. `code` is that of this request's answer.
    pub(crate) async fn end(mut self, code: Code) {
        match code {
            Code::Ok => self.adapt_limit(),
            Code::ResourceExhausted if self.has_queue() => Box::pin(tokio::time::sleep(PAUSE_AT_LIMIT)).await,
            _ => {}
        }
    }

    fn has_queue(&self) -> bool {
        let open = self.limits.open.lock();
        self.sent_at.is_some() && open.get(&self.key).is_some_and(TokenState::has_queue)
    }

    /// Moves the limit one step towards the size that this request's latency calls for.
    fn adapt_limit(&mut self) {
        let Some(sent_at) = self.sent_at else { return };
        let mut open = self.limits.open.lock();
        let Some(token) = open.get_mut(&self.key) else { return };

        let latency = sent_at.elapsed();
        token.latency_min = token.latency_min.min(latency);

        // A steady latency comes from distance or disks, and a larger limit hides it. A rising one
        // shows that requests queue at the node, where more of them would only add to the delay.
        let is_congested = latency > token.latency_min * CONGESTED_ABOVE;
        let mut wanted = self.limits.limit_min;
        if !is_congested {
            wanted += token.latency_min.div_duration_f64(REQUEST_INTERVAL) as usize;
        }

        // A limit grows only while it is the bottleneck, so an idle token saves up no burst.
        if wanted < token.limit {
            // Shrink the limit: without `sent_at`, `drop` does not release this request's permit.
            self.sent_at = None;
            token.limit -= 1;
        } else if wanted > token.limit && token.has_queue() {
            token.release_permit();
            token.limit += 1;
        }
    }
}

impl Drop for TokenPermit<'_> {
    fn drop(&mut self) {
        let mut open = self.limits.open.lock();
        let Some(token) = open.get_mut(&self.key) else { return };

        token.requests -= 1;
        if token.requests == 0 {
            open.remove(&self.key);
        } else if self.sent_at.is_some() {
            token.release_permit();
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
        limits: &'a TokenLimits,
        token: &'a str,
        spare: usize,
    ) -> BoxFuture<'a, Option<TokenPermit<'a>>> {
        limits.acquire(token.as_bytes(), spare, Instant::now() + TIMEOUT).boxed()
    }

    /// Takes all free permits of a token.
    fn fill<'a>(limits: &'a TokenLimits, token: &'a str) -> Vec<TokenPermit<'a>> {
        std::iter::from_fn(|| request(limits, token, 1_000).now_or_never().flatten()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_at_its_limit_delays_only_its_own_requests() {
        let limits = TokenLimits::new(2);
        let mut sent = fill(&limits, "flood");
        assert_eq!(sent.len(), 2);
        let mut queued = [request(&limits, "flood", 100), request(&limits, "flood", 100)];
        assert!(poll!(&mut queued[0]).is_pending() && poll!(&mut queued[1]).is_pending());
        assert_eq!(fill(&limits, "quiet").len(), 2);

        sent.pop().unwrap().end(Code::Ok).await;
        assert!(poll!(&mut queued[1]).is_pending(), "the queue keeps its order");
        assert!(matches!(poll!(&mut queued[0]), Poll::Ready(Some(_))));

        drop((sent, queued));
        assert!(limits.open.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_leaves_half_of_the_regions_limit_to_other_tokens() {
        let limits = TokenLimits::new(2);
        let sent = fill(&limits, "flood");
        let mut queued = Vec::new();
        loop {
            let mut next = request(&limits, "flood", 100 - sent.len() - queued.len() - 1);
            if let Poll::Ready(permit) = poll!(&mut next) {
                assert!(permit.is_none());
                break;
            }
            queued.push(next);
        }
        assert_eq!(sent.len() + queued.len(), 50);
        assert!(request(&limits, "quiet", 0).await.is_some(), "only a queue needs spare capacity");
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_request_is_refused_after_half_of_its_time() {
        let limits = TokenLimits::new(1);
        let _sent = fill(&limits, "flood");
        let began = Instant::now();
        assert!(request(&limits, "flood", 100).await.is_none());
        assert_eq!(began.elapsed(), TIMEOUT / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn by_default_a_token_sends_32_requests_and_queues_up_to_half_of_a_region() {
        let settings = crate::config::Limits::default();
        let limits = TokenLimits::new(settings.requests_per_token);
        let send = |open: usize| request(&limits, "flood", settings.requests_per_region_max - open - 1);

        let sent = fill(&limits, "flood");
        assert_eq!(sent.len(), 32);
        let mut queued: Vec<_> = (32..2_048).map(send).collect();
        assert!(queued.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(matches!(send(2_048).now_or_never(), Some(None)));
    }

    /// The limit of a token that always has a queue, after rounds whose answers take these times.
    async fn limit_after(rounds_ms: &[u64]) -> usize {
        let limits = TokenLimits::new(2);
        let key = limits.hasher.hash_one(b"busy".as_slice());
        let queue = Some(Arc::new(Semaphore::new(2)));
        limits
            .open
            .lock()
            .insert(key, TokenState { requests: 1_000, limit: 2, queue, latency_min: Duration::MAX });

        let fill = || -> Vec<_> {
            std::iter::from_fn(|| request(&limits, "busy", usize::MAX).now_or_never().flatten()).collect()
        };
        for ms in rounds_ms {
            let sent = fill();
            advance(Duration::from_millis(*ms)).await;
            for permit in sent {
                permit.end(Code::Ok).await;
            }
        }
        fill().len()
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_grows_with_the_distance_and_shrinks_when_answers_slow_down() {
        assert_eq!(limit_after(&[20, 20]).await, 8);
        assert_eq!(limit_after(&[20; 6]).await, 42, "enough for 2,000 requests per second");
        assert_eq!(limit_after(&[20, 20, 20, 50]).await, 2);
        assert_eq!(limit_after(&[0; 6]).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_over_a_nodes_limit_is_slowed_down_only_if_it_has_a_queue() {
        let limits = TokenLimits::new(1);
        let began = Instant::now();
        request(&limits, "flood", 100).await.unwrap().end(Code::ResourceExhausted).await;
        assert_eq!(began.elapsed(), Duration::ZERO);

        let sent = request(&limits, "flood", 100).await.unwrap();
        let queued = async { request(&limits, "flood", 100).await.map(|_| began.elapsed()) };
        let (waited, ()) = tokio::join!(biased; queued, sent.end(Code::ResourceExhausted));
        assert_eq!(waited, Some(PAUSE_AT_LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_setting_of_zero_disables_the_limit() {
        let limits = TokenLimits::new(0);
        let sent: Vec<_> = (0..100).map(|_| request(&limits, "flood", 0).now_or_never().flatten()).collect();
        assert!(sent.iter().all(Option::is_some));
    }
}
