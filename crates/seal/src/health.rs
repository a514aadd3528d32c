//! Decides from a KMS's poll results whether payloads may be sealed (encrypted) and opened.
//!
//! The KMS decrypts the seeds from which payload keys derive. They stay in memory, so a node can
//! work through a KMS outage. But a revoked key must not stay usable forever. Writes stop first,
//! because data sealed under a lost key may never open again. `kms::monitor` polls.

use std::time::{Duration, Instant};

use crate::kms::{Error, Status};

/// How often a KMS is polled, and for how long its last good status counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// Poll interval while the KMS is healthy.
    pub poll: Duration,
    /// Poll interval after a failed poll.
    pub poll_failing: Duration,
    /// Writes end this long after the last good status.
    pub write: Duration,
    /// Reads end this long after the last good status.
    pub read: Duration,
}

/// What the recent polls of a KMS allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The last poll succeeded.
    Healthy,
    /// The last poll failed, but sealing and opening are still allowed.
    Failing,
    /// The write window has expired: payloads can be opened, but not sealed.
    ReadOnly,
    /// The read window has expired, or no poll has succeeded yet: sealing and opening both fail.
    Stopped,
}

impl State {
    /// The name used in metrics and status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Failing => "failing",
            Self::ReadOnly => "read-only",
            Self::Stopped => "stopped",
        }
    }
}

/// The KMS has been failing for longer than the window. The text gives cause, limit and remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// Sealing is refused.
    #[error("encryption of secrets is temporarily unavailable: {0}")]
    Write(String),
    /// Opening is refused.
    #[error("decryption of secrets is temporarily unavailable: {0}")]
    Read(String),
}

/// The latest poll results of a KMS.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) windows: Windows,
    polled: Option<Instant>,
    good: Option<Instant>,
    /// Why the last poll failed.
    failure: Option<String>,
    key_id: Option<String>,
}

impl Health {
    /// Allows nothing until the first successful poll.
    pub(crate) fn new(windows: Windows) -> Self {
        Self { windows, polled: None, good: None, failure: None, key_id: None }
    }

    /// Records a poll that ended `now`. Returns the provider's key if it has changed.
    pub(crate) fn record(&mut self, now: Instant, poll: &Result<Status, Error>) -> Option<String> {
        self.polled = Some(now);
        self.failure = poll.as_ref().err().map(Error::to_string);
        let key_id = &poll.as_ref().ok()?.key_id;
        self.good = Some(now);
        (self.key_id.replace(key_id.clone()) != self.key_id).then(|| key_id.clone())
    }

    /// How long to wait, from `now`, before the next poll.
    pub(crate) fn next_poll(&self, now: Instant) -> Duration {
        let interval = if self.failure.is_none() { self.windows.poll } else { self.windows.poll_failing };
        self.polled.map_or(Duration::ZERO, |polled| (polled + interval).saturating_duration_since(now))
    }

    /// Whether payloads may be sealed.
    pub(crate) fn may_write(&self, now: Instant) -> Result<(), Unavailable> {
        self.within(now, self.windows.write).map_err(Unavailable::Write)
    }

    /// Whether payloads may be opened.
    pub(crate) fn may_read(&self, now: Instant) -> Result<(), Unavailable> {
        self.within(now, self.windows.read).map_err(Unavailable::Read)
    }

    pub(crate) fn state(&self, now: Instant) -> State {
        match (self.may_read(now), self.may_write(now), &self.failure) {
            (Err(_), _, _) => State::Stopped,
            (Ok(()), Err(_), _) => State::ReadOnly,
            (Ok(()), Ok(()), Some(_)) => State::Failing,
            (Ok(()), Ok(()), None) => State::Healthy,
        }
    }

    /// One line for readiness reports, with the cause and the remaining time. Liveness must not
    /// depend on the KMS: a node that restarts during an outage cannot unwrap its seeds.
    pub(crate) fn describe(&self, now: Instant) -> String {
        let reason = self.reason();
        let elapsed = self.since_good(now).unwrap_or_default();
        let writes = self.windows.write.saturating_sub(elapsed).as_secs();
        let reads = self.windows.read.saturating_sub(elapsed).as_secs();
        match self.state(now) {
            State::Healthy => {
                format!("key provider healthy, key {}", self.key_id.as_deref().unwrap_or("unknown"))
            }
            State::Failing => {
                format!(
                    "the key provider is failing. Secret writes will stop in {writes} s, and reads in {reads} s. \
                     Cause: {reason}"
                )
            }
            State::ReadOnly => {
                format!(
                    "the key provider is failing. Secret writes have stopped, and reads will stop in {reads} s. \
                     Cause: {reason}"
                )
            }
            State::Stopped => {
                format!("the key provider is failing. Secret reads and writes have stopped. Cause: {reason}")
            }
        }
    }

    fn within(&self, now: Instant, window: Duration) -> Result<(), String> {
        let problem = match self.since_good(now) {
            Some(elapsed) if elapsed < window => return Ok(()),
            Some(elapsed) => {
                format!(
                    "the last successful KMS health check was {} s ago (limit {} s)",
                    elapsed.as_secs(),
                    window.as_secs()
                )
            }
            None => "the key provider has not been healthy since this node started".to_owned(),
        };
        Err(format!(
            "{problem}: {}. Fix the key file or the KMS; the node retries automatically",
            self.reason()
        ))
    }

    fn since_good(&self, now: Instant) -> Option<Duration> {
        self.good.map(|good| now.saturating_duration_since(good))
    }

    fn reason(&self) -> &str {
        let unpolled = if self.polled.is_some() {
            "KMS health checks are not running"
        } else {
            "no KMS health check has run yet"
        };
        self.failure.as_deref().unwrap_or(unpolled)
    }
}

#[cfg(test)]
mod tests;
