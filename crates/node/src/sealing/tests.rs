//! Tests sealing with missing seeds, an unhealthy KMS and invalid payloads.

use std::sync::Arc;
use std::time::Duration;

use pi_seal::Seed;
use pi_seal::health::Windows;
use pi_seal::kms::key_file::{KeyFile, create_key_file};
use pi_types::{ClusterName, Namespace, RegionName, SecretName, TenantId, Uid};

use super::*;

struct Place {
    cluster: ClusterName,
    region: RegionName,
    tenant: TenantId,
    namespace: Namespace,
    name: SecretName,
}

impl Place {
    fn new() -> Self {
        Self {
            cluster: "pi".parse().unwrap(),
            region: "us-central1".parse().unwrap(),
            tenant: "acme".parse().unwrap(),
            namespace: Namespace::default(),
            name: "a".parse().unwrap(),
        }
    }

    fn context(&self) -> SealContext<'_> {
        SealContext {
            cluster: &self.cluster,
            region: &self.region,
            tenant: &self.tenant,
            namespace: &self.namespace,
            name: &self.name,
            uid: Uid::from_bytes([1; 16]),
            generation: 1,
        }
    }
}

/// A `Sealing` with a healthy key file as its KMS, and no seeds.
async fn sealing() -> (Arc<Sealing>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    create_key_file(&path).unwrap();
    let sealing = Sealing::new(Monitor::new(Arc::new(KeyFile::open(&path).unwrap()), Windows::default()));
    sealing.monitor().poll().await.unwrap();
    (Arc::new(sealing), dir)
}

fn keyring(bytes: &[u8]) -> Keyring {
    let mut keyring = Keyring::system();
    for byte in bytes {
        let id = keyring.insert(Seed::from_bytes(&[*byte; 32]).unwrap());
        keyring.activate(id).unwrap();
    }
    keyring
}

fn soon() -> Instant {
    Instant::now() + Duration::from_millis(200)
}

fn stored(seed_id: SeedId, sealed: Vec<u8>) -> SealedPayload {
    SealedPayload {
        sealed,
        plaintext_bytes: 2,
        uid: Uid::from_bytes([1; 16]),
        generation: 1,
        seed_id,
        summary: None,
    }
}

#[tokio::test]
async fn sealing_waits_for_the_seed_until_the_deadline() {
    let (sealing, _dir) = sealing().await;
    let place = Place::new();
    let refused = sealing.seal(&place.context(), b"{}", soon()).await.unwrap_err();
    assert!(matches!(&refused, Error::Unavailable(why) if why.contains("not loaded")), "{refused}");

    let waiting = Arc::clone(&sealing);
    let sealed = tokio::spawn(async move {
        let place = Place::new();
        waiting.seal(&place.context(), b"{}", Instant::now() + Duration::from_secs(30)).await
    });
    tokio::task::yield_now().await;
    sealing.publish(keyring(&[1]), None);
    let (seed_id, sealed) = sealed.await.unwrap().unwrap();
    assert_eq!(Some(seed_id), sealing.keyring().active());
    let opened = sealing.open(&place.context(), &stored(seed_id, sealed), soon()).await.unwrap();
    assert_eq!(opened.as_slice(), b"{}");
}

#[tokio::test]
async fn sealing_fails_immediately_if_the_seed_failed_to_open() {
    let (sealing, _dir) = sealing().await;
    sealing.publish(Keyring::system(), Some("the key file has other keys".to_owned()));
    let place = Place::new();
    let deadline = Instant::now() + Duration::from_secs(30);
    let result = futures::FutureExt::now_or_never(sealing.seal(&place.context(), b"{}", deadline));
    let refused = result.expect("sealing must not wait").unwrap_err();
    assert_eq!(refused, Error::Unavailable("the key file has other keys".to_owned()));
    assert!(!sealing.can_seal() && !sealing.can_open());
    assert!(sealing.status().detail.contains("other keys"));
}

#[tokio::test]
async fn sealing_and_opening_require_a_healthy_kms() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    create_key_file(&path).unwrap();
    let sealing = Sealing::new(Monitor::new(Arc::new(KeyFile::open(&path).unwrap()), Windows::default()));
    sealing.publish(keyring(&[1]), None);
    let place = Place::new();
    let refused = sealing.seal(&place.context(), b"{}", soon()).await.unwrap_err();
    assert!(matches!(&refused, Error::Unavailable(why) if why.contains("KMS")), "{refused}");
    assert!(!sealing.can_seal() && !sealing.can_open());
}

#[tokio::test]
async fn an_unsealed_mismatched_or_corrupt_payload_does_not_open() {
    let (sealing, _dir) = sealing().await;
    sealing.publish(keyring(&[1]), None);
    let place = Place::new();
    let (seed_id, sealed) = sealing.seal(&place.context(), b"{}", soon()).await.unwrap();
    let plain = stored(SeedId::NONE, b"pi:plain-v0{}".to_vec());
    let moved = stored(SeedId::from_bytes([9; 16]), sealed.clone());
    let mut changed = stored(seed_id, sealed);
    changed.sealed[1] ^= 1;
    for payload in [plain, moved, changed] {
        let refused =
            sealing.open(&place.context(), &payload, Instant::now() + Duration::from_secs(30)).await;
        assert!(matches!(refused, Err(Error::DoesNotOpen(_))), "{refused:?}");
    }
}
