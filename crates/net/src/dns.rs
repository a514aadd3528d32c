//! Looks up host names with the system's resolver, and remembers the last result of each.
//!
//! The resolver waits 5 s for a name server that is down before it asks the next one. That is
//! longer than most timeouts for a connection. So a lookup runs on a thread of its own, outlives a
//! caller that gives up, and leaves its result for the retry. Callers that cannot retry wait for
//! the first lookup before their timeout starts ([`wait_for`]), or use [`timeout`].
//!
//! **Invariant:** a process has at most one pending lookup of a name.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_runtime::host::{without_brackets, without_port};
use tokio::sync::watch;

/// The longest wait for a lookup. Docker allows as much for a lookup and its connection.
pub const LOOKUP_MAX: Duration = Duration::from_secs(30);
/// A result is used without a new lookup for this long, so that quick retries share it.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// While a lookup takes longer than this, callers get the result of the previous one.
const SLOW_AFTER: Duration = Duration::from_millis(500);
/// Maximum number of remembered names. Pods can name any registry.
const NAMES_MAX: usize = 1_024;
/// Stands for a [concealed](conceal) name in the log and in errors.
const CONCEALED: &str = "[redacted]";

static SYSTEM: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));

/// Whether a name's last addresses are used while its lookup is slow or fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// For TLS, which notices if another server has taken over an address.
    LastAddresses,
    /// For plain HTTP, which would send a password to that other server.
    Never,
}

/// The addresses of `host:port`, at least one, in the order that the system prefers.
pub(crate) async fn resolve(address: &str, fallback: Fallback) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => with_port(address, SYSTEM.resolve(host(address), fallback).await?),
    }
}

/// Like [`resolve`], but makes no new lookup if the name had addresses before.
pub(crate) async fn last_known(address: &str) -> io::Result<Vec<SocketAddr>> {
    let known = SYSTEM.names.lock().get(host(address)).map(|name| name.borrow().addresses.clone());
    match known.filter(|addresses| !addresses.is_empty()) {
        Some(addresses) => with_port(address, addresses),
        None => resolve(address, Fallback::LastAddresses).await,
    }
}

/// Waits until the host of `host:port` has been looked up once, for at most [`LOOKUP_MAX`]. The
/// next connection reports a failure.
pub async fn wait_for(address: &str) {
    let has_result = SYSTEM.names.lock().get(host(address)).is_some_and(|name| name.borrow().ended.is_some());
    if !has_result {
        _ = resolve(address, Fallback::LastAddresses).await;
    }
}

/// Why the host of `host:port` has no current addresses: its lookup has failed, or is still slow.
pub fn problem(address: &str) -> Option<String> {
    SYSTEM.problem(host(address))
}

/// Keeps `host` out of the log and of errors, because the name contains a password or a token. Call
/// it before each connection to that host.
pub fn conceal(host: &str) {
    SYSTEM.conceal(without_brackets(host));
}

/// Runs `work` for `limit`, plus the time that this process meanwhile spends on the first lookups
/// of names, up to [`LOOKUP_MAX`]. Returns `None` after that.
pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    SYSTEM.timeout(limit, work).await
}

fn host(address: &str) -> &str {
    without_brackets(without_port(address))
}

/// Gives `found` the port of `host:port`.
fn with_port(address: &str, mut found: Vec<SocketAddr>) -> io::Result<Vec<SocketAddr>> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let port = port.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "invalid port"))?;
    found.iter_mut().for_each(|found| found.set_port(port));
    Ok(found)
}

/// Blocks until it has the addresses of a host.
type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

struct Resolver {
    look_up: Arc<LookUp>,
    names: Mutex<HashMap<String, watch::Sender<Name>>>,
}

/// What is known about one host name.
struct Name {
    /// From the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    failure: Option<String>,
    /// When the last lookup ended.
    ended: Option<Instant>,
    pending_since: Option<Instant>,
    first_began: Option<Instant>,
    /// `None` while the first lookup is pending.
    first_took: Option<Duration>,
    is_concealed: bool,
}

impl Resolver {
    fn new(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { look_up: Arc::new(look_up), names: Mutex::default() }
    }

    async fn resolve(&self, host: &str, fallback: Fallback) -> io::Result<Vec<SocketAddr>> {
        let mut name = self.refresh(host);
        let wait = name.borrow().time_to_wait(fallback);
        _ = tokio::time::timeout(wait, name.wait_for(|name| name.pending_since.is_none())).await;

        let name = name.borrow();
        let is_current = name.pending_since.is_none() && name.failure.is_none();
        if is_current || (fallback == Fallback::LastAddresses && !name.addresses.is_empty()) {
            return Ok(name.addresses.clone());
        }
        Err(io::Error::other(name.describe_problem(host)))
    }

    /// What is known about `host`, which may be nothing yet.
    fn name(&self, host: &str) -> watch::Sender<Name> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            names.retain(|_, name| name.borrow().pending_since.is_some());
        }
        names.entry(host.to_owned()).or_insert_with(|| watch::Sender::new(Name::new())).clone()
    }

    fn conceal(&self, host: &str) {
        self.name(host).send_modify(|name| name.is_concealed = true);
    }

    /// Starts a lookup, unless one is pending or has just ended.
    fn refresh(&self, host: &str) -> watch::Receiver<Name> {
        let name = self.name(host);
        if name.send_if_modified(Name::begin_if_outdated) {
            let (look_up, looked_up, result) = (Arc::clone(&self.look_up), host.to_owned(), name.clone());
            let started = std::thread::Builder::new().name("pi-dns".into()).spawn(move || {
                let found = look_up(&looked_up);
                result.send_modify(|name| name.end(&looked_up, found));
            });
            if let Err(error) = started {
                let error = io::Error::other(format!("cannot start a thread: {error}"));
                name.send_modify(|name| name.end(host, Err(error)));
            }
        }
        name.subscribe()
    }

    fn problem(&self, host: &str) -> Option<String> {
        let names = self.names.lock();
        let name = names.get(host)?.borrow();
        let is_slow = name.pending_since.is_some_and(|since| since.elapsed() >= SLOW_AFTER);
        (name.failure.is_some() || (is_slow && name.addresses.is_empty()))
            .then(|| name.describe_problem(host))
    }

    async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (began, deadline) = (Instant::now(), tokio::time::Instant::now() + limit);
        let mut work = std::pin::pin!(work);
        let mut extension = Duration::ZERO;
        loop {
            if let Ok(output) = tokio::time::timeout_at(deadline + extension, &mut work).await {
                return Some(output);
            }

            let names = self.names.lock();
            let spent: Duration = names.values().map(|name| name.borrow().first_lookup_since(began)).sum();
            if spent.min(LOOKUP_MAX) <= extension {
                return None;
            }
            extension = spent.min(LOOKUP_MAX);
        }
    }
}

impl Name {
    fn new() -> Self {
        Self {
            addresses: Vec::new(),
            failure: None,
            ended: None,
            pending_since: None,
            first_began: None,
            first_took: None,
            is_concealed: false,
        }
    }

    /// Returns whether a lookup is due, and counts it as begun.
    fn begin_if_outdated(&mut self) -> bool {
        let is_due = self.pending_since.is_none() && self.ended.is_none_or(|at| at.elapsed() >= FRESH_FOR);
        if is_due {
            self.pending_since = Some(Instant::now());
            self.first_began = self.first_began.or(self.pending_since);
        }
        is_due
    }

    /// Records the result of the pending lookup, and logs when a problem begins or ends.
    fn end(&mut self, host: &str, found: io::Result<Vec<SocketAddr>>) {
        let took = self.pending_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        let is_first = self.ended.replace(Instant::now()).is_none();
        self.first_took.get_or_insert(took);
        let host = self.shown(host);

        match found {
            Ok(addresses) => {
                if self.failure.take().is_some() {
                    tracing::info!(host, "the DNS lookup works again");
                } else if is_first && took >= SLOW_AFTER {
                    tracing::warn!(host, ?took, "a DNS lookup was slow; a name server may be down");
                }
                self.addresses = addresses;
            }
            Err(error) => {
                let text = error.to_string().to_lowercase();
                let cause = text.trim_start_matches("failed to lookup address information: ");
                if self.failure.replace(cause.to_owned()).is_none() {
                    tracing::warn!(host, cause, last_addresses = self.addresses.len(), "a DNS lookup failed");
                }
            }
        }
    }

    /// How much longer a caller waits for the pending lookup.
    fn time_to_wait(&self, fallback: Fallback) -> Duration {
        let has_substitute = fallback == Fallback::LastAddresses && self.ended.is_some();
        let limit = if has_substitute { SLOW_AFTER } else { LOOKUP_MAX };
        self.pending_since.map_or(Duration::ZERO, |since| limit.saturating_sub(since.elapsed()))
    }

    /// The part of the first lookup's time that lies after `start`.
    fn first_lookup_since(&self, start: Instant) -> Duration {
        let Some(began) = self.first_began else { return Duration::ZERO };
        let ended = self.first_took.map_or_else(Instant::now, |took| began + took);
        ended.saturating_duration_since(start.max(began))
    }

    fn shown<'h>(&self, host: &'h str) -> &'h str {
        if self.is_concealed { CONCEALED } else { host }
    }

    fn describe_problem(&self, host: &str) -> String {
        let host = self.shown(host);
        match &self.failure {
            Some(cause) => format!("the DNS lookup of {host} failed: {cause}"),
            None => format!("the DNS lookup of {host} has not been answered"),
        }
    }
}
