//! A node refuses the tokens of a client whose clock is behind as expired. A *stamp* fixes that.
//!
//! Such a client cannot simply sign with the time that a refusal reports: a compromised gateway
//! could report a later time, and use the token at that time. The client therefore keeps its own
//! time, and adds the stamp from the refusal. A stamp is a node's time with a MAC, like the
//! server's nonce of RFC 9449. The node that issued it counts the token as issued at that time.
//!
//! **Invariant:** a stamp exists before the token that contains it, so it cannot make a token valid
//! for longer than the maximum lifetime after the token was really signed.

use std::sync::LazyLock;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::CORRECTION_S_MAX;

/// Each process has its own key. After a change of leader, the client gets a new stamp.
static KEY: LazyLock<hmac::Key> = LazyLock::new(|| {
    let mut bytes = zeroize::Zeroizing::new([0; 32]);
    aws_lc_rs::rand::fill(&mut *bytes).expect("the system has a random number generator");
    hmac::Key::new(hmac::HMAC_SHA256, &*bytes)
});

/// Creates the stamp for the region's present time.
pub fn stamp(now_ms: i64) -> String {
    let time = now_ms.div_euclid(1_000).to_be_bytes();
    URL_SAFE_NO_PAD.encode([&time, hmac::sign(&KEY, &time).as_ref()].concat())
}

/// How far a token's `issued_s` is behind its stamp. `None` if the stamp corrects nothing: it is
/// another process's, is not later, or is too much later.
pub(super) fn behind_s(stamp: &str, issued_s: i64) -> Option<i64> {
    let behind_s = time_s(stamp)?.saturating_sub(issued_s);
    (1..=CORRECTION_S_MAX).contains(&behind_s).then_some(behind_s)
}

/// The time of a stamp, if this process issued it.
fn time_s(stamp: &str) -> Option<i64> {
    let bytes = URL_SAFE_NO_PAD.decode(stamp).ok()?;
    let (time, tag) = bytes.split_first_chunk::<8>()?;
    hmac::verify(&KEY, time, tag).ok()?;
    Some(i64::from_be_bytes(*time))
}
