//! Reads the expiry time from Amazon ECR passwords (base64 JSON with `expiration`) and JWTs
//! (`exp`).
//!
//! No signature is verified, so the time is only a hint for users and caches, never a reason to
//! refuse. The owner of any other password can give it a date, which only the summary uses.

use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose};
use serde::Deserialize;

use super::read::{decode_base64, decoder};

/// The last second of the year 9999. Later times cannot be formatted.
const SECONDS_MAX: f64 = 253_402_300_799.0;

const STANDARD: GeneralPurpose = decoder(&alphabet::STANDARD, DecodePaddingMode::Indifferent);
const URL_SAFE: GeneralPurpose = decoder(&alphabet::URL_SAFE, DecodePaddingMode::Indifferent);

/// Expiry times in seconds since the Unix epoch.
#[derive(Deserialize)]
struct Claims {
    exp: Option<f64>,
    expiration: Option<f64>,
}

/// When `password` expires, in milliseconds since the Unix epoch.
pub(super) fn of(password: &str) -> Option<i64> {
    let mut parts = password.split('.');
    let seconds = match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(_), Some(claims), Some(_), None) => read(&URL_SAFE, claims)?.exp?,
        (Some(whole), None, None, None) => read(&STANDARD, whole)?.expiration?,
        _ => return None,
    };
    (1.0..=SECONDS_MAX).contains(&seconds).then_some((seconds * 1_000.0) as i64)
}

fn read(decoder: &GeneralPurpose, text: &str) -> Option<Claims> {
    serde_json::from_slice(&decode_base64(decoder, text.as_bytes())?).ok()
}
