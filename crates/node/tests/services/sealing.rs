//! Encryption at rest: binding of a payload to its secret, KMS outages and key rotation.

use std::time::Duration;

use pi_proto::admin::v1::RotateKeyRequest;
use pi_proto::raft::v1 as pb;
use pi_proto::secrets::v1::{
    AccessRequest, ListRequest, secrets_client::SecretsClient, watch_response::Kind,
};
use pi_raft::codec::{FORMAT, encode_command};
use pi_raft::store::{LogRecord, Store as _};
use pi_seal::kms::fake::FakePlugin;
use pi_seal::kms::key_file::create_key_file;
use pi_state::{Caller, Command, CommandKind, SealedPayload, query};
use pi_storage::memory::MemoryStore;
use pi_types::{Annotations, Labels, Namespace, RequestId, Uid};
use prost::Message as _;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::harness::*;

async fn serving(node: &Harness, region: &str) {
    let request = ListRequest { region: region.into(), ..list_request() };
    retry("lead", || async { node.secrets().list(tenant("acme", request.clone())).await }).await;
}

/// The stored payload of a secret of tenant acme.
fn sealed_payload(store: &MemoryStore, name: &str) -> SealedPayload {
    let (tenant, namespace) = ("acme".parse().unwrap(), Namespace::default());
    query::payload(&*store.reader(), &tenant, &namespace, &name.parse().unwrap()).unwrap().unwrap().1
}

/// Appends a command directly to the log, bypassing the node's checks, as disk access would allow.
fn plant(store: &MemoryStore, of: &str, kind: CommandKind) {
    let command = Command {
        time_ms: pi_runtime::time::now_ms(),
        tenant: Some(of.parse().unwrap()),
        principal: "thief".parse().unwrap(),
        caller: Caller::Insecure,
        request_id: new_id().parse::<RequestId>().unwrap(),
        kind,
    };
    let last = store.log_bounds().unwrap().last.unwrap().index;
    let term = store.read_log(last, last + 1, usize::MAX).unwrap()[0].term;
    let entry = pb::Entry {
        format: FORMAT,
        log_id: Some(pb::LogId { term, index: last + 1 }),
        payload: Some(pb::entry::Payload::Command(encode_command(command))),
    };
    let bytes = entry.encode_to_vec().into();
    store.append(&[LogRecord { index: last + 1, term, bytes }]).unwrap();
}

fn create(namespace: &str, name: &str, payload: SealedPayload) -> CommandKind {
    CommandKind::CreateSecret {
        namespace: namespace.parse().unwrap(),
        name: name.parse().unwrap(),
        labels: Labels::default(),
        annotations: Annotations::default(),
        payload,
    }
}

fn delete(name: &str) -> CommandKind {
    CommandKind::DeleteSecret {
        namespace: Namespace::default(),
        name: name.parse().unwrap(),
        expect_uid: None,
        expect_revision: None,
        purge: false,
    }
}

async fn opens(node: &Harness, region: &str, of: &str, namespace: &str, name: &str) -> bool {
    let request =
        AccessRequest { region: region.into(), namespace: namespace.into(), ..access_request(name) };
    match node.secrets().access(tenant(of, request)).await {
        Ok(answer) => {
            assert_eq!(answer.into_inner().payload, payload("pw"));
            true
        }
        refused => {
            let refused = assert_refused(refused, Code::DataLoss, "PAYLOAD_UNREADABLE");
            assert!(refused.message.contains("belongs to another secret"), "{}", refused.message);
            false
        }
    }
}

#[tokio::test]
async fn log_and_state_hold_no_plaintext_except_registry_names() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    let sealed = sealed_payload(&node.store, "db").sealed;
    let bounds = node.store.log_bounds().unwrap();
    let last = bounds.last.unwrap().index;
    let mut log = Vec::new();
    for record in node.store.read_log(1, last + 1, usize::MAX).unwrap() {
        log.extend_from_slice(&record.bytes);
    }
    assert!(log.windows(sealed.len()).any(|window| window == sealed), "the log holds the sealed bytes");
    let plaintext = payload("pw");
    let is_registry = |part: &[u8]| b"https://index.docker.io/v1/".windows(12).any(|window| window == part);
    for part in plaintext.windows(12).filter(|part| !is_registry(part)) {
        assert!(!sealed.windows(12).any(|window| window == part));
        assert!(!log.windows(12).any(|window| window == part));
    }
}

/// Changes each value that a payload is bound to, one at a time.
#[tokio::test]
async fn a_sealed_payload_that_is_moved_does_not_open() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    let sealed = sealed_payload(&node.store, "db");
    let node = node
        .restart_after(|_, store| {
            plant(store, "zeta", create("default", "db", sealed.clone()));
            plant(store, "acme", create("other", "db", sealed.clone()));
            plant(store, "acme", create("default", "db2", sealed.clone()));
        })
        .await;
    serving(&node, REGION).await;
    assert!(opens(&node, REGION, "acme", "default", "db").await, "the original opens");
    assert!(!opens(&node, REGION, "zeta", "default", "db").await, "another tenant");
    assert!(!opens(&node, REGION, "acme", "other", "db").await, "another namespace");
    assert!(!opens(&node, REGION, "acme", "default", "db2").await, "another name");

    let node = node
        .restart_after(|_, store| {
            let update = CommandKind::UpdateSecret {
                namespace: Namespace::default(),
                name: "db".parse().unwrap(),
                payload: Some(SealedPayload { generation: 2, ..sealed.clone() }),
                equal_to: None,
                labels: None,
                annotations: None,
                expect_uid: None,
                expect_revision: None,
                purge: false,
                changes_only_dates: false,
            };
            plant(store, "acme", update);
        })
        .await;
    serving(&node, REGION).await;
    assert!(!opens(&node, REGION, "acme", "default", "db").await, "another generation");

    let node = node
        .restart_after(|_, store| {
            plant(store, "acme", delete("db"));
            plant(
                store,
                "acme",
                create("default", "db", SealedPayload { uid: Uid::from_bytes([7; 16]), ..sealed.clone() }),
            );
        })
        .await;
    serving(&node, REGION).await;
    assert!(!opens(&node, REGION, "acme", "default", "db").await, "another uid");

    // Restore the secret, then rename the region and the cluster.
    let node = node
        .restart_after(|config, store| {
            plant(store, "acme", delete("db"));
            plant(store, "acme", create("default", "db", sealed.clone()));
            config.region = "eu-west1".parse().unwrap();
        })
        .await;
    serving(&node, "eu-west1").await;
    assert!(!opens(&node, "eu-west1", "acme", "default", "db").await, "another region");
    let node = node
        .restart_after(|config, _| {
            config.region = REGION.parse().unwrap();
            config.cluster = "other".parse().unwrap();
        })
        .await;
    serving(&node, REGION).await;
    assert!(!opens(&node, REGION, "acme", "default", "db").await, "another cluster");
    let node = node.restart_after(|config, _| config.cluster = "pi".parse().unwrap()).await;
    serving(&node, REGION).await;
    assert!(opens(&node, REGION, "acme", "default", "db").await, "the restored original opens");
}

#[tokio::test]
async fn a_rotation_reseals_every_payload_without_visible_changes() {
    let node = Harness::start().await;
    for number in 0..8 {
        node.create(&format!("s{number}")).await.unwrap();
    }
    let list = || async { node.list().await.unwrap() };
    let (before, seeds) = (list().await, node.rotation().await);
    let old = sealed_payload(&node.store, "s3");
    let mut events = node.watch(watch_request()).await.unwrap();
    next_of_kind(&mut events, Kind::Synced).await;

    let answer = node.rotate(&seeds.active_seed).await.unwrap();
    assert!(answer.rotated && answer.active_seed != seeds.active_seed);
    let again = node.rotate(&seeds.active_seed).await.unwrap();
    assert!(!again.rotated, "the same request again rotates nothing");
    assert_eq!(again.active_seed, answer.active_seed);
    let after = node.rotated().await;
    assert_eq!(after.active_seed, answer.active_seed);
    assert_eq!((after.seeds[0].payloads, after.seeds[0].active), (8, true));

    let new = sealed_payload(&node.store, "s3");
    assert_eq!(new.seed_id.to_string(), answer.active_seed);
    assert_ne!(new.sealed, old.sealed);
    assert_eq!((new.uid, new.generation), (old.uid, old.generation));
    for number in 0..8 {
        assert!(opens(&node, REGION, "acme", "default", &format!("s{number}")).await);
    }
    let after = list().await;
    assert_eq!((after.secrets, after.revision), (before.secrets, before.revision));
    // The rotation caused no watch event, so the next event is this delete.
    node.delete("s0").await;
    assert_eq!(events.message().await.unwrap().unwrap().kind(), Kind::Deleted);
}

#[tokio::test]
async fn concurrent_writes_and_rotations_lose_nothing() {
    let node = Harness::start().await;
    node.set_quota(1_000).await;
    let writers = (0..4).map(|writer| {
        let secrets = node.secrets();
        tokio::spawn(async move { write(secrets, writer).await })
    });
    let writers: Vec<_> = writers.collect();
    for _ in 0..6 {
        let active = node.rotation().await.active_seed;
        node.rotate(&active).await.unwrap();
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let after = node.rotated().await;
    assert_eq!(after.seeds[0].payloads, 2 * 4 * 25, "each secret has an earlier payload");
    for writer in 0..4 {
        for number in 0..25 {
            let answer = node.access(&format!("w{writer}-{number}")).await.unwrap();
            assert_eq!(answer.payload, payload("second"));
        }
    }
}

/// Creates 25 secrets and updates each.
async fn write(mut secrets: SecretsClient<tonic::transport::Channel>, writer: usize) {
    for number in 0..25 {
        let name = format!("w{writer}-{number}");
        secrets.create(tenant("acme", create_request(&name))).await.unwrap();
        let update = password_request(&name, "second");
        assert!(secrets.update(tenant("acme", update)).await.unwrap().into_inner().changed);
    }
}

#[tokio::test]
async fn a_new_key_in_the_key_file_rewraps_seeds_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (dir.path().join("first"), dir.path().join("second"));
    create_key_file(&first).unwrap();
    create_key_file(&second).unwrap();
    let seal = pi_seal::Config { poll_ms: 100, ..pi_seal::Config::key_file(&first) };
    let node = Harness::start_sealing_by(seal).await;
    node.create("db").await.unwrap();
    let before = node.rotation().await;
    let line =
        |path: &std::path::Path| std::fs::read_to_string(path).unwrap().lines().last().unwrap().to_owned();
    let (old, new) = (line(&first), line(&second));
    // The first key wraps. The old key must stay until the seed is rewrapped.
    std::fs::write(&first, format!("pi-secrets-keys-v1\n{new}\n{old}\n")).unwrap();
    let old_key_id = &before.seeds[0].key_id;
    let wrapped =
        wait_for("wrap the seed again", || node.rotation(), |now| now.seeds[0].key_id != *old_key_id).await;
    assert_eq!(wrapped.active_seed, before.active_seed, "the seed is the same");
    std::fs::write(&first, format!("pi-secrets-keys-v1\n{new}\n")).unwrap();
    let node = node.restart().await;
    serving(&node, REGION).await;
    assert!(opens(&node, REGION, "acme", "default", "db").await);
}

#[tokio::test]
async fn a_lost_key_blocks_only_payloads_and_a_rotation_restores_writes() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    let lost = node.rotation().await.active_seed;
    let dir = tempfile::tempdir().unwrap();
    let other = dir.path().join("keys");
    create_key_file(&other).unwrap();
    let node = node.restart_after(|config, _| config.seal = Some(pi_seal::Config::key_file(&other))).await;
    serving(&node, REGION).await;
    let access = || async { refusal(node.access("db").await) };
    let refused =
        wait_for("open no seed", access, |it| it.reason.as_deref() == Some("SEAL_UNAVAILABLE")).await;
    assert_eq!(refused.code, Code::Unavailable);
    // The cause is for operators: it names the node's files.
    assert!(
        refused.message.contains("ask an operator") && !refused.message.contains('/'),
        "{}",
        refused.message
    );
    let cause = cause_of_seal(&node, "is missing from the key file").await;
    assert!(cause.contains("Restore that key"), "{cause}");
    assert_eq!(reason(node.create("db2").await), "SEAL_UNAVAILABLE");
    node.get("db").await.unwrap();
    assert_eq!(node.health("pi.secrets.v1.Secrets/Access").await.unwrap(), ServingStatus::NotServing);
    assert_eq!(node.health("").await.unwrap(), ServingStatus::Serving, "a restart would not help");
    let seal = node.status().await.seal.unwrap();
    assert!(!seal.seals && !seal.opens && seal.detail.contains("Restore that key"), "{seal:?}");

    assert!(node.rotate(&lost).await.unwrap().rotated);
    retry("write", || node.create("new")).await;
    assert!(opens(&node, REGION, "acme", "default", "new").await);
    // A payload that the lost key sealed can be overwritten.
    node.set_password("db", "pw").await;
    assert!(opens(&node, REGION, "acme", "default", "db").await);
    // History keeps the replaced payload, and with it the lost seed, until an operator erases it.
    node.set_history(false).await;
    wait_for("retire the lost seed", || node.rotation(), |now| now.seeds.len() == 1).await;
}

/// Waits until the seal status contains `words`, and returns its detail.
async fn cause_of_seal(node: &Harness, words: &str) -> String {
    let cause = || async { node.status().await.seal.unwrap().detail };
    wait_for("report the cause", cause, |cause| cause.contains(words)).await
}

#[tokio::test]
async fn a_kms_outage_stops_writes_before_reads_and_shows_in_health() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("kms.sock");
    let plugin = FakePlugin::start(&socket);
    let seal = pi_seal::Config {
        timeout_ms: 1_800,
        poll_ms: 50,
        poll_failing_ms: 50,
        write_window_ms: 2_000,
        ..pi_seal::Config::kms_v2(plugin.endpoint())
    };
    let node = Harness::start_sealing_by(seal).await;
    node.create("db").await.unwrap();
    assert_eq!(node.rotation().await.seeds[0].provider, "kms-v2");
    plugin.stop().await;

    let mut number = 0;
    let refused = retry("end writes", || {
        number += 1;
        let name = format!("more{}", number % 5);
        let node = &node;
        async move {
            let refused =
                node.create(&name).await.err().filter(|refused| refused.code() == Code::Unavailable);
            refused.ok_or("served")
        }
    })
    .await;
    assert_refused::<()>(Err(refused), Code::Unavailable, "SEAL_UNAVAILABLE");
    let cause = cause_of_seal(&node, "is unavailable").await;
    assert!(cause.contains("writes have stopped"), "{cause}");
    assert_eq!(node.access("db").await.unwrap().payload, payload("pw"), "reads still work");
    node.wait_for_health("pi.secrets.v1.Secrets/Create", ServingStatus::NotServing).await;
    assert_eq!(node.health("").await.unwrap(), ServingStatus::Serving);

    // Only the second outage has a short read window, so the checks above have no time limit.
    let plugin = FakePlugin::start(&socket);
    let node = node.restart_after(|config, _| config.seal.as_mut().unwrap().read_window_ms = 2_000).await;
    retry("serve reads", || node.access("db")).await;
    plugin.stop().await;
    let code = || async { node.access("db").await.err().map(|refused| refused.code()) };
    wait_for("end reads", code, |code| *code == Some(Code::Unavailable)).await;
    node.list().await.expect("List needs no key");

    let plugin = FakePlugin::start(&socket);
    retry("recover", || node.create("again")).await;
    assert!(opens(&node, REGION, "acme", "default", "db").await);
    plugin.stop().await;
}

#[tokio::test]
async fn an_inconsistent_kms_plugin_is_retried_at_its_poll_interval() {
    let dir = tempfile::tempdir().unwrap();
    let plugin = FakePlugin::start(&dir.path().join("kms.sock"));
    plugin.behave(|plugin| plugin.status_key = Some("key-2".to_owned()));
    let seal = pi_seal::Config { poll_ms: 2_500, ..pi_seal::Config::kms_v2(plugin.endpoint()) };
    let node = Harness::start_sealing_by(seal).await;
    node.create("db").await.unwrap();
    cause_of_seal(&node, "reports key-2 as its current key, but encrypts with key key-1").await;
    let mut before = 0;
    plugin.behave(|plugin| before = plugin.encrypted_at.len());
    let pause = retry("call Encrypt again", || async {
        let mut calls = Vec::new();
        plugin.behave(|plugin| calls.clone_from(&plugin.encrypted_at));
        calls.get(before).map(|next| *next - calls[before - 1]).ok_or("not yet")
    })
    .await;
    assert!(pause >= Duration::from_millis(2_500), "{pause:?}");

    plugin.behave(|plugin| plugin.keys.insert(0, "key-2".to_owned()));
    wait_for("wrap with the new key", || node.rotation(), |now| now.seeds[0].key_id == "key-2").await;
    assert!(opens(&node, REGION, "acme", "default", "db").await);
}

#[tokio::test]
async fn only_operators_rotate_and_an_invalid_seed_id_is_refused() {
    let node = Harness::start().await;
    let request = RotateKeyRequest { region: REGION.into(), ..RotateKeyRequest::default() };
    let refused = refusal(node.keys().rotate_key(tenant("acme", request)).await);
    assert_eq!(refused.code, Code::PermissionDenied);
    let refused = refusal(node.rotate("xyz").await);
    assert_eq!(refused.code, Code::InvalidArgument);
    assert!(refused.message.contains("32 lower-case hexadecimal digits"), "{}", refused.message);
}
