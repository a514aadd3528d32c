//! Splits an issuer's token and reads its claims. The verifier decides whether they are true.

use std::collections::BTreeMap;

use pi_types::Namespace;
use serde_json::Value;

use super::keys::Algorithm;
use super::{Error, Kind, TOKEN_BYTES_MAX, claim};
use crate::jwt::{Audience, codec};
use crate::{AccessKeyId, declared};

/// Header members that change how a token must be processed, or that bring a key of their own.
const REFUSED_HEADERS: [&str; 7] = ["crit", "b64", "enc", "zip", "jwk", "jku", "x5u"];
/// Accepted values of `typ`, ignoring case and the prefix `application/`. SPIFFE allows the last.
const TYPES: [&str; 3] = ["jwt", "at+jwt", "jose"];
/// Longer values are cut in the audit trail, whose records are limited.
const AUDITED_CHARS_MAX: usize = 340;
/// Starts a SPIFFE ID, whose trust domain follows.
const SPIFFE: &str = "spiffe://";

/// A well-formed token whose signature has not been checked.
pub(super) struct Parsed<'a> {
    header: BTreeMap<String, Value>,
    pub(super) claims: BTreeMap<String, Value>,
    /// The signed bytes: header and claims as received.
    pub(super) message: &'a [u8],
    pub(super) signature: Vec<u8>,
}

impl<'a> Parsed<'a> {
    /// `None` unless the token is a JWT that names an issuer, or whose audience names a credential.
    /// Also `None` for Pi's own tokens, which have an access key as their `kid`.
    pub(super) fn read(token: &'a str) -> Option<Self> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let parsed = Self {
            header: codec::object(header).ok()?,
            claims: codec::object(claims).ok()?,
            message: message.as_bytes(),
            signature: codec::decode(signature).ok()?,
        };

        let names_access_key = parsed.key_id().is_some_and(|id| id.parse::<AccessKeyId>().is_ok());
        let is_issued = parsed.claims.contains_key("iss")
            || parsed.issuer().is_some()
            || parsed.access_key(None).is_some();
        (is_issued && !names_access_key).then_some(parsed)
    }

    /// Checks the header, and returns the name of its algorithm.
    pub(super) fn algorithm(&self) -> Result<&str, Error> {
        let name = self.header.get("alg").and_then(Value::as_str);
        let name = name.filter(|name| Algorithm::named(name).is_some());
        let name = name.ok_or_else(|| Error::WrongAlgorithm(self.describe_header("alg")))?;

        let is_known =
            |typ: &str| TYPES.contains(&typ.to_ascii_lowercase().trim_start_matches("application/"));
        let is_jwt = self.header.get("typ").is_none_or(|typ| typ.as_str().is_some_and(is_known));
        let has_text_id = self.header.get("kid").is_none_or(Value::is_string);
        let refused = REFUSED_HEADERS.into_iter().find(|name| self.header.contains_key(*name));

        let (member, expected) = match refused {
            Some(member) => (member, "absent"),
            None if !is_jwt => ("typ", "JWT, at+jwt or JOSE"),
            None if !has_text_id => ("kid", "a string"),
            None => return Ok(name),
        };
        Err(Error::WrongHeader { member, found: self.describe_header(member), expected })
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header.get("kid")?.as_str()
    }

    /// A claim that is a string.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.claims.get(name)?.as_str()
    }

    /// The claim `iss`. SPIFFE does not require one, and names the issuer as the subject's trust
    /// domain: `spiffe://example.org`.
    pub(super) fn issuer(&self) -> Option<&str> {
        if self.claims.contains_key("iss") {
            return self.text("iss");
        }
        let subject = self.text("sub")?;
        let (domain, _) = subject.strip_prefix(SPIFFE)?.split_once('/')?;
        subject.get(..SPIFFE.len() + domain.len())
    }

    /// Describes a claim's value for the token's holder.
    pub(super) fn describe(&self, name: &str) -> String {
        claim::describe(self.claims.get(name))
    }

    /// Describes a member of the header for the token's holder.
    pub(super) fn describe_header(&self, name: &str) -> String {
        claim::describe(self.header.get(name))
    }

    /// The values of `aud`. Empty unless all of them are strings.
    pub(super) fn audiences(&self) -> Vec<&str> {
        let all = self.claims.get("aud").into_iter().flat_map(claim::items);
        all.map(Value::as_str).collect::<Option<_>>().unwrap_or_default()
    }

    /// The credential in the first audience `CLUSTER[/REGION]/CREDENTIAL`, for `here` if given.
    pub(super) fn access_key(&self, here: Option<&Audience>) -> Option<AccessKeyId> {
        self.audiences().into_iter().find_map(|text| {
            let (place, credential) = text.rsplit_once('/')?;
            let is_for = |here: &Audience| place == here.cluster.as_str() || place == here.to_string();
            here.is_none_or(is_for).then(|| declared::access_key(credential))?
        })
    }

    /// The namespace of the Kubernetes service account that the token names.
    pub(super) fn namespace(&self) -> Option<Namespace> {
        let (namespace, _) = self.text("sub")?.strip_prefix("system:serviceaccount:")?.split_once(':')?;
        namespace.parse().ok()
    }

    /// The claims that name the job or the pod.
    pub(super) fn workload(&self, kind: Kind) -> BTreeMap<String, String> {
        let value_at = |path: &[&str]| {
            let (first, rest) = path.split_first()?;
            let value = rest.iter().try_fold(self.claims.get(*first)?, |value, name| value.get(name))?;
            Some(claim::text(value)?.chars().take(AUDITED_CHARS_MAX).collect::<String>())
        };
        let subject: (&str, &[&str]) = ("sub", &["sub"]);
        let audited = kind.audited_claims().iter().copied().chain([subject]);
        audited.filter_map(|(label, path)| Some((label.to_owned(), value_at(path)?))).collect()
    }
}

/// What a token claims, for its holder. Nothing here is verified, so it must grant nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified {
    /// The credential that its audience selects.
    pub access_key: Option<AccessKeyId>,
    /// The namespace of its Kubernetes service account.
    pub namespace: Option<Namespace>,
    /// Seconds from `iat` to `exp`.
    pub lifetime_s: Option<i64>,
}

impl Unverified {
    /// `None` unless this is an issuer's token.
    pub fn read(token: &str) -> Option<Self> {
        let parsed = Parsed::read(token)?;
        let lifetime_s = codec::times(&parsed.claims).ok().map(|it| it.expires_s.saturating_sub(it.issued_s));
        Some(Self { access_key: parsed.access_key(None), namespace: parsed.namespace(), lifetime_s })
    }

    /// Describes the audience of an issuer's token: short, and without control characters.
    pub fn describe_audience(token: &str) -> Option<String> {
        Some(Parsed::read(token)?.describe("aud"))
    }
}
