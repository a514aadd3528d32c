//! Requests tokens from GitHub Actions' token service, and keeps them for a while.
//!
//! The service has short faults, and is sometimes slow. So a request is retried with pauses until
//! the caller's deadline, and a slow attempt stays open beside the next.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pi_auth::oidc::{TOKEN_BYTES_MAX, Unverified};
use pi_auth::{NoToken, Token};
use pi_net::https::{self, Cause, Fault, Get, Url};
use pi_runtime::backoff::Backoff;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};
use zeroize::Zeroizing;

use super::parse;
use crate::hidden::Hidden;

/// The first pause after a failure. Later ones double, up to [`HEAD_START`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// How long an attempt runs before the next one starts beside it.
const HEAD_START: Duration = Duration::from_secs(1);
/// Maximum number of concurrent attempts.
const OPEN_MAX: usize = 4;
/// An attempt that hangs makes way for another after this time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// A token is renewed after this share of its lifetime, in percent.
const RENEW_AFTER_PERCENT: u64 = 60;

/// The token of one audience. It is locked during a request, so that concurrent calls share one.
type Slot = Arc<tokio::sync::Mutex<Option<Cached>>>;

/// The cached tokens, by audience.
#[derive(Default)]
pub(super) struct Github(Mutex<HashMap<String, Slot>>);

struct Cached {
    token: Token,
    renew_at: Instant,
}

impl Github {
    pub(crate) async fn token(
        &self,
        url: &Hidden,
        request_token: &Hidden,
        audience: String,
        deadline: Instant,
    ) -> Result<Token, NoToken> {
        let mut url = Url::parse(url.expose())
            .map_err(|why| NoToken::Invalid(format!("ACTIONS_ID_TOKEN_REQUEST_URL: {why}")))?;
        url.query_pairs_mut().append_pair("audience", &audience);
        let request_token = parse(request_token.expose(), "ACTIONS_ID_TOKEN_REQUEST_TOKEN")?;

        let started = Instant::now();
        let timed_out = || https::Error::timeout(&url, started.elapsed()).to_string();
        let slot = Arc::clone(self.0.lock().entry(audience).or_default());
        let mut cached = timeout_at(deadline, slot.lock())
            .await
            .map_err(|_| NoToken::Unavailable(failed(&timed_out())))?;
        if let Some(cached) = cached.as_ref().filter(|cached| Instant::now() < cached.renew_at) {
            return Ok(cached.token.clone());
        }

        let token = retry(|| request(url.clone(), request_token.clone()), deadline, timed_out).await?;

        // Use the token's lifetime: comparing `exp` would depend on this machine's clock.
        let lifetime_s =
            Unverified::read(token.expose()).and_then(|claims| u32::try_from(claims.lifetime_s?).ok());
        let kept = Duration::from_secs(u64::from(lifetime_s.unwrap_or(0)) * RENEW_AFTER_PERCENT / 100);
        *cached = Some(Cached { token: token.clone(), renew_at: Instant::now() + kept });
        Ok(token)
    }

    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }
}

fn failed(cause: &str) -> String {
    format!("cannot get a token from GitHub Actions: {cause}")
}

/// Why one attempt failed.
enum AttemptError {
    /// A retry would fail the same way.
    Lasting(String),
    /// A retry may succeed, but the server wants none before `retry_after`.
    Passing { cause: String, retry_after: Duration },
}

impl From<https::Error> for AttemptError {
    fn from(error: https::Error) -> Self {
        use Cause::{Expired, InvalidCertificate, NotYetValid, PlainHttp, UnknownAuthority, WrongName};

        let cause = error.to_string();
        match error.fault {
            Fault::Connection(UnknownAuthority) => {
                Self::Lasting(format!("{cause}. Add the CA to this machine's, or set SSL_CERT_FILE"))
            }
            Fault::Connection(PlainHttp | Expired | NotYetValid | WrongName | InvalidCertificate)
            // The service also returns 403 during its own faults, so that status is retried.
            | Fault::Status { code: 300..=401 | 404, .. }
            | Fault::NotHttps
            | Fault::Certificates(_)
            | Fault::Socks => Self::Lasting(cause),
            Fault::Status { retry_after: Some(retry_after), .. } => Self::Passing { cause, retry_after },
            _ => Self::Passing { cause, retry_after: Duration::ZERO },
        }
    }
}

async fn request(url: Url, request_token: Token) -> Result<Token, AttemptError> {
    #[derive(Deserialize)]
    struct TokenResponse {
        value: Hidden,
    }

    let server = url.host_str().unwrap_or_default().to_owned();
    let token = Some(request_token);
    let get = Get { url, token, ca: None, timeout: ATTEMPT_TIMEOUT, bytes_max: 2 * TOKEN_BYTES_MAX };
    let answer = Zeroizing::new(get.send().await?);

    // serde's error could quote the token. A balancer's error page may have the status 200.
    let answer: TokenResponse = serde_json::from_slice(&answer).map_err(|_| AttemptError::Passing {
        cause: format!("the response of {server} has no field `value`"),
        retry_after: Duration::ZERO,
    })?;
    parse(answer.value.expose(), "the response").map_err(|invalid| AttemptError::Lasting(invalid.to_string()))
}

/// Returns the first success of any attempt. `timed_out` words the failure if none has ended.
async fn retry<T, Attempt: Future<Output = Result<T, AttemptError>>>(
    attempt: impl Fn() -> Attempt,
    deadline: Instant,
    timed_out: impl Fn() -> String,
) -> Result<T, NoToken> {
    let backoff = Backoff::new(FIRST_PAUSE, HEAD_START, 2.0, 0.5).expect("the constants are valid");
    let mut pauses = backoff.iter(pi_runtime::random::generator());
    let mut open = FuturesUnordered::new();
    let mut next_at = Instant::now();
    let mut not_before = next_at;
    let mut last_cause = None;

    while !open.is_empty() || next_at < deadline {
        tokio::select! {
            biased;
            Some(outcome) = open.next() => match outcome {
                Ok(answer) => return Ok(answer),
                Err(AttemptError::Lasting(cause)) => return Err(NoToken::Invalid(failed(&cause))),
                Err(AttemptError::Passing { cause, retry_after }) => {
                    tracing::debug!(%cause, "token request failed");
                    last_cause = Some(cause);
                    not_before = not_before.max(Instant::now() + retry_after);
                    next_at = not_before.max(Instant::now() + pauses.next_delay());
                }
            },
            () = sleep_until(deadline) => break,
            () = sleep_until(next_at), if open.len() < OPEN_MAX => {
                open.push(attempt());
                next_at = Instant::now() + HEAD_START;
            }
        }
    }
    Err(NoToken::Unavailable(failed(&last_cause.unwrap_or_else(timed_out))))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Runs attempts against a service that maps an attempt's start to its duration and status, in
    /// milliseconds. Returns the outcome, the starts and the total time. The deadline is 4 s.
    async fn run(service: impl Fn(u64) -> (u64, u16)) -> (Result<(), NoToken>, Vec<u64>, u64) {
        let started = Instant::now();
        let now_ms = || u64::try_from(started.elapsed().as_millis()).unwrap();
        let starts = RefCell::new(Vec::new());
        let attempt = || {
            starts.borrow_mut().push(now_ms());
            let (duration_ms, status) = service(now_ms());
            async move {
                tokio::time::sleep(Duration::from_millis(duration_ms)).await;
                let retry_after = Duration::from_secs(if status == 429 { 3 } else { 0 });
                match status {
                    200 => Ok(()),
                    401 => Err(AttemptError::Lasting(status.to_string())),
                    _ => Err(AttemptError::Passing { cause: status.to_string(), retry_after }),
                }
            }
        };

        let outcome = retry(attempt, started + Duration::from_secs(4), || "timed out".to_owned()).await;
        (outcome, starts.take(), now_ms())
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_fault_is_retried_with_pauses() {
        let (outcome, starts, total_ms) = run(|at| (10, if at < 1_000 { 503 } else { 200 })).await;
        assert_eq!(outcome, Ok(()));
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] >= 50) && total_ms < 2_100, "{starts:?}");

        let limited = run(|at| (0, if at == 0 { 429 } else { 200 })).await;
        assert_eq!(limited, (Ok(()), vec![0, 3_000], 3_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_stays_open_beside_the_next() {
        assert_eq!(run(|_| (2_200, 200)).await, (Ok(()), vec![0, 1_000, 2_000], 2_200));
        assert_eq!(run(|at| (if at == 0 { 60_000 } else { 10 }, 200)).await, (Ok(()), vec![0, 1_000], 1_010));
        assert_eq!(run(|at| if at == 0 { (3_900, 200) } else { (10, 503) }).await.0, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_retryable_and_a_wrong_request_token_is_not() {
        let (outcome, starts, total_ms) = run(|_| (0, 503)).await;
        assert_eq!(outcome, Err(NoToken::Unavailable(failed("503"))));
        assert!((3_000..=4_000).contains(&total_ms) && starts.len() <= 12, "{starts:?}");

        let hanging = (Err(NoToken::Unavailable(failed("timed out"))), vec![0, 1_000, 2_000, 3_000], 4_000);
        assert_eq!(run(|_| (60_000, 200)).await, hanging);
        assert_eq!(run(|_| (10, 401)).await, (Err(NoToken::Invalid(failed("401"))), vec![0], 10));
    }
}
