//! Ids of secrets and pods ([`Uid`]), mutations ([`RequestId`]) and encryption seeds ([`SeedId`]).
//!
//! This crate only parses and formats them, because it has no randomness and no clock.

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use crate::Invalid;
use crate::invalid::quoted;

const EXAMPLE: &str = "0190163d-8694-739b-aea5-966c26f8ad91";

/// The identity of a secret or pod. Recreating the same name gives a new uid.
///
/// Any 128 bits are valid. The text form is a UUID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct Uid(#[cbor(n(0), with = "minicbor::bytes")] [u8; 16]);

impl Uid {
    /// The uid with these 16 bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The 16 bytes, in the order in which they are written.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl FromStr for Uid {
    type Err = Invalid;

    fn from_str(value: &str) -> Result<Self, Invalid> {
        let reason = || format!("must be a UUID such as {EXAMPLE}, got {}", quoted(value));
        parse_hyphenated(value).map(Self).ok_or_else(|| Invalid::new("uid", reason()))
    }
}

impl fmt::Display for Uid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hyphenated(&self.0, f)
    }
}

impl fmt::Debug for Uid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hyphenated(&self.0, f)
    }
}

/// The idempotency key of a mutation: a retry with the same id gets the first answer.
///
/// It is a UUIDv7, whose first 48 bits are the client's time, so the state machine can evict the
/// stored answers by age.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId([u8; 16]);

impl RequestId {
    /// The UUIDv7 for a time in milliseconds since the Unix epoch. An earlier time counts as 0.
    ///
    /// Ids are not forced to increase. If they were, they would stay in the future after a fast
    /// clock is corrected, and regions would refuse them.
    pub fn at(time_ms: i64, random: [u8; 16]) -> Self {
        let mut id = random;
        id[..6].copy_from_slice(&time_ms.max(0).to_be_bytes()[2..]);

        // The version and the variant, as RFC 9562 places them.
        id[6] = 0x70 | (id[6] & 0x0f);
        id[8] = 0x80 | (id[8] & 0x3f);
        Self(id)
    }

    /// Accepts only the 16 bytes of a UUIDv7.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Invalid> {
        let id: [u8; 16] =
            bytes.try_into().map_err(|_| Self::refusal(&format!("{} bytes instead of 16", bytes.len())))?;
        if id[8] & 0xc0 != 0x80 {
            return Err(Self::refusal("a UUID with invalid variant bits (see RFC 9562)"));
        }
        match id[6] >> 4 {
            7 => Ok(Self(id)),
            version => Err(Self::refusal(&format!("a version {version} UUID"))),
        }
    }

    /// The 16 bytes, in the order in which they are written.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// When the client generated the id by its own clock, in milliseconds since the Unix epoch.
    pub fn time_ms(&self) -> i64 {
        self.0[..6].iter().fold(0, |time_ms, byte| (time_ms << 8) | i64::from(*byte))
    }

    fn refusal(got: &str) -> Invalid {
        Invalid::new("request_id", format!("must be a version 7 UUID such as {EXAMPLE}, got {got}"))
    }
}

impl FromStr for RequestId {
    type Err = Invalid;

    fn from_str(value: &str) -> Result<Self, Invalid> {
        let bytes = parse_hyphenated(value).ok_or_else(|| Self::refusal(&quoted(value)))?;
        Self::from_bytes(&bytes)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hyphenated(&self.0, f)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hyphenated(&self.0, f)
    }
}

/// An encryption seed's id, stored unencrypted with each payload. It is derived from the seed, but
/// reveals nothing about it. The text form is 32 lower-case hex digits. The default is
/// [`Self::NONE`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct SeedId(#[cbor(n(0), with = "minicbor::bytes")] [u8; 16]);

impl SeedId {
    /// Marks an unencrypted payload.
    pub const NONE: Self = Self([0; 16]);

    /// The id with these bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The bytes.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl FromStr for SeedId {
    type Err = Invalid;

    fn from_str(value: &str) -> Result<Self, Invalid> {
        let has_upper_case = value.bytes().any(|byte| byte.is_ascii_uppercase());
        let bytes = if has_upper_case { None } else { parse_hex(value.bytes()) };
        let reason = "must be the 32 lower-case hexadecimal digits of a seed's id";
        bytes.map(Self).ok_or_else(|| Invalid::new("seed", format!("{reason}, got {}", quoted(value))))
    }
}

impl fmt::Display for SeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for SeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SeedId({self})")
    }
}

/// Parses 8-4-4-4-12 hex digits of either case. Other UUID forms are refused, so that an id has one
/// spelling in logs and errors.
fn parse_hyphenated(text: &str) -> Option<[u8; 16]> {
    let text = text.as_bytes();
    if text.len() != 36 || [8, 13, 18, 23].iter().any(|at| text[*at] != b'-') {
        return None;
    }
    parse_hex(text.iter().copied().filter(|byte| *byte != b'-'))
}

/// Reads exactly 32 hexadecimal digits.
fn parse_hex(mut digits: impl Iterator<Item = u8>) -> Option<[u8; 16]> {
    let mut number = 0_u128;
    for _ in 0..32 {
        number = (number << 4) | u128::from(char::from(digits.next()?).to_digit(16)?);
    }
    digits.next().is_none().then_some(number.to_be_bytes())
}

/// Calls the formatter once. A call per byte would add 3 % to the leader's time to read a payload.
fn write_hyphenated(bytes: &[u8; 16], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = [b'-'; 36];
    let mut places = (0..text.len()).filter(|at| !matches!(at, 8 | 13 | 18 | 23));
    for byte in bytes {
        for digit in [byte >> 4, byte & 0xf] {
            text[places.next().expect("32 places for 32 digits")] = DIGITS[usize::from(digit)];
        }
    }
    f.write_str(std::str::from_utf8(&text).expect("digits and hyphens"))
}
