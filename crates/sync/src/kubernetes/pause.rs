//! Obeys `Retry-After`. `kube` drops the headers of an error, so a layer of the client reads them.

use std::time::Duration;

use http::Response;
use http::header::RETRY_AFTER;
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A longer pause is cut to this, so that one wrong header cannot stop the sync for days.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The time until which Kubernetes has asked for no requests. Clones share it.
#[derive(Clone)]
pub(crate) struct Pause(watch::Sender<Instant>);

impl Pause {
    pub(crate) fn new() -> Pause {
        Pause(watch::Sender::new(Instant::now()))
    }

    /// Extends the pause if a response asks for that.
    pub(crate) fn note<B>(&self, response: &Response<B>) {
        if let Some(delay) = requested(response, Timestamp::now()) {
            self.0.send_modify(|until| *until = (*until).max(Instant::now() + delay));
        }
    }

    /// Returns when no pause is in effect.
    pub(crate) async fn over(&self) {
        while let Some(until) = self.end() {
            sleep_until(until).await;
        }
    }

    fn end(&self) -> Option<Instant> {
        Some(*self.0.borrow()).filter(|until| *until > Instant::now())
    }
}

/// The delay that a failed response's `Retry-After` asks for, as a number of seconds or a date.
fn requested<B>(response: &Response<B>, now: Timestamp) -> Option<Duration> {
    if response.status().is_success() {
        return None;
    }

    let value = response.headers().get(RETRY_AFTER)?;
    let text = value.to_str().ok()?;
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => DateTimeParser::new().parse_timestamp(text).ok()?.duration_since(now).try_into().ok()?,
    };
    Some(delay.min(PAUSE_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(code: u16, retry_after: &str) -> Response<()> {
        Response::builder().status(code).header(RETRY_AFTER, retry_after).body(()).unwrap()
    }

    #[test]
    fn retry_after_is_obeyed_for_up_to_five_minutes() {
        let now = "1994-11-06T08:49:00Z".parse().unwrap();
        for (code, header, seconds) in [
            (429, "8", Some(8)),
            (503, "Sun, 06 Nov 1994 08:49:37 GMT", Some(37)),
            (429, "18446744073709551615", Some(300)),
            (429, "Sun, 06 Nov 1994 08:00:00 GMT", None),
            (429, "-1", None),
            (200, "8", None),
        ] {
            assert_eq!(requested(&answer(code, header), now), seconds.map(Duration::from_secs), "{header}");
        }
    }

    #[test]
    fn a_shorter_retry_after_does_not_end_a_pause() {
        let pause = Pause::new();
        pause.clone().note(&answer(429, "300"));
        let end = pause.end();
        pause.note(&answer(429, "0"));
        assert!(end.is_some() && pause.end() == end);
    }
}
