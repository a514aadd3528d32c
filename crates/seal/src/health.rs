//! For how long a KMS may be silent: a pure tracker of its polls.
//!
//! Opened seeds stay in memory, so a silent KMS stops nothing at once; but what it revoked must not be used for ever.
//! Writes end first: data sealed under a key that is gone may never open again. Time is passed in; polling is the
//! monitor's (`kms::monitor`).

use std::time::{Duration, Instant};

use crate::kms::{Error, Status};

/// How often a KMS is polled, and for how long its last good status counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// Between polls while it is well.
    pub poll: Duration,
    /// Between polls while it is not.
    pub poll_failing: Duration,
    /// Writes end this long after the last good status.
    pub write: Duration,
    /// Reads end this long after the last good status.
    pub read: Duration,
}

/// What a KMS's last answers allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The last poll was good: everything goes on.
    Healthy,
    /// The last poll was not good, but a good one is recent: everything goes on.
    Failing,
    /// No good poll within the write window: payloads are opened, none is sealed.
    ReadOnly,
    /// No good poll within the read window, or none ever: payloads are neither sealed nor opened.
    Stopped,
}

impl State {
    /// As metrics and status pages show it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Failing => "failing",
            Self::ReadOnly => "read-only",
            Self::Stopped => "stopped",
        }
    }
}

/// Refused, because the KMS has not been well for longer than the window. Tells cause, limit and remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// Sealing.
    #[error("payloads are not sealed at present: {0}")]
    Write(String),
    /// Opening.
    #[error("payloads are not opened at present: {0}")]
    Read(String),
}

/// What a KMS's polls have shown.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    pub(crate) windows: Windows,
    polled: Option<Instant>,
    good: Option<Instant>,
    /// Why the last poll was not good.
    failure: Option<String>,
    key_id: Option<String>,
}

impl Health {
    /// Of a KMS not polled yet: nothing is allowed.
    pub fn new(windows: Windows) -> Self {
        Self { windows, polled: None, good: None, failure: None, key_id: None }
    }

    /// Records a poll that ended `now`. Returns the provider's key if it has changed.
    pub fn record(&mut self, now: Instant, poll: &Result<Status, Error>) -> Option<String> {
        self.polled = Some(now);
        self.failure = poll.as_ref().err().map(Error::to_string);
        let key_id = &poll.as_ref().ok()?.key_id;
        self.good = Some(now);
        (self.key_id.replace(key_id.clone()) != self.key_id).then(|| key_id.clone())
    }

    /// How long to wait, from `now`, before the next poll.
    pub fn next_poll(&self, now: Instant) -> Duration {
        let interval = if self.failure.is_none() { self.windows.poll } else { self.windows.poll_failing };
        self.polled.map_or(Duration::ZERO, |polled| (polled + interval).saturating_duration_since(now))
    }

    /// Whether payloads may be sealed.
    pub fn may_write(&self, now: Instant) -> Result<(), Unavailable> {
        self.within(now, self.windows.write).map_err(Unavailable::Write)
    }

    /// Whether payloads may be opened.
    pub fn may_read(&self, now: Instant) -> Result<(), Unavailable> {
        self.within(now, self.windows.read).map_err(Unavailable::Read)
    }

    /// What is allowed now.
    pub fn state(&self, now: Instant) -> State {
        match (self.may_read(now), self.may_write(now), &self.failure) {
            (Err(_), _, _) => State::Stopped,
            (Ok(()), Err(_), _) => State::ReadOnly,
            (Ok(()), Ok(()), Some(_)) => State::Failing,
            (Ok(()), Ok(()), None) => State::Healthy,
        }
    }

    /// One line for readiness, with the reason and what ends when. Liveness must not look here: a restart mends no KMS,
    /// and a node that restarts meanwhile cannot open its seeds.
    pub fn describe(&self, now: Instant) -> String {
        let (reason, silent) = (self.reason(), self.silent_for(now).unwrap_or_default());
        let writes = self.windows.write.saturating_sub(silent).as_secs();
        let reads = self.windows.read.saturating_sub(silent).as_secs();
        match self.state(now) {
            State::Healthy => format!("KMS healthy, key {}", self.key_id.as_deref().unwrap_or("unknown")),
            State::Failing => format!("KMS failing; writes end in {writes} s, reads in {reads} s: {reason}"),
            State::ReadOnly => format!("KMS failing; writes have ended, reads end in {reads} s: {reason}"),
            State::Stopped => format!("KMS failing; reads and writes have ended: {reason}"),
        }
    }

    fn within(&self, now: Instant, window: Duration) -> Result<(), String> {
        let when = match self.silent_for(now) {
            Some(silent) if silent < window => return Ok(()),
            Some(silent) => {
                format!("last well {} s ago, the limit is {} s", silent.as_secs(), window.as_secs())
            }
            None => "not well since this node started".to_owned(),
        };
        Err(format!("the KMS was {when}; {}; mend the KMS, it is tried again by itself", self.reason()))
    }

    fn silent_for(&self, now: Instant) -> Option<Duration> {
        self.good.map(|good| now.saturating_duration_since(good))
    }

    fn reason(&self) -> &str {
        let unpolled = if self.polled.is_some() { "it is not being polled" } else { "it was not polled yet" };
        self.failure.as_deref().unwrap_or(unpolled)
    }
}

#[cfg(test)]
mod tests;
