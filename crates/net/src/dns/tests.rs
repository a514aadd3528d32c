//! Tests of the resolver, with lookups that end when the test answers them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use futures::FutureExt as _;

use super::*;

const HOST: &str = "gateway.test";

struct Scripted {
    resolver: Resolver,
    answers: SyncSender<io::Result<Vec<SocketAddr>>>,
    lookups: Arc<AtomicUsize>,
}

impl Scripted {
    fn new() -> Self {
        let (answers, queue) = sync_channel(8);
        let (queue, lookups) = (Mutex::new(queue), Arc::new(AtomicUsize::new(0)));
        let counted = Arc::clone(&lookups);
        let resolver = Resolver::new(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            queue.lock().recv().unwrap_or_else(|_| Ok(Vec::new()))
        });
        Self { resolver, answers, lookups }
    }

    /// A resolver whose result for [`HOST`] is `first`, and is due for a new lookup.
    async fn after(first: io::Result<Vec<SocketAddr>>) -> Self {
        let scripted = Self::new();
        scripted.end_lookup(first).await;
        scripted.resolver.names.lock()[HOST]
            .send_modify(|name| name.ended = Some(Instant::now() - FRESH_FOR));
        scripted
    }

    /// Starts a lookup of [`HOST`] unless one is pending, and waits until it has this result.
    async fn end_lookup(&self, result: io::Result<Vec<SocketAddr>>) {
        let mut name = self.resolver.refresh(HOST);
        self.answers.send(result).unwrap();
        name.wait_for(|name| name.pending_since.is_none()).await.unwrap();
    }

    async fn resolve(&self, fallback: Fallback) -> Result<Vec<SocketAddr>, String> {
        self.resolver.resolve(HOST, fallback).await.map_err(|error| error.to_string())
    }
}

fn at(last_byte: u8) -> Vec<SocketAddr> {
    vec![([192, 0, 2, last_byte], 0).into()]
}

fn outage() -> io::Result<Vec<SocketAddr>> {
    Err(io::Error::other("failed to lookup address information: Temporary failure in name resolution"))
}

const OUTAGE: &str = "the DNS lookup of gateway.test failed: temporary failure in name resolution";

#[tokio::test]
async fn retries_share_the_lookup_of_a_caller_that_has_given_up() {
    let dns = Scripted::new();
    for _ in 0..10 {
        assert!(dns.resolve(Fallback::LastAddresses).now_or_never().is_none());
    }

    let (found, ()) = tokio::join!(biased; dns.resolve(Fallback::LastAddresses), dns.end_lookup(Ok(at(1))));
    assert_eq!(found, Ok(at(1)));
    assert_eq!(dns.lookups.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn the_last_addresses_serve_while_a_lookup_hangs_and_its_result_replaces_them() {
    let dns = Scripted::after(Ok(at(1))).await;
    assert_eq!(dns.resolve(Fallback::LastAddresses).await, Ok(at(1)));
    assert_eq!(dns.resolver.problem(HOST), None);

    dns.end_lookup(Ok(at(2))).await;
    assert_eq!(dns.resolve(Fallback::LastAddresses).await, Ok(at(2)));
}

#[tokio::test]
async fn the_last_addresses_serve_after_a_failure_except_for_plain_http() {
    let dns = Scripted::after(Ok(at(1))).await;
    dns.end_lookup(outage()).await;
    // A slow machine may start further lookups.
    (0..2).for_each(|_| dns.answers.send(outage()).unwrap());

    assert_eq!(dns.resolve(Fallback::LastAddresses).await, Ok(at(1)));
    assert_eq!(dns.resolve(Fallback::Never).await.unwrap_err(), OUTAGE);
    assert_eq!(dns.resolver.problem(HOST).unwrap(), OUTAGE);
}

#[tokio::test]
async fn a_failure_is_reported_while_the_next_lookup_hangs_and_ends_with_a_success() {
    let dns = Scripted::after(outage()).await;
    assert_eq!(dns.resolve(Fallback::LastAddresses).await.unwrap_err(), OUTAGE);

    dns.end_lookup(Ok(at(1))).await;
    assert_eq!(dns.resolve(Fallback::LastAddresses).await, Ok(at(1)));
    assert_eq!(dns.resolver.problem(HOST), None);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_first_lookup_is_bounded() {
    let began = tokio::time::Instant::now();
    let error = Scripted::new().resolve(Fallback::LastAddresses).await.unwrap_err();

    assert_eq!(error, "the DNS lookup of gateway.test has not been answered");
    assert!(began.elapsed() <= LOOKUP_MAX + Duration::from_millis(1));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_is_extended_by_first_lookups_up_to_the_bound() {
    let waited = async |lookup: Duration| {
        let dns = Scripted::new();
        let work = async {
            let name = Name {
                first_began: Some(std::time::Instant::now()),
                first_took: Some(lookup),
                ..Name::new()
            };
            dns.resolver.names.lock().insert(HOST.to_owned(), watch::Sender::new(name));
            std::future::pending::<()>().await;
        };

        let began = tokio::time::Instant::now();
        assert_eq!(dns.resolver.timeout(Duration::from_secs(4), work).await, None);
        began.elapsed().as_secs()
    };

    assert_eq!(waited(Duration::ZERO).await, 4);
    assert_eq!(waited(Duration::from_secs(5)).await, 9);
    assert_eq!(waited(Duration::from_secs(500)).await, 34);
}

#[tokio::test]
async fn the_number_of_remembered_names_is_bounded() {
    let resolver = Resolver::new(|_| Ok(at(1)));
    for number in 0..=NAMES_MAX {
        resolver.resolve(&format!("registry-{number}.test"), Fallback::Never).await.unwrap();
    }
    assert!(resolver.names.lock().len() <= NAMES_MAX);
}

#[tokio::test]
async fn addresses_need_no_lookup_and_names_get_their_port() {
    for literal in ["192.0.2.1:7", "[2001:db8::1]:7"] {
        let found = resolve(literal, Fallback::Never).now_or_never().unwrap();
        assert_eq!(found.unwrap(), [literal.parse().unwrap()]);
    }

    let found = resolve("localhost:7", Fallback::Never).await.unwrap();
    assert!(found.iter().all(|found| found.ip().is_loopback() && found.port() == 7), "{found:?}");
}

#[tokio::test]
async fn a_concealed_name_is_looked_up_but_not_shown() {
    let scripted = Scripted::new();
    scripted.resolver.conceal(HOST);
    scripted.end_lookup(outage()).await;
    assert_eq!(scripted.resolver.problem(HOST), Some(OUTAGE.replace(HOST, CONCEALED)));
}
