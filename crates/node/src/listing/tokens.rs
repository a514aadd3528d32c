//! Encodes the opaque page tokens of List and resume tokens of Watch.
//!
//! A token has a format byte and a fingerprint of its request's arguments. With other arguments it
//! is refused, because it could skip or repeat results. Tokens are neither secret nor signed: a
//! forged one reveals only other pages of the caller's own tenant.
//!
//! A request for all namespaces also depends on the caller's *scope*: its credential's namespaces.
//! `Scope` changes existing fields, so all tokens of a kind have one length.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_raft::GroupId;
use pi_types::credential::Namespaces;
use pi_types::{Namespace, RegionName};
use xxhash_rust::xxh3::Xxh3;

use crate::{Failure, Result};

/// A token that does not decode, or belongs to another request. The text completes "page_token: …".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token does not decode.
    #[error("invalid page or resume token; start again without it")]
    Malformed,
    /// The token was issued for other arguments, or a page token for another scope.
    #[error(
        "the page or resume token belongs to a request with different arguments, or to a caller with \
         other namespaces. Use the original arguments, or start again without the token"
    )]
    OtherArguments,
    /// The token was issued by another region.
    #[error("the page or resume token was issued by another region; start again without the token")]
    OtherRegion,
}

const FORMAT: u8 = 1;
/// Longer input is refused before it is decoded.
const TOKEN_CHARS_MAX: usize = 1_024;

/// A fingerprint of the arguments a token is bound to. Stable across nodes and versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Hashes the arguments. A length prefix on each keeps their concatenation unambiguous.
    pub fn of(arguments: &[&[u8]]) -> Self {
        let mut hash = Xxh3::new();
        for argument in arguments {
            hash.update(&(argument.len() as u64).to_be_bytes());
            hash.update(argument);
        }
        Self(hash.digest())
    }
}

/// A hash of the namespaces that a request covers. It is XORed into a field of a token.
#[derive(Clone, Copy)]
pub(crate) struct Scope(u64);

impl Scope {
    /// Leaves a token unchanged. Every caller may present such a token.
    pub(crate) const UNRECORDED: Self = Self(0);

    /// The scope of a caller with these namespaces. `None` means all.
    pub(crate) fn of(namespaces: Option<&Namespaces>) -> Self {
        let namespaces = namespaces.map_or(&[][..], Namespaces::as_slice);
        let names: Vec<_> = namespaces.iter().map(|namespace| namespace.as_str().as_bytes()).collect();
        Self(Fingerprint::of(&names).0)
    }

    /// The fingerprint for a page token.
    pub(crate) const fn mark_arguments(self, arguments: Fingerprint) -> Fingerprint {
        Fingerprint(arguments.0 ^ self.0)
    }

    /// The group id for a resume token, with the scope XORed into its last 8 bytes.
    /// A caller with another scope gets `WATCH_TOO_OLD`, from which every watcher recovers.
    pub(crate) fn mark_group(self, group: GroupId) -> GroupId {
        GroupId::from_bytes((u128::from_be_bytes(group.to_bytes()) ^ u128::from(self.0)).to_be_bytes())
    }

    /// Whether `marked` is the result of [`Scope::mark_group`] for `group` and any scope.
    pub(crate) fn is_mark_of(marked: GroupId, group: GroupId) -> bool {
        marked.to_bytes()[..8] == group.to_bytes()[..8]
    }
}

/// The last secret or pod of the previous page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageToken<N> {
    /// The last namespace delivered.
    pub namespace: Namespace,
    /// The last name delivered.
    pub name: N,
}

impl<N: AsRef<str> + FromStr> PageToken<N> {
    /// Encodes for a request with these arguments.
    pub fn encode(&self, arguments: Fingerprint) -> String {
        encode(arguments, &[&short(self.namespace.as_str()), &short(self.name.as_ref())])
    }

    /// Decodes, and checks that the arguments are the same.
    pub fn decode(token: &str, arguments: Fingerprint) -> Result<Self, Error> {
        let (token, made_for) =
            decode(token, |reader| Some(Self { namespace: reader.short()?, name: reader.short()? }))?;
        if made_for == arguments { Ok(token) } else { Err(Error::OtherArguments) }
    }
}

/// The last credential or tenant of the previous page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyToken<K>(pub K);

impl<K: ToString + FromStr> KeyToken<K> {
    pub(crate) fn encode(&self, arguments: Fingerprint) -> String {
        encode(arguments, &[&short(&self.0.to_string())])
    }

    pub(crate) fn decode(token: &str, arguments: Fingerprint) -> Result<Self, Error> {
        let (key, made_for) = decode(token, |reader| reader.short())?;
        if made_for == arguments { Ok(Self(key)) } else { Err(Error::OtherArguments) }
    }
}

/// The position after which a watch resumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeToken {
    /// All changes up to this revision were delivered.
    pub revision: u64,
    /// The region that issued the token.
    pub region: RegionName,
    /// The Raft group that the revision belongs to, marked with the watch's scope. A restore or a
    /// recovery starts a new group.
    pub group: GroupId,
}

impl ResumeToken {
    /// Encodes for a watch with these arguments.
    pub fn encode(&self, arguments: Fingerprint) -> String {
        let region = short(self.region.as_str());
        encode(arguments, &[&self.revision.to_be_bytes(), &region, &self.group.to_bytes()])
    }

    /// Decodes, and checks that it was made in `region` for the same arguments.
    pub fn decode(token: &str, region: &RegionName, arguments: Fingerprint) -> Result<Self, Error> {
        let (token, made_for) = decode(token, |reader| {
            let revision = u64::from_be_bytes(reader.array()?);
            Some(Self { revision, region: reader.short()?, group: GroupId::from_bytes(reader.array()?) })
        })?;
        if token.region != *region {
            return Err(Error::OtherRegion);
        }
        if made_for == arguments { Ok(token) } else { Err(Error::OtherArguments) }
    }
}

/// Decodes the token in a request's `field`, unless that is empty.
pub(crate) fn read_token<T>(
    field: &str,
    token: &str,
    decode: impl FnOnce(&str) -> Result<T, Error>,
) -> Result<Option<T>> {
    let decoded = (!token.is_empty()).then(|| decode(token)).transpose();
    decoded.map_err(|error| Failure::invalid(field, error.to_string()))
}

fn encode(arguments: Fingerprint, body: &[&[u8]]) -> String {
    URL_SAFE_NO_PAD.encode([&[FORMAT][..], &arguments.0.to_be_bytes(), &body.concat()].concat())
}

/// Encodes a name with a one-byte length prefix.
fn short(name: &str) -> Vec<u8> {
    let length = u8::try_from(name.len()).expect("names are at most 253 bytes, checked by their types");
    [&[length], name.as_bytes()].concat()
}

/// `body` must read all bytes after the fingerprint.
fn decode<T>(token: &str, body: impl Fn(&mut Reader<'_>) -> Option<T>) -> Result<(T, Fingerprint), Error> {
    if token.len() > TOKEN_CHARS_MAX {
        return Err(Error::Malformed);
    }
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| Error::Malformed)?;
    let mut reader = Reader(&bytes);
    match (reader.array(), reader.array().map(u64::from_be_bytes), body(&mut reader), reader.0) {
        (Some([FORMAT]), Some(made_for), Some(token), []) => Ok((token, Fingerprint(made_for))),
        _ => Err(Error::Malformed),
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn short<T: FromStr>(&mut self) -> Option<T> {
        let [length] = self.array()?;
        std::str::from_utf8(self.0.split_off(..usize::from(length))?).ok()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use pi_auth::AccessKeyId;
    use pi_types::SecretName;

    use super::*;

    #[test]
    fn a_page_token_is_valid_only_for_the_same_arguments() {
        let name: SecretName = "b".parse().unwrap();
        let token = PageToken { namespace: "default".parse().unwrap(), name };
        let arguments = Fingerprint::of(&[b"acme", b"default", b"a=b"]);
        let text = token.encode(arguments);
        assert_eq!(PageToken::decode(&text, arguments), Ok(token));
        let others = Fingerprint::of(&[b"acme", b"default", b"a=c"]);
        assert_eq!(PageToken::<SecretName>::decode(&text, others), Err(Error::OtherArguments));
    }

    #[test]
    fn a_credentials_token_is_valid_only_for_the_same_arguments() {
        let token = KeyToken(AccessKeyId::from_random([9; 20]));
        let arguments = Fingerprint::of(&[b"credentials", b"acme"]);
        let text = token.encode(arguments);
        assert_eq!(KeyToken::<AccessKeyId>::decode(&text, arguments), Ok(token));
        let others = Fingerprint::of(&[b"credentials", b"zeta"]);
        assert_eq!(KeyToken::<AccessKeyId>::decode(&text, others), Err(Error::OtherArguments));
        for length in 0..text.len() {
            assert_eq!(KeyToken::<AccessKeyId>::decode(&text[..length], arguments), Err(Error::Malformed));
        }
    }

    #[test]
    fn arguments_are_not_confused_by_moving_bytes_between_them() {
        assert_ne!(Fingerprint::of(&[b"ab", b"c"]), Fingerprint::of(&[b"a", b"bc"]));
    }

    #[test]
    fn a_resume_token_of_another_region_is_refused() {
        let here: RegionName = "eu-west1".parse().unwrap();
        let there: RegionName = "us-central1".parse().unwrap();
        let arguments = Fingerprint::of(&[]);
        let token = ResumeToken { revision: 7, region: there.clone(), group: GroupId::UNKNOWN };
        let text = token.encode(arguments);
        assert_eq!(ResumeToken::decode(&text, &there, arguments), Ok(token));
        assert_eq!(ResumeToken::decode(&text, &here, arguments), Err(Error::OtherRegion));
    }

    #[test]
    fn every_truncation_and_any_garbage_is_malformed() {
        let region: RegionName = "eu-west1".parse().unwrap();
        let arguments = Fingerprint::of(&[]);
        let group = GroupId::from_bytes([7; 16]);
        let text = ResumeToken { revision: 7, region: region.clone(), group }.encode(arguments);
        for length in 0..text.len() {
            assert_eq!(ResumeToken::decode(&text[..length], &region, arguments), Err(Error::Malformed));
        }
        let huge = "A".repeat(100_000);
        for garbage in ["!", "AAAA", "\u{1F980}", huge.as_str()] {
            assert_eq!(ResumeToken::decode(garbage, &region, arguments), Err(Error::Malformed));
            assert_eq!(PageToken::<SecretName>::decode(garbage, arguments), Err(Error::Malformed));
        }
    }
}
