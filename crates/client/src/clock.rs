//! Corrects for a wrong clock on this machine. A region that refuses the time of a token or a
//! request id reports its own time.
//!
//! A gateway could forge that time. So it may shift request ids, which grant nothing, but it never
//! dates a token later, which would yield a token for future use: see [`Correction`].

use std::collections::BTreeMap;

use parking_lot::Mutex;
use pi_auth::jwt::{Audience, CORRECTION_S_MAX, Correction, Signer};
use pi_proto::problem::{Kind, TokenTime};
use pi_proto::status::Details;
use pi_runtime::random;
use pi_runtime::time::now_ms;
use pi_types::RequestId;
use tonic::Code;

/// A new id for one mutation, for callers that want to know it before the call. It contains this
/// machine's time; [`crate::Client::new_request_id`] corrects a wrong clock.
pub fn new_request_id() -> RequestId {
    RequestId::at(now_ms(), random::bytes())
}

/// How many milliseconds this machine's clock is ahead of each region that has reported it.
#[derive(Default)]
pub(crate) struct Clocks(Mutex<BTreeMap<String, i64>>);

impl Clocks {
    pub(crate) fn new_request_id(&self, region: &str) -> RequestId {
        RequestId::at(now_ms() - self.0.lock().get(region).copied().unwrap_or_default(), random::bytes())
    }

    /// Learns from the refusal of a request id's time. Returns whether a new id would be accepted.
    pub(crate) fn learn_from_request(&self, region: &str, id: RequestId, refusal: &Details) -> bool {
        let Some(ahead_ms) = request_ahead_ms(refusal) else { return false };
        self.record(region, now_ms() - id.time_ms() + ahead_ms)
    }

    /// Learns from the refusal of a token's time. Returns whether a new token may be accepted.
    pub(crate) fn learn_from_token(&self, signer: &Signer, audience: &Audience, refusal: &Details) -> bool {
        let region = audience.region.as_str();
        let (ahead_ms, stamp) = match kind(refusal) {
            Some(Kind::TokenTime(TokenTime { region_time_ms: Some(time_ms), stamp, .. })) => {
                (now_ms().saturating_sub(*time_ms), stamp.clone())
            }
            _ if refusal.code != Code::Unauthenticated => return false,
            _ => {
                // Drop an earlier correction: this machine's clock may have been fixed since.
                signer.correct(audience, None);
                return self.0.lock().remove(region).is_some();
            }
        };
        if !self.record(region, ahead_ms) {
            return false;
        }

        // A clock that is ahead dates its tokens back. One that is behind adds the stamp: the
        // node's time, signed by that node, which shows the region that the token is recent.
        let earlier = u16::try_from(ahead_ms.div_euclid(1_000)).ok().map(Correction::Earlier);
        signer.correct(audience, earlier.or(stamp.map(Correction::Stamp)));
        true
    }

    /// Stores a region's clock difference. Returns `false` if it is too large to correct.
    fn record(&self, region: &str, ahead_ms: i64) -> bool {
        if is_correctable(ahead_ms) {
            self.0.lock().insert(region.to_owned(), ahead_ms);
        }
        is_correctable(ahead_ms)
    }
}

/// How far a refused request id was ahead of the region's clock, if the client can correct that. A
/// region refuses an id as early or late only if it has never run a request with that id.
pub(crate) fn request_ahead_ms(refusal: &Details) -> Option<i64> {
    let ahead_ms = match kind(refusal)? {
        Kind::RequestFromFuture(skew) => skew.skew_ms,
        Kind::RequestLate(skew) => skew.skew_ms.saturating_neg(),
        _ => return None,
    };
    is_correctable(ahead_ms).then_some(ahead_ms)
}

fn is_correctable(ahead_ms: i64) -> bool {
    (ahead_ms / 1_000).abs() <= CORRECTION_S_MAX
}

pub(crate) fn kind(details: &Details) -> Option<&Kind> {
    details.problem.as_ref()?.kind.as_ref()
}
