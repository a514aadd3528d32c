//! Encodes keys so that their byte order is the order of their parts.
//!
//! A name ends with 0x00, which no name contains, so the keys of `a` never mix with those of `ab`.
//! Ids have a fixed length, numbers are big-endian, and a tuple is its parts in sequence.

use std::str::FromStr;

use pi_types::credential::{AccessKeyId, NodeName};
use pi_types::{Namespace, PodName, PrincipalName, RequestId, SecretName, SeedId, TenantId, Uid};

const TERMINATOR: u8 = 0x00;

/// A key, or a part of one.
pub(crate) trait Key: Sized + 'static {
    /// The borrowed form, so that a lookup copies no names.
    type Ref<'a>: Copy;

    /// The encoded length, so that a key needs one exact allocation.
    fn size(key: Self::Ref<'_>) -> usize;

    fn write(key: Self::Ref<'_>, bytes: &mut Vec<u8>);

    /// Takes the key from the front of `bytes`. The error describes the corruption.
    fn read(bytes: &mut &[u8]) -> Result<Self, &'static str>;
}

/// A part of a key that is stored as terminated text.
pub(crate) trait Name: AsRef<str> + FromStr + 'static {}

impl Name for TenantId {}
impl Name for Namespace {}
impl Name for SecretName {}
impl Name for PodName {}
impl Name for NodeName {}
impl Name for PrincipalName {}

/// The tenant's name, or the empty string for the region itself.
pub(crate) fn scope(tenant: Option<&TenantId>) -> &str {
    tenant.map_or("", TenantId::as_str)
}

impl<T: Name> Key for T {
    type Ref<'a> = &'a T;

    fn size(name: &T) -> usize {
        name.as_ref().len() + 1
    }

    fn write(name: &T, bytes: &mut Vec<u8>) {
        write_text(name.as_ref(), bytes);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, &'static str> {
        let end = bytes
            .iter()
            .position(|byte| *byte == TERMINATOR)
            .ok_or("missing string terminator in a database key")?;
        let text = str::from_utf8(&bytes[..end]).map_err(|_| "a string in a database key is not UTF-8")?;
        *bytes = &bytes[end + 1..];
        text.parse().map_err(|_| "a database key contains an invalid name")
    }
}

impl Key for Option<TenantId> {
    type Ref<'a> = Option<&'a TenantId>;

    fn size(tenant: Option<&TenantId>) -> usize {
        scope(tenant).len() + 1
    }

    fn write(tenant: Option<&TenantId>, bytes: &mut Vec<u8>) {
        write_text(scope(tenant), bytes);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, &'static str> {
        match bytes {
            [TERMINATOR, ..] => take::<1>(bytes).map(|_| None),
            _ => TenantId::read(bytes).map(Some),
        }
    }
}

/// Implements [`Key`] for a type of fixed length, given its conversions to and from bytes.
macro_rules! fixed_length {
    ($type:ty, $to_bytes:expr, $from_bytes:expr) => {
        impl Key for $type {
            type Ref<'a> = Self;

            fn size(key: Self) -> usize {
                $to_bytes(&key).len()
            }

            fn write(key: Self, bytes: &mut Vec<u8>) {
                bytes.extend_from_slice($to_bytes(&key).as_ref());
            }

            fn read(bytes: &mut &[u8]) -> Result<Self, &'static str> {
                take(bytes).and_then($from_bytes)
            }
        }
    };
}

// A table with the key `()` has a single record.
fixed_length!((), |_| [0_u8; 0], |_: [u8; 0]| Ok(()));
fixed_length!(u64, |number: &u64| number.to_be_bytes(), |bytes| Ok(u64::from_be_bytes(bytes)));
fixed_length!(Uid, Uid::as_bytes, |bytes| Ok(Uid::from_bytes(bytes)));
fixed_length!(SeedId, SeedId::as_bytes, |bytes| Ok(SeedId::from_bytes(bytes)));
fixed_length!(RequestId, RequestId::as_bytes, |bytes: [u8; 16]| {
    RequestId::from_bytes(&bytes).map_err(|_| "a request id in a database key is not a UUIDv7")
});
fixed_length!(AccessKeyId, AccessKeyId::as_str, |bytes: [u8; 24]| {
    String::from_utf8_lossy(&bytes).parse().map_err(|_| "a database key contains an invalid access key id")
});

impl<A: Key, B: Key> Key for (A, B) {
    type Ref<'a> = (A::Ref<'a>, B::Ref<'a>);

    fn size((a, b): Self::Ref<'_>) -> usize {
        A::size(a) + B::size(b)
    }

    fn write((a, b): Self::Ref<'_>, bytes: &mut Vec<u8>) {
        A::write(a, bytes);
        B::write(b, bytes);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, &'static str> {
        Ok((A::read(bytes)?, B::read(bytes)?))
    }
}

impl<A: Key, B: Key, C: Key> Key for (A, B, C) {
    type Ref<'a> = (A::Ref<'a>, B::Ref<'a>, C::Ref<'a>);

    fn size((a, b, c): Self::Ref<'_>) -> usize {
        A::size(a) + B::size(b) + C::size(c)
    }

    fn write((a, b, c): Self::Ref<'_>, bytes: &mut Vec<u8>) {
        A::write(a, bytes);
        B::write(b, bytes);
        C::write(c, bytes);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, &'static str> {
        Ok((A::read(bytes)?, B::read(bytes)?, C::read(bytes)?))
    }
}

fn write_text(text: &str, bytes: &mut Vec<u8>) {
    debug_assert!(!text.as_bytes().contains(&TERMINATOR), "a name in a key must not contain a NUL byte");
    bytes.extend_from_slice(text.as_bytes());
    bytes.push(TERMINATOR);
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], &'static str> {
    let (head, rest) = bytes.split_first_chunk().ok_or("a key is truncated")?;
    *bytes = rest;
    Ok(*head)
}
