//! The bytes of a token: three parts of strict base64url, with JSON objects that repeat no member.
//!
//! The verifier decides whether the signature and the times are valid.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::signature::Ed25519KeyPair;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::{Deserializer as _, Error as _, MapAccess, Visitor};
use serde_json::{Value, json};

use super::{Audience, Error, LIFETIME_S_MAX, OWN_TOKEN_BYTES_MAX};
use crate::AccessKeyId;

/// The only accepted algorithm.
pub(super) const ALGORITHM: &str = "EdDSA";
/// The fully specified name of the same algorithm.
/// Other programs may sign with it. Ours write [`ALGORITHM`].
const ALGORITHM_ALIAS: &str = "Ed25519";
/// The length of an Ed25519 signature.
const SIGNATURE_BYTES: usize = 64;
/// Header members that change how a token must be processed, or that bring a key of their own.
const REFUSED_HEADERS: [&str; 8] = ["crit", "b64", "enc", "zip", "jwk", "jku", "x5c", "x5u"];
/// Accepted values of `typ`, ignoring case. Others mark a token that was made for another purpose.
const TYPES: [&str; 2] = ["JWT", "application/jwt"];
/// The most lists and objects in a part. Each allocates memory before the caller is authenticated.
const BRACKETS_MAX: usize = 2_048;

/// A token's times, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) issued_s: i64,
    /// The later of `iat` and `nbf`.
    pub(crate) begins_s: i64,
    pub(crate) expires_s: i64,
}

impl Times {
    fn later_by(self, seconds: i64) -> Self {
        Self {
            issued_s: self.issued_s.saturating_add(seconds),
            begins_s: self.begins_s.saturating_add(seconds),
            expires_s: self.expires_s.saturating_add(seconds),
        }
    }
}

/// A well-formed token whose signature has not been checked.
pub(crate) struct Unverified<'a> {
    pub(crate) access_key_id: AccessKeyId,
    /// The signed bytes: header and claims as received.
    pub(super) message: &'a [u8],
    pub(super) signature: [u8; SIGNATURE_BYTES],
    claims: &'a str,
}

/// Signs a token with the maximum lifetime.
pub(super) fn sign(
    id: &AccessKeyId,
    key: &Ed25519KeyPair,
    audience: &Audience,
    now_s: i64,
    stamp: Option<&str>,
) -> String {
    let header = json!({ "alg": ALGORITHM, "typ": "JWT", "kid": id.as_str() });
    let mut claims = json!({ "aud": audience.to_string(), "iat": now_s, "exp": now_s + LIFETIME_S_MAX });
    if let Some(stamp) = stamp {
        claims["stamp"] = stamp.into();
    }
    let mut token = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = key.sign(token.as_bytes());
    token.push('.');
    URL_SAFE_NO_PAD.encode_string(signature, &mut token);
    token
}

/// Splits a token and checks its header.
pub(crate) fn parse(token: &str) -> Result<Unverified<'_>, Error> {
    if token.len() > OWN_TOKEN_BYTES_MAX {
        return Err(Error::TooLong);
    }
    let (message, signature) = token.rsplit_once('.').ok_or(Error::Malformed)?;
    let (header, claims) = message.split_once('.').ok_or(Error::Malformed)?;
    let header = object(header)?;
    let text = |name: &str| header.get(name).and_then(Value::as_str).ok_or(Error::Malformed);
    // Checked first: another algorithm's header members would cause a less helpful error.
    if ![ALGORITHM, ALGORITHM_ALIAS].contains(&text("alg")?) {
        return Err(Error::WrongAlgorithm);
    }
    let is_jwt = header.get("typ").is_none_or(Value::is_null)
        || text("typ").is_ok_and(|typ| TYPES.iter().any(|known| typ.eq_ignore_ascii_case(known)));
    if !is_jwt || REFUSED_HEADERS.iter().any(|name| header.contains_key(*name)) {
        return Err(Error::Malformed);
    }
    Ok(Unverified {
        access_key_id: text("kid")?.parse().map_err(|_| Error::Malformed)?,
        message: message.as_bytes(),
        signature: decode(signature)?.try_into().map_err(|_| Error::Malformed)?,
        claims,
    })
}

impl Unverified<'_> {
    /// Reads the claims, and checks that they name `here`. Call it after verifying the signature.
    pub(super) fn claims(&self, here: &Audience) -> Result<Times, Error> {
        let claims = object(self.claims)?;
        let invalid = Error::InvalidClaim {
            name: "aud",
            expected: "the string CLUSTER/REGION, or an array that contains it",
        };
        let audience = claims.get("aud").and_then(|aud| audience(aud, here)).ok_or(invalid)?;
        let times = times(&claims)?;
        if audience != *here {
            return Err(Error::WrongAudience { token: Box::new(audience), here: Box::new(here.clone()) });
        }
        // If a client's clock is behind, this node refuses its token as expired, and returns a
        // stamp: its own time, signed. The client's next token has that stamp, and counts as issued
        // at that time. `stamp.rs` explains why this is safe.
        let stamp = claims.get("stamp").and_then(Value::as_str);
        let behind_s = stamp.and_then(|stamp| super::stamp::behind_s(stamp, times.issued_s));
        Ok(times.later_by(behind_s.unwrap_or(0)))
    }
}

/// Reads `iat`, `exp` and `nbf`. A date of another type is an error, and never counts as absent.
pub(crate) fn times(claims: &BTreeMap<String, Value>) -> Result<Times, Error> {
    let date = |name: &'static str| {
        let invalid = Error::InvalidClaim { name, expected: "a number of seconds since 1970" };
        claims.get(name).and_then(seconds).ok_or(invalid)
    };
    let (issued_s, expires_s) = (date("iat")?, date("exp")?);
    let begins_s = if claims.contains_key("nbf") { date("nbf")?.max(issued_s) } else { issued_s };
    Ok(Times { issued_s, begins_s, expires_s })
}

/// `here` if the claim names it, else its first region. Audiences of other services are skipped.
fn audience(aud: &Value, here: &Audience) -> Option<Audience> {
    let all = aud.as_array().map_or(std::slice::from_ref(aud), Vec::as_slice);
    let texts: Vec<&str> = all.iter().map(Value::as_str).collect::<Option<_>>()?;
    let mut regions = texts.iter().filter_map(|text| text.parse::<Audience>().ok());
    regions.clone().find(|region| region == here).or_else(|| regions.next())
}

/// A date in whole seconds. Rounded down like the verifier's clock, so no token expires later.
fn seconds(date: &Value) -> Option<i64> {
    date.as_i64().or_else(|| date.as_f64().filter(|s| s.abs() < i64::MAX as f64).map(|s| s.floor() as i64))
}

/// Decodes a part that is one JSON object.
pub(crate) fn object(part: &str) -> Result<BTreeMap<String, Value>, Error> {
    let bytes = decode(part)?;
    if bytes.iter().filter(|byte| matches!(byte, b'[' | b'{')).count() > BRACKETS_MAX {
        return Err(Error::Malformed);
    }
    let mut json = serde_json::Deserializer::from_slice(&bytes);
    let members = (&mut json).deserialize_map(UniqueMembers).map_err(|_| Error::Malformed)?;
    json.end().map_err(|_| Error::Malformed)?;
    Ok(members)
}

/// Refuses duplicate members: signer and verifier could disagree about which one counts.
struct UniqueMembers;

impl<'de> Visitor<'de> for UniqueMembers {
    type Value = BTreeMap<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = BTreeMap::new();
        while let Some((name, value)) = map.next_entry()? {
            if members.insert(name, value).is_some() {
                return Err(A::Error::custom("duplicate member"));
            }
        }
        Ok(members)
    }
}

/// Strict: no padding, no whitespace, no stray bits in the last character.
pub(crate) fn decode(part: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD.decode(part).map_err(|_| Error::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_has_a_bounded_number_of_lists_and_objects() {
        let part = |lists| URL_SAFE_NO_PAD.encode(json!({ "a": vec![[0]; lists] }).to_string());
        assert!(object(&part(BRACKETS_MAX - 2)).is_ok());
        assert!(matches!(object(&part(BRACKETS_MAX - 1)), Err(Error::Malformed)));
    }
}
