//! Fuzz targets for authentication: the `authorization` header, peer identities and certificates.

use std::sync::{Arc, LazyLock};

use pi_auth::jwt::{Audience, Credentials, Signer, Verifier};
use pi_auth::tls::PeerIdentity;
use pi_auth::{AccessKeyId, CredentialRecord, Grant, SecretKey};

use crate::target::{Outcome, Target};

pub(super) const TARGETS: [Target; 3] = [
    Target { name: "token", run: token, words: WORDS, seeds: tokens },
    Target {
        name: "peer_identity",
        run: peer_identity,
        words: &[b"pi://", b"/region/", b"/node/", b"%2f"],
        seeds: identities,
    },
    Target { name: "certificate", run: certificate, words: &[b"\x30\x82", b"\x55\x1d\x11"], seeds: Vec::new },
];

const WORDS: &[&[u8]] =
    &[b"Bearer ", b"eyJhbGciOiJFZERTQSJ9", b"eyJhbGciOiJub25lIn0", b".", b"AAAA", b"insecure:"];
const NOW_MS: i64 = 1_795_521_600_000;

struct SingleCredential(Arc<CredentialRecord>);

impl Credentials for SingleCredential {
    fn lookup(&self, access_key_id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        (*access_key_id == self.0.access_key_id).then(|| Arc::clone(&self.0))
    }
}

/// A verifier with one credential, and tokens signed by that credential.
struct World {
    verifier: Verifier<SingleCredential>,
    signed: Vec<String>,
}

/// Uses an all-zero test key, so that runs are reproducible.
static WORLD: LazyLock<World> = LazyLock::new(|| {
    let here =
        Audience { cluster: "pi".parse().expect("a name"), region: "us-central1".parse().expect("a name") };
    let elsewhere = Audience { region: "eu-west1".parse().expect("a name"), ..here.clone() };
    let access_key_id = AccessKeyId::from_random([7; 20]);
    let secret_key = SecretKey::parse(&format!("pisk_{}", "A".repeat(43))).expect("a secret key");
    let record = CredentialRecord {
        access_key_id,
        public_key: secret_key.public_key(),
        principal: "ci".parse().expect("a name"),
        grant: Grant::Operator,
        disabled: false,
        created_ms: NOW_MS,
        creator: None,
    };
    let signer = Signer::new(access_key_id, &secret_key);
    let old = NOW_MS - 3_600_000;
    let signed = [(&here, NOW_MS), (&here, old), (&elsewhere, NOW_MS)];
    let signed = signed.map(|(audience, at)| signer.sign(audience, at).expose().to_owned()).to_vec();
    World { verifier: Verifier::new(here, SingleCredential(Arc::new(record)), 16), signed }
});

fn tokens() -> Vec<Vec<u8>> {
    WORLD.signed.iter().map(|token| format!("Bearer {token}").into_bytes()).collect()
}

fn token(input: &[u8]) -> Outcome {
    let text = str::from_utf8(input)?;
    let insecure = pi_auth::verify(Some(text), None, &pi_auth::InsecurePolicy::LoopbackOnly);
    _ = insecure.expect_err("an unsigned token is valid only on loopback").to_string();

    WORLD.verifier.verify(Some(text), NOW_MS)?;
    let bare = text.split_once(' ').map_or(text, |(_, token)| token.trim_start_matches(' '));
    assert_eq!(bare, WORLD.signed[0], "only the signed token may verify");
    Ok(())
}

fn identities() -> Vec<Vec<u8>> {
    let (cluster, region) = ("pi".parse().expect("a name"), "us-central1".parse().expect("a name"));
    let node = PeerIdentity::Node { cluster, region, id: 3 };
    let cluster = "pi".parse().expect("a name");
    vec![
        node.to_string().into_bytes(),
        PeerIdentity::Gateway { cluster, name: "g1".parse().expect("a name") }.to_string().into_bytes(),
    ]
}

fn peer_identity(input: &[u8]) -> Outcome {
    let text = str::from_utf8(input)?;
    assert_eq!(text.parse::<PeerIdentity>()?.to_string(), text, "the encoding is canonical");
    Ok(())
}

fn certificate(input: &[u8]) -> Outcome {
    PeerIdentity::from_certificate(&input.into())?;
    Ok(())
}
