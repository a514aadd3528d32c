//! Parses an issuer's discovery document and its public keys (RFC 7517), and checks signatures.
//!
//! Keys of other types or purposes are skipped, as the standard requires. There are no symmetric
//! algorithms, so a public key can never serve as a shared secret.

use std::sync::Arc;

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use super::claim;
use crate::jwt::codec::decode;

/// More keys than an issuer needs, even while it rotates them.
const KEYS_MAX: usize = 256;
/// The accepted sizes of an RSA modulus: 2,048 to 8,192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1_024;
/// The values of a key's `use` that allow it to sign tokens. A SPIFFE bundle has the second.
const PURPOSES: [&str; 2] = ["sig", "jwt-svid"];
/// Starts an elliptic-curve point that has both coordinates.
const UNCOMPRESSED: u8 = 4;

/// An issuer's document is unusable. The text quotes only the issuer's URL from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDocument {
    /// Not a discovery document.
    #[error("invalid OIDC discovery document: expected a JSON object with `issuer` and `jwks_uri`")]
    NoDiscovery,
    /// The document describes the issuer with this URL, which is shortened and escaped.
    #[error(
        "the `issuer` in the OIDC discovery document is {0}, which does not exactly match the configured \
         issuer url. Set `url` to the claim `iss` of the issuer's tokens"
    )]
    OtherIssuer(String),
    /// The keys are not at an HTTPS URL.
    #[error(
        "the `jwks_uri` in the OIDC discovery document must start with https://. Correct the document, or \
         set the issuer's `keys_url`"
    )]
    KeysNotHttps,
    /// Not a key set.
    #[error("invalid OIDC key set: expected a JSON object with the array `keys`")]
    NoKeySet,
    /// The set is implausibly large.
    #[error("the OIDC issuer's key set has too many keys (limit {KEYS_MAX})")]
    TooManyKeys,
    /// Every key was skipped.
    #[error(
        "the key set has no usable key. A key must be of type RSA (2,048 to 8,192 bits), P-256, P-384, P-521 \
         or Ed25519, must have no private part, and its `use` must be \"sig\", \"jwt-svid\" or absent"
    )]
    NoUsableKey,
}

/// Reads the URL of the keys from the discovery document of the issuer with this URL.
///
/// The result has the scheme `https`. No URL library sees another scheme, because some of them,
/// such as `blob`, can nest URLs to any depth.
pub fn keys_url(document: &[u8], issuer_url: &str) -> Result<String, InvalidDocument> {
    #[derive(Deserialize)]
    struct Discovery {
        issuer: String,
        jwks_uri: String,
    }

    let text = pi_types::text::read(document).map_err(|_| InvalidDocument::NoDiscovery)?;
    let Discovery { issuer, jwks_uri } =
        serde_json::from_str(&text).map_err(|_| InvalidDocument::NoDiscovery)?;
    if issuer != issuer_url {
        return Err(InvalidDocument::OtherIssuer(claim::describe(Some(&issuer.into()))));
    }
    let scheme = jwks_uri.trim_ascii_start().split_once(':').map(|(scheme, _)| scheme);
    if !scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")) {
        return Err(InvalidDocument::KeysNotHttps);
    }
    Ok(jwks_uri)
}

/// An accepted value of a token's `alg`.
#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(Curve),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Curve {
    P256,
    P384,
    P521,
    Ed25519,
}

impl Algorithm {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve(Curve::P256),
            "ES384" => Self::Curve(Curve::P384),
            "ES512" => Self::Curve(Curve::P521),
            "EdDSA" | "Ed25519" => Self::Curve(Curve::Ed25519),
            _ => return None,
        })
    }
}

/// One public key of an issuer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Key {
    id: Option<String>,
    /// The only algorithm for this key, if the issuer names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point(Curve, Vec<u8>),
}

impl Key {
    fn read(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| decode(text(name)?.trim_end_matches('=')).ok();
        // Some issuers put a zero byte before a number whose highest bit is set.
        let number =
            |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let point = || Some([vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat());

        let signs_tokens = jwk.get("use").is_none_or(|purpose| PURPOSES.iter().any(|it| purpose == it));
        // Anybody can sign with a key whose private part is published.
        if !signs_tokens || jwk.get("d").is_some() {
            return None;
        }
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa {
                modulus: number("n").filter(|bytes| MODULUS_BYTES.contains(&bytes.len()))?,
                exponent: number("e")?,
            },
            ("EC", Some("P-256")) => Material::Point(Curve::P256, point()?),
            ("EC", Some("P-384")) => Material::Point(Curve::P384, point()?),
            ("EC", Some("P-521")) => Material::Point(Curve::P521, point()?),
            ("OKP", Some("Ed25519")) => Material::Point(Curve::Ed25519, bytes("x")?),
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    /// Whether this key made the signature. `None` if it does not go with the algorithm.
    pub(super) fn signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<bool> {
        if self.algorithm.as_deref().is_some_and(|own| own != algorithm) {
            return None;
        }
        let checked = match (Algorithm::named(algorithm)?, &self.material) {
            (Algorithm::Rsa(padding), Material::Rsa { modulus, exponent }) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(padding, message, signature)
            }
            (Algorithm::Curve(curve), Material::Point(own, point)) if curve == *own => {
                let scheme: &'static dyn signature::VerificationAlgorithm = match curve {
                    Curve::P256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Curve::P384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Curve::P521 => &signature::ECDSA_P521_SHA512_FIXED,
                    Curve::Ed25519 => &signature::ED25519,
                };
                UnparsedPublicKey::new(scheme, point).verify(message, signature)
            }
            _ => return None,
        };
        Some(checked.is_ok())
    }
}

/// The signing keys of one issuer. Never empty.
#[derive(Clone, Debug)]
pub struct KeySet(Vec<Arc<Key>>);

impl KeySet {
    /// Parses a JSON Web Key Set.
    pub fn parse(document: &[u8]) -> Result<Self, InvalidDocument> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }

        let set: Set = serde_json::from_slice(document).map_err(|_| InvalidDocument::NoKeySet)?;
        if set.keys.len() > KEYS_MAX {
            return Err(InvalidDocument::TooManyKeys);
        }
        let keys: Vec<_> = set.keys.iter().filter_map(Key::read).map(Arc::new).collect();
        if keys.is_empty() { Err(InvalidDocument::NoUsableKey) } else { Ok(Self(keys)) }
    }

    /// The key with this id. A token may omit the id only if there is one key, so that each token
    /// costs at most one signature check.
    pub(super) fn find(&self, id: Option<&str>) -> Option<&Arc<Key>> {
        match (id, self.0.as_slice()) {
            (None, [only]) => Some(only),
            (None, _) => None,
            (Some(_), all) => all.iter().find(|key| key.id.as_deref() == id),
        }
    }

    pub(super) fn contains(&self, key: &Arc<Key>) -> bool {
        self.0.contains(key)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(keys: Value) -> Result<KeySet, InvalidDocument> {
        KeySet::parse(json!({ "keys": keys }).to_string().as_bytes())
    }

    fn rsa(modulus_bytes: usize) -> Value {
        json!({ "kty": "RSA", "kid": "k", "n": "_".repeat(modulus_bytes / 3 * 4), "e": "AQAB" })
    }

    #[test]
    fn weak_symmetric_private_and_encryption_keys_are_skipped() {
        let with = |name: &str, value: &str| {
            let mut key = rsa(258);
            key[name] = value.into();
            key
        };
        let symmetric = json!({ "kty": "oct", "k": "AAAA" });
        for key in [rsa(129), rsa(1_200), symmetric, with("d", "AQAB"), with("use", "enc"), json!(7)] {
            assert_eq!(parsed(json!([key])).unwrap_err(), InvalidDocument::NoUsableKey, "{key}");
            assert_eq!(parsed(json!([key, rsa(258)])).unwrap().0.len(), 1);
        }
        assert_eq!(parsed(vec![rsa(258); 257].into()).unwrap_err(), InvalidDocument::TooManyKeys);
        assert_eq!(KeySet::parse(b"<html>").unwrap_err(), InvalidDocument::NoKeySet);
    }

    #[test]
    fn of_a_spiffe_bundle_only_the_keys_for_tokens_are_used() {
        let key = |purpose: &str| {
            let mut key = rsa(258);
            (key["use"], key["kid"]) = (purpose.into(), purpose.into());
            key
        };
        let set = parsed(json!([key("x509-svid"), key("jwt-svid")])).unwrap();
        assert!(set.find(Some("jwt-svid")).is_some() && set.find(Some("x509-svid")).is_none());
    }

    #[test]
    fn a_discovery_document_must_name_the_issuer() {
        let document = br#"{"issuer": "https://a.example", "jwks_uri": "https://a.example/keys"}"#;
        assert_eq!(keys_url(document, "https://a.example").unwrap(), "https://a.example/keys");
        assert!(keys_url(&[b"\xef\xbb\xbf", &document[..]].concat(), "https://a.example").is_ok());
        let other = keys_url(document, "https://a.example/").unwrap_err().to_string();
        assert!(other.contains(r#"is "https://a.example", which"#), "{other}");
        assert_eq!(keys_url(b"{}", "https://a.example"), Err(InvalidDocument::NoDiscovery));
    }

    #[test]
    fn the_keys_of_a_discovery_document_must_be_at_an_https_url() {
        let read =
            |url: &str| keys_url(json!({ "issuer": "a", "jwks_uri": url }).to_string().as_bytes(), "a");
        let nested = "blob:".repeat(10_000) + "https://a.example/";
        for url in [&nested, "http://a.example/", "file:///keys", "httpsx://a.example/", "/keys", "https", ""]
        {
            assert_eq!(read(url), Err(InvalidDocument::KeysNotHttps), "{url:.30}");
        }
        for url in ["HTTPS://a.example/", " https://a.example/"] {
            assert_eq!(read(url).unwrap(), url);
        }
    }
}
