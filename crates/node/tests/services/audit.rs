//! The audit trail of a running node: its records, write failures, anchoring and verification.

use std::path::{Path, PathBuf};

use pi_proto::admin::v1::{BootstrapRequest, StatusRequest};
use pi_proto::secrets::v1::{AccessImageRequest, AccessRequest, DeleteRequest, GetRequest, UpdateRequest};
use pi_raft::store::Store as _;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::group::take_leader;
use crate::harness::*;

pub fn trail(node: &Harness) -> PathBuf {
    node.dir.path().join("data/audit")
}

/// The text of a trail, without a line that the node is still writing.
pub fn complete_lines(dir: &Path) -> String {
    let mut text = Vec::new();
    for segment in pi_audit::files::segments(dir).unwrap() {
        let bytes = std::fs::read(segment.path).unwrap();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        text.extend_from_slice(&bytes[..end]);
    }
    String::from_utf8(text).unwrap()
}

/// (principal, action, outcome) of each record, except those about the trail itself.
pub fn records(dir: &Path) -> Vec<(String, String, String)> {
    let text = complete_lines(dir);
    let values = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let fields = |value: serde_json::Value| {
        let text = |key: &str| value[key].as_str().unwrap_or("null").to_owned();
        (text("principal"), text("action"), text("outcome"))
    };
    values.map(fields).filter(|(_, action, _)| !action.starts_with("audit_")).collect()
}

/// The hashed secret names in the records with these outcomes.
fn secrets_of(dir: &Path, outcomes: &[&str]) -> Vec<String> {
    let text = complete_lines(dir);
    let values = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let wanted = values.filter(|value| outcomes.contains(&value["outcome"].as_str().unwrap_or_default()));
    wanted.map(|value| value["resource"]["secret"].as_str().unwrap_or_default().to_owned()).collect()
}

fn access(name: &str) -> AccessRequest {
    AccessRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

fn get(name: &str) -> GetRequest {
    GetRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

/// Waits for an audit record with this principal, action and outcome.
pub async fn wait_for_record(node: &Harness, wanted: [&str; 3]) {
    let wanted = wanted.map(str::to_owned).into();
    retry("write the audit record", || async {
        let found = records(&trail(node));
        if found.contains(&wanted) { Ok(()) } else { Err(found) }
    })
    .await;
}

async fn health_of_access(node: &Harness) -> ServingStatus {
    let request = HealthCheckRequest { service: "pi.secrets.v1.Secrets/Access".into() };
    HealthClient::new(node.channel.clone()).check(request).await.unwrap().into_inner().status()
}

#[tokio::test]
async fn requests_are_audited_without_payloads_or_names() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.create("db").await.unwrap_err();
    node.secrets().get(tenant("acme", get("db"))).await.unwrap();
    let payload = node.secrets().access(tenant("acme", access("db"))).await.unwrap().into_inner().payload;
    node.secrets().access(tenant("acme", access("other"))).await.unwrap_err();
    node.secrets().access(operator(access("db"))).await.unwrap_err();
    node.secrets().access(with_token("Bearer nonsense", access("db"))).await.unwrap_err();
    let quota = quota_request(9);
    node.admin().set_quota(operator(quota)).await.unwrap();
    let mut checked = create_request("checked");
    checked.validate_only = true;
    node.secrets().create(tenant("acme", checked)).await.unwrap();

    let guess = UpdateRequest {
        region: REGION.into(),
        name: "db".into(),
        payload: Some(crate::harness::payload("guessed")),
        validate_only: true,
        ..Default::default()
    };
    assert!(node.secrets().update(tenant("acme", guess)).await.unwrap().into_inner().changed);

    let dir = trail(&node);
    let status = node.admin().status(operator(StatusRequest { region: REGION.into() })).await;
    assert_eq!(status.unwrap().into_inner().audit.unwrap().state, "working");
    let wanted = [
        ("operator:root", "bootstrap", "OK"),
        ("tenant:acme/insecure", "create_secret", "OK"),
        ("tenant:acme/insecure", "create_secret", "SECRET_EXISTS"),
        ("tenant:acme/insecure", "access_secret", "OK"),
        ("tenant:acme/insecure", "access_secret", "SECRET_NOT_FOUND"),
        ("operator:root", "access_secret", "PERMISSION_DENIED"),
        ("null", "access_secret", "UNAUTHENTICATED"),
        ("operator:root", "set_quota", "OK"),
        ("tenant:acme/insecure", "update_secret", "VALIDATED"),
    ];
    let found = retry("write all audit records", || async {
        let found = records(&dir);
        if found.len() >= wanted.len() { Ok(found) } else { Err(found) }
    })
    .await;
    let found: Vec<_> = found.iter().map(|(p, a, o)| (p.as_str(), a.as_str(), o.as_str())).collect();
    assert_eq!(found, wanted);

    // A denial records the requested secret. All callers without a tenant get the same hash.
    let denied: Vec<_> = secrets_of(&dir, &["PERMISSION_DENIED", "UNAUTHENTICATED"]);
    assert_eq!(denied.len(), 2);
    assert!(denied[0].starts_with("h:") && denied[0] == denied[1], "{denied:?}");

    let mut whole = String::new();
    for segment in pi_audit::files::segments(&dir).unwrap() {
        whole += &std::fs::read_to_string(&segment.path).unwrap();
    }
    let payload = String::from_utf8(payload).unwrap();
    assert!(!whole.contains(&payload) && !whole.contains("\"db\""), "neither payloads nor names are in it");
    assert_eq!(pi_audit::verify(&dir, &[]).unwrap().node, 1);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_unwritable_trail_blocks_only_access_and_is_reported() {
    let node = Harness::start_without_trail().await;
    node.create("db").await.unwrap();
    let refused = refusal(node.secrets().access(tenant("acme", access("db"))).await);
    assert_eq!((refused.code, refused.reason.as_deref()), (Code::Unavailable, Some("AUDIT_UNAVAILABLE")));
    let image = AccessImageRequest { region: REGION.into(), image: "alpine".into(), ..Default::default() };
    let refused = refusal(node.secrets().access_image(tenant("acme", image)).await);
    assert_eq!(refused.reason.as_deref(), Some("AUDIT_UNAVAILABLE"));
    node.secrets().get(tenant("acme", get("db"))).await.unwrap();
    node.secrets().list(tenant("acme", list_request())).await.unwrap();
    assert_eq!(health_of_access(&node).await, ServingStatus::NotServing);
    let status = node.admin().status(operator(StatusRequest { region: REGION.into() })).await.unwrap();
    let audit = status.into_inner().audit.unwrap();
    assert_eq!(audit.state, "failing");
    assert!(!audit.cause.is_empty() && audit.failing_since_ms > 0, "{audit:?}");

    // The node recovers once the file that blocks the directory is removed.
    std::fs::remove_file(trail(&node)).unwrap();
    let mut granted = None;
    for _ in 0..200 {
        granted = node.secrets().access(tenant("acme", access("db"))).await.ok();
        if granted.is_some() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(granted.expect("within 10 s").into_inner().payload, payload("pw"));
    let request = DeleteRequest { region: REGION.into(), name: "db".into(), ..Default::default() };
    node.secrets().delete(tenant("acme", request)).await.unwrap();
    let fields = records(&trail(&node));
    let created = ("tenant:acme/insecure".into(), "create_secret".into(), "OK".into());
    assert!(fields.contains(&created), "the buffered record was written: {fields:?}");
    for _ in 0..200 {
        if health_of_access(&node).await == ServingStatus::Serving {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("health did not recover");
}

#[tokio::test]
async fn anchored_heads_verify_the_trail_of_every_node() {
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(Harness::pristine_anchored(id).await);
    }
    let members = nodes.iter().map(|node| node.member.clone()).collect();
    let request = BootstrapRequest { region: REGION.into(), members };
    nodes[0].admin().bootstrap(operator(request)).await.unwrap();
    // Followers record denials too, so every trail gets a record.
    for node in &nodes {
        node.secrets().access(operator(access("db"))).await.unwrap_err();
    }
    let heads_of = async |node: &Harness| {
        let status = node.admin().status(operator(StatusRequest { region: REGION.into() })).await.unwrap();
        let status = status.into_inner();
        (status.audit.unwrap(), status.audit_heads)
    };
    // Wait until every node has applied the current heads of all nodes.
    let mut heads = Vec::new();
    for _ in 0..400 {
        heads.clear();
        let mut present = Vec::new();
        for node in &nodes {
            let (own, of_all) = heads_of(node).await;
            present.push((node.member.id, own.sequence, own.hash));
            heads.push(of_all);
        }
        let anchored = |heads: &Vec<pi_proto::admin::v1::AuditHead>| {
            let heads: Vec<_> =
                heads.iter().map(|head| (head.node_id, head.sequence, head.hash.clone())).collect();
            heads == present
        };
        if heads.iter().all(anchored) {
            break;
        }
        heads.clear();
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(heads.len(), 3, "not within 20 s");

    let lines: Vec<_> = heads[0]
        .iter()
        .map(|head| {
            let hash = pi_audit::Hash::from_hex(head.hash.as_bytes()).unwrap();
            let head_of = pi_audit::Head { sequence: head.sequence, hash };
            pi_audit::Anchor { node: head.node_id, head: head_of, time_ms: head.time_ms }
        })
        .collect();
    for node in &nodes {
        let report = pi_audit::verify(&trail(node), &lines).unwrap();
        assert_eq!((report.node, report.unanchored()), (node.member.id, 0));
    }
    // The anchored head exposes a rewritten trail, even if its hash chain is valid.
    let forged = tempfile::tempdir().unwrap();
    let origin = pi_audit::Origin { region: REGION.into(), node: 1 };
    let options =
        pi_audit::Options { segment_bytes: 256 * 1024, ..pi_audit::Options::new(forged.path().into()) };
    pi_audit::Audit::start(options, origin).unwrap().stop().await;
    assert!(pi_audit::verify(forged.path(), &lines).is_err());
}

#[tokio::test]
async fn a_change_is_audited_even_if_its_client_disconnects() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    leader.create("db").await.unwrap();
    for node in nodes {
        node.stop().await.unwrap();
    }
    // The create is proposed but cannot commit. The client disconnects once it is in the log.
    let last_index = || leader.store.log_bounds().unwrap().last.unwrap().index;
    let before = last_index();
    let appended = retry("append", || async { (last_index() > before).then_some(()).ok_or(before) });
    tokio::select! {
        answer = leader.create("other") => panic!("answered without a majority: {answer:?}"),
        () = appended => {}
    }
    wait_for_record(&leader, ["tenant:acme/insecure", "create_secret", "OUTCOME_UNKNOWN"]).await;
}
