//! Tests a key of each type with each algorithm.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa;
use aws_lc_rs::signature::{self, EcdsaKeyPair};

use super::*;

const MESSAGE: &[u8] = b"header.claims";

/// Whether the key made the signature. `None` if it is not a key for the algorithm.
fn has_signed(jwk: &Value, algorithm: &str, signature: &[u8]) -> Option<bool> {
    let set = KeySet::parse(json!({ "keys": [jwk] }).to_string().as_bytes()).unwrap();
    set.find(None).unwrap().signed(algorithm, MESSAGE, signature)
}

#[test]
fn an_rsa_key_verifies_each_padding_and_hash_unless_it_names_one() {
    let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
    // In DER, the modulus has a leading zero byte and follows two headers of four bytes.
    let modulus = URL_SAFE_NO_PAD.encode(&pair.public_key().as_ref()[8..][..257]);
    let any = json!({ "kty": "RSA", "n": modulus, "e": "AQAB" });
    let named = json!({ "kty": "RSA", "n": modulus, "e": "AQAB", "alg": "PS256" });

    let encodings: [(&str, &'static dyn signature::RsaEncoding); 6] = [
        ("RS256", &signature::RSA_PKCS1_SHA256),
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ];
    for (algorithm, encoding) in encodings {
        let mut signature = [0; 256];
        pair.sign(encoding, &SystemRandom::new(), MESSAGE, &mut signature).unwrap();
        for (other, _) in encodings {
            assert_eq!(
                has_signed(&any, other, &signature),
                Some(other == algorithm),
                "{algorithm} as {other}"
            );
        }
        assert_eq!(has_signed(&named, algorithm, &signature), (algorithm == "PS256").then_some(true));
    }
}

#[test]
fn an_elliptic_curve_key_verifies_only_the_algorithm_of_its_curve() {
    for (curve, algorithm, scheme) in [
        ("P-256", "ES256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("P-384", "ES384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        ("P-521", "ES512", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
    ] {
        let pair = EcdsaKeyPair::generate(scheme).unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk = json!({ "kty": "EC", "crv": curve, "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y) });

        let signature = pair.sign(&SystemRandom::new(), MESSAGE).unwrap();
        for other in ["ES256", "ES384", "ES512", "EdDSA", "RS256"] {
            let expected = (other == algorithm).then_some(true);
            assert_eq!(has_signed(&jwk, other, signature.as_ref()), expected, "{curve} with {other}");
        }
    }
}

#[test]
fn a_set_may_have_256_keys() {
    assert!(key_set(&Vec::from_iter(0..=255)).find(Some("k255")).is_some());
}
