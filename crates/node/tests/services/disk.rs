//! Full disks: refused writes, leader transfer and automatic recovery.

use pi_proto::admin::v1::{InspectRegionRequest, ReserveNodeRequest, StatusRequest};
use pi_proto::secrets::v1::{AccessRequest, DeleteRequest};
use pi_proto::status::{Details, decode};
use tonic::{Code, Status};

use crate::harness::*;

const MIB: u64 = 1 << 20;

/// Creates a secret for a new tenant, so that no quota interferes.
async fn create(node: &Harness) -> Result<(), Status> {
    let name = format!("t-{}", new_id().rsplit('-').next().unwrap());
    node.secrets().create(tenant(&name, create_request("db"))).await.map(drop)
}

/// Waits until a create fails with STORAGE_FULL, and returns that error.
async fn refused(node: &Harness) -> Details {
    let attempt = || async {
        let details = decode(&create(node).await.err().ok_or("created")?);
        if details.reason.as_deref() == Some("STORAGE_FULL") { Ok(details) } else { Err("refused otherwise") }
    };
    retry("refuse creates", attempt).await
}

#[tokio::test]
async fn a_full_disk_refuses_growth_until_space_is_freed() {
    let node = Harness::start().await;
    let id = new_id();
    let mut secrets = node.secrets();
    let first = with_id(&id, tenant("acme", create_request("first")));
    let first = secrets.create(first).await.unwrap().into_inner().secret;
    node.create("second").await.unwrap();

    node.store.fill(100 * MIB);
    let details = refused(&node).await;
    assert_eq!((details.code, details.reason.as_deref()), (Code::ResourceExhausted, Some("STORAGE_FULL")));
    assert!(
        details.message.contains("less than 512 MiB of free disk space (node 1: 100 MiB)"),
        "{}",
        details.message
    );

    let again = with_id(&id, tenant("acme", create_request("first")));
    let again = secrets.create(again).await.unwrap().into_inner().secret;
    assert_eq!(again, first, "a retry gets the stored answer");
    let access = AccessRequest { region: REGION.into(), name: "first".into(), ..Default::default() };
    secrets.access(tenant("acme", access)).await.unwrap();
    let delete = DeleteRequest { region: REGION.into(), name: "second".into(), ..Default::default() };
    secrets.delete(tenant("acme", delete.clone())).await.unwrap();
    let reserve = ReserveNodeRequest { region: REGION.into(), validate_only: false };
    node.members().reserve_node(operator(reserve)).await.expect("a node can be replaced");

    let inspect = || async {
        let request = operator(InspectRegionRequest { region: REGION.into() });
        let alarms = node.members().inspect_region(request).await.unwrap().into_inner().alarms;
        alarms
            .into_iter()
            .filter(|alarm| alarm.name == "DISK_FULL")
            .map(|alarm| alarm.node_id)
            .collect::<Vec<_>>()
    };
    assert_eq!(inspect().await, [0, 1], "the region, and the node");

    // With almost no space left, deletes are refused too.
    node.store.fill(MIB);
    let delete = || async {
        let status = node.secrets().delete(tenant("acme", delete.clone())).await.unwrap_err();
        let reason = decode(&status).reason;
        if reason.as_deref() == Some("STORAGE_FULL") { Ok(()) } else { Err(reason) }
    };
    retry("refuse deletes", delete).await;

    node.store.fill(10_000 * MIB);
    retry("take creates again", || create(&node)).await;
    assert!(inspect().await.is_empty(), "the alarm ends by itself");
}

#[tokio::test]
async fn a_full_leader_steps_down_and_a_full_majority_refuses_creates() {
    let nodes = three_steady().await;
    let leads = |but: usize| {
        let nodes = &nodes;
        async move {
            for (at, node) in nodes.iter().enumerate().filter(|(at, _)| *at != but) {
                if create(node).await.is_ok() {
                    return Ok(at);
                }
            }
            Err("no leader")
        }
    };
    let first = retry("lead", || leads(usize::MAX)).await;
    nodes[first].store.fill(100 * MIB);
    let second = retry("lead in its place", || leads(first)).await;
    assert_ne!(second, first);

    // The old leader stays a follower. With a second full disk, no majority has space.
    let third = 3 - first - second;
    nodes[third].store.fill(100 * MIB);
    let details = refused(&nodes[second]).await;
    assert_eq!(details.reason.as_deref(), Some("STORAGE_FULL"), "{}", details.message);
    assert!(details.message.contains("2 of its 3 nodes"), "{}", details.message);
    nodes[first].store.fill(10_000 * MIB);
    retry("take creates again", || create(&nodes[second])).await;
}

#[tokio::test]
async fn a_follower_with_a_full_disk_lags_and_then_catches_up() {
    let nodes = three_steady().await;
    let leader = retry("lead", || async {
        for (at, node) in nodes.iter().enumerate() {
            if create(node).await.is_ok() {
                return Ok(at);
            }
        }
        Err("no leader")
    })
    .await;
    let follower = (leader + 1) % 3;
    let applied = async |node: usize| {
        let request = operator(StatusRequest { region: REGION.into() });
        nodes[node].admin().status(request).await.unwrap().into_inner().applied_index
    };
    nodes[follower].store.fill(MIB);
    retry("lag", || async {
        create(&nodes[leader]).await.unwrap();
        let behind = applied(leader).await.saturating_sub(applied(follower).await);
        if behind >= 10 { Ok(()) } else { Err(behind) }
    })
    .await;
    nodes[follower].store.fill(10_000 * MIB);
    let goal = applied(leader).await;
    retry("catch up", || async {
        let now = applied(follower).await;
        if now >= goal { Ok(()) } else { Err(now) }
    })
    .await;
}
