//! Inspecting a region, adding, replacing and removing nodes, and transferring leadership.

use std::time::Duration;

use pi_proto::admin::v1::*;
use pi_proto::raft::v1::IdentifyRequest;
use pi_runtime::time::now_ms;
use tonic::{Code, Status};

use crate::harness::*;

/// Tries the nodes in turn, like a gateway, until the leader answers.
async fn call_leader<T>(
    nodes: &[Harness],
    call: impl AsyncFn(&Harness) -> Result<T, Status>,
) -> Result<T, Status> {
    let mut last = None;
    for _ in 0..400 {
        for node in nodes {
            match call(node).await {
                Err(status) if refusal::<()>(Err(status.clone())).reason.as_deref() == Some("NO_LEADER") => {
                    last = Some(status);
                }
                decided => return decided,
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no leader: {last:?}");
}

async fn reserve(nodes: &[Harness]) -> u64 {
    let reserve = async |node: &Harness| {
        let request = ReserveNodeRequest { region: REGION.into(), validate_only: false };
        node.members().reserve_node(operator(request)).await
    };
    call_leader(nodes, reserve).await.unwrap().into_inner().node_id
}

async fn add_step(nodes: &[Harness], request: &AddNodeRequest) -> Result<MemberChange, Status> {
    let add = async |node: &Harness| node.members().add_node(operator(request.clone())).await;
    Ok(call_leader(nodes, add).await?.into_inner().change.unwrap())
}

/// Repeats AddNode until it is done, and returns the description of each step.
async fn add(nodes: &[Harness], request: AddNodeRequest) -> Vec<String> {
    let mut steps = Vec::new();
    for _ in 0..400 {
        let change = add_step(nodes, &request).await.unwrap();
        steps.push(change.step);
        if change.done {
            return steps;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("not done: {steps:?}");
}

async fn remove(nodes: &[Harness], node_id: u64) -> Result<Vec<u64>, Status> {
    loop {
        let remove = async |node: &Harness| {
            let request = RemoveNodeRequest { region: REGION.into(), node_id, validate_only: false };
            node.members().remove_node(operator(request)).await
        };
        let change = call_leader(nodes, remove).await?.into_inner().change.unwrap();
        if change.done {
            return Ok(change.voters);
        }
    }
}

/// Drains a node, and returns the leader.
async fn drain(nodes: &[Harness], node_id: u64) -> Result<u64, Status> {
    let drain = async |node: &Harness| {
        let request = DrainNodeRequest { region: REGION.into(), node_id, validate_only: false };
        node.members().drain_node(operator(request)).await
    };
    Ok(call_leader(nodes, drain).await?.into_inner().leader_id)
}

fn add_request(new: &Harness) -> AddNodeRequest {
    AddNodeRequest {
        region: REGION.into(),
        node_id: new.member.id,
        raft_address: new.member.raft_address.clone(),
        ..AddNodeRequest::default()
    }
}

/// Calls Identify as peer `from`, and returns the reason if `node` refuses.
async fn identify_as(from: u64, node: &Harness) -> Option<String> {
    let (mut raft, peer) = as_peer(from, node).await;
    let answer = raft.identify(IdentifyRequest { peer, ..Default::default() }).await;
    answer.err().and_then(|status| refusal::<()>(Err(status)).reason)
}

/// Creates a secret on the current leader.
async fn create(nodes: &[Harness], name: &str) {
    call_leader(nodes, async |node: &Harness| node.create(name).await).await.unwrap();
}

#[tokio::test]
async fn any_node_inspects_the_region_even_without_a_majority() {
    let mut nodes = three_steady().await;
    create(&nodes, "db").await;
    for node in &nodes {
        let seen = node.inspect().await;
        assert_eq!((seen.answered_by, seen.nodes.len()), (node.member.id, 3));
        assert_eq!((seen.failure_tolerance, seen.voters_missing), (1, 0), "{seen:?}");
        assert!(seen.leader_id > 0 && seen.nodes.iter().all(|node| node.voter && node.status.is_some()));
    }
    nodes.pop().unwrap().stop().await.unwrap();
    let names = |seen: &InspectRegionResponse| {
        seen.alarms.iter().map(|alarm| (alarm.name.clone(), alarm.node_id)).collect::<Vec<_>>()
    };
    let silent = |id| ("NODE_SILENT".to_owned(), id);
    for node in &nodes {
        let seen = node.inspect().await;
        assert_eq!((seen.failure_tolerance, seen.voters_missing), (0, 0));
        assert!(names(&seen).contains(&silent(3)), "{:?}", seen.alarms);
        assert!(
            seen.alarms.iter().any(|alarm| alarm.remedy.contains("pi cluster replace-node 3 -r us-central1"))
        );
        assert!(!seen.nodes[2].silence.is_empty());
    }
    nodes.pop().unwrap().stop().await.unwrap();
    let seen = nodes[0].inspect().await;
    assert_eq!((seen.failure_tolerance, seen.voters_missing), (0, 1));
    let no_quorum = ("NO_QUORUM".to_owned(), 0);
    assert!(
        names(&seen).starts_with(&[no_quorum]) && names(&seen).ends_with(&[silent(2), silent(3)]),
        "{seen:?}"
    );
}

#[tokio::test]
async fn a_new_node_becomes_a_voter_and_its_id_is_never_reused() {
    let mut nodes = three_steady().await;
    for number in 0..8 {
        create(&nodes, &format!("s{number}")).await;
    }
    let id = reserve(&nodes).await;
    assert_eq!((id, reserve(&nodes).await), (4, 5));
    let new = Harness::pristine_with(id, now_ms, steady).await;
    let checked = AddNodeRequest { validate_only: true, ..add_request(&new) };
    let next = add_step(&nodes, &checked).await.unwrap();
    assert_eq!((next.step.as_str(), next.done), ("node 4 joins as a learner (non-voting member)", false));
    assert_eq!(nodes[0].inspect().await.nodes.len(), 3, "a dry run changes nothing");

    let steps = add(&nodes, add_request(&new)).await;
    assert_eq!(steps.first().map(String::as_str), Some("node 4 joins as a learner (non-voting member)"));
    assert_eq!(steps.last().map(String::as_str), Some("node 4 becomes a voter"));
    let again = add(&nodes, add_request(&new)).await;
    assert_eq!(again, ["the membership change is complete"]);
    let seen = new.inspect().await;
    assert_eq!((seen.answered_by, seen.nodes.len(), seen.failure_tolerance), (4, 4, 1));
    assert_eq!(seen.nodes[3].member.as_ref().unwrap().client_address, new.member.client_address);

    assert_eq!(identify_as(4, &nodes[0]).await, None);
    assert_eq!(remove(&nodes, 4).await.unwrap(), [1, 2, 3]);
    // Peers must refuse the removed node, although its certificate would still be valid.
    for node in &nodes {
        let is_removed = |reason: &Option<String>| reason.as_deref() == Some("NODE_REMOVED");
        wait_for("refuse the removed node", || identify_as(4, node), is_removed).await;
    }
    assert_eq!(identify_as(5, &nodes[0]).await, None, "a reserved id is accepted");
    assert_eq!(remove(&nodes, 4).await.unwrap(), [1, 2, 3], "removal is idempotent");
    new.stop().await.unwrap();
    // A node with an empty store reuses the removed id.
    let impostor = Harness::pristine_with(4, now_ms, steady).await;
    let refused = add_step(&nodes, &add_request(&impostor)).await;
    let details = assert_refused(refused, Code::InvalidArgument, "INVALID_ARGUMENT");
    assert!(details.message.contains("is not reserved"), "{}", details.message);
    nodes.push(impostor);
}

#[tokio::test]
async fn a_dry_run_is_not_audited_as_a_change_of_members() {
    let nodes = three_steady().await;
    let (region, validate_only) = (|| REGION.to_owned(), true);
    let dry_runs = async |node: &Harness| {
        let mut members = node.members();
        members.reserve_node(operator(ReserveNodeRequest { region: region(), validate_only })).await?;
        members
            .finalize_upgrade(operator(FinalizeUpgradeRequest { region: region(), validate_only }))
            .await?;
        let node_id = node.member.id;
        members
            .transfer_leader(operator(TransferLeaderRequest { region: region(), node_id, validate_only }))
            .await?;
        members.remove_node(operator(RemoveNodeRequest { region: region(), node_id, validate_only })).await
    };
    let changes = || {
        let is_change = |[_, action, outcome]: &[String; 3]| action == "change_membership" && outcome == "OK";
        nodes.iter().flat_map(outcomes).filter(is_change).count()
    };

    // Both creates are recorded after all earlier requests.
    let await_creates = async |count| {
        let creates = || async {
            nodes.iter().flat_map(outcomes).filter(|it| it[1] == "create_secret" && it[2] == "OK").count()
        };
        wait_for("write the audit record", creates, |found| *found == count).await;
    };
    create(&nodes, "before").await;
    await_creates(1).await;
    let before = changes();

    call_leader(&nodes, dry_runs).await.unwrap();
    create(&nodes, "after").await;
    await_creates(2).await;
    assert_eq!(changes(), before);
}

#[tokio::test]
async fn a_member_is_added_again_only_at_its_own_address() {
    let nodes = three_steady().await;
    let new = Harness::pristine_with(reserve(&nodes).await, now_ms, steady).await;
    let own = add_request(&new);
    let at = |address: &str| AddNodeRequest { raft_address: address.into(), ..own.clone() };
    let other = free_address();
    let is_refused_elsewhere = async || {
        for validate_only in [true, false] {
            let refused = add_step(&nodes, &AddNodeRequest { validate_only, ..at(&other) }).await;
            // `pi cluster apply` takes INVALID_ARGUMENT to mean that the id has left the region.
            let message = assert_refused(refused, Code::FailedPrecondition, "NODE_NOT_READY").message;
            assert!(message.contains(&format!("at {}, not at {other}", own.raft_address)), "{message}");
            assert!(message.contains(&format!("move-node 4 --address {other} -r {REGION}`")), "{message}");
        }
    };

    // First as a learner, then as a voter.
    assert!(!add_step(&nodes, &own).await.unwrap().done);
    is_refused_elsewhere().await;
    add(&nodes, at("")).await;
    is_refused_elsewhere().await;

    new.stop().await.unwrap();
    let replacing = AddNodeRequest { replaces: 9, ..at(&other) };
    for request in [own.clone(), at(""), at(&own.raft_address.replace(':', ":0")), replacing] {
        assert!(add_step(&nodes, &request).await.unwrap().done, "{request:?}");
    }
}

#[tokio::test]
async fn an_invalid_or_unready_node_is_not_added() {
    let nodes = three_steady().await;
    let id = reserve(&nodes).await;
    let request = |node_id, raft_address: &str| AddNodeRequest {
        region: REGION.into(),
        node_id,
        raft_address: raft_address.into(),
        ..AddNodeRequest::default()
    };
    let dead_address = &free_address();
    for (request, reason, expected) in [
        (request(id, ""), "INVALID_ARGUMENT", "raft_address: must be the new node's Raft address"),
        (request(0, dead_address), "INVALID_ARGUMENT", "node_id"),
        (request(9, dead_address), "INVALID_ARGUMENT", "is not reserved"),
        (request(id, dead_address), "NODE_NOT_READY", &format!("does not answer at {dead_address}")),
        (request(id, &nodes[1].member.raft_address), "NODE_NOT_READY", "node 2"),
        (
            AddNodeRequest { replaces: 7, ..request(id, dead_address) },
            "NODE_NOT_READY",
            "node 7 is not a member",
        ),
    ] {
        let details = refusal(add_step(&nodes, &request).await);
        assert_eq!(details.reason.as_deref(), Some(reason), "{}", details.message);
        assert!(details.message.contains(expected), "{expected}: {}", details.message);
    }
}

#[tokio::test]
async fn a_node_of_another_raft_group_is_blamed_whether_its_group_is_older_or_newer() {
    let older = Harness::pristine(4).await.formed().await;
    let nodes = three_steady().await;
    let newer = Harness::pristine(5).await.formed().await;

    for other in [older, newer] {
        let (id, address) = (other.member.id, &other.member.raft_address);
        assert_eq!(reserve(&nodes).await, id);

        let details = refusal(add_step(&nodes, &add_request(&other)).await);
        assert_eq!(details.reason.as_deref(), Some("NODE_NOT_READY"));
        let expected = format!(
            "region {REGION}: node {id} at {address} already has the data of another Raft group. A new node \
             needs an empty data directory and a new id (`pi cluster add-node -r {REGION}`)"
        );
        assert_eq!(details.message, expected);
    }
}

#[tokio::test]
async fn a_member_does_not_move_to_a_node_of_another_raft_group() {
    let mut nodes = three_steady().await;
    let leader = take_leader(&mut nodes).await;
    let node_id = nodes[0].member.id;
    let other = Harness::pristine(node_id).await.formed().await;

    let request = MoveNodeRequest {
        region: REGION.into(),
        node_id,
        raft_address: other.member.raft_address.clone(),
        ..MoveNodeRequest::default()
    };
    let message = refusal(leader.members().move_node(operator(request)).await).message;
    let expected = format!(
        "region {REGION}: the node at {} has the data of another Raft group, so it is not this region's node \
         {node_id}. Check the address, and that node's data directory",
        other.member.raft_address
    );
    assert_eq!(message, expected);
}

#[tokio::test]
async fn a_dead_node_is_replaced_and_the_quorum_is_protected() {
    let mut nodes = three_steady().await;
    create(&nodes, "db").await;
    nodes.pop().unwrap().stop().await.unwrap();
    let details = assert_refused(remove(&nodes, 2).await, Code::FailedPrecondition, "QUORUM_AT_RISK");
    assert!(
        details.message.contains("1 of 2 voters") && details.message.contains("replace-node 3"),
        "{details:?}"
    );
    assert_eq!(reason(drain(&nodes, 1).await), "QUORUM_AT_RISK");

    let new = Harness::pristine_with(reserve(&nodes).await, now_ms, steady).await;
    let steps = add(&nodes, AddNodeRequest { replaces: 3, ..add_request(&new) }).await;
    assert!(steps.contains(&"node 4 replaces node 3 as a voter".to_owned()), "{steps:?}");
    assert_eq!(steps.last().map(String::as_str), Some("node 3 leaves the region"));
    nodes.push(new);
    let seen = nodes[0].inspect().await;
    let ids: Vec<_> = seen.nodes.iter().map(|node| node.member.as_ref().unwrap().id).collect();
    assert_eq!((ids, seen.failure_tolerance), (vec![1, 2, 4], 1), "{:?}", seen.alarms);
    create(&nodes, "more").await;
}

#[tokio::test]
async fn leadership_transfers_to_any_voter_but_a_drained_one() {
    let nodes = three_steady().await;
    create(&nodes, "db").await;
    let transfer = async |to| {
        let transfer = async |node: &Harness| {
            let request = TransferLeaderRequest { region: REGION.into(), node_id: to, validate_only: false };
            node.members().transfer_leader(operator(request)).await
        };
        call_leader(&nodes, transfer).await.map(|answer| answer.into_inner().leader_id)
    };
    for to in [1, 2, 2, 3] {
        assert_eq!(transfer(to).await.unwrap(), to);
        create(&nodes, &format!("led-by-{to}-{}", new_id())).await;
    }

    let leader = drain(&nodes, 3).await.unwrap();
    assert_ne!(leader, 3);
    let details = refusal(transfer(3).await);
    assert!(details.message.contains("drained"), "{}", details.message);
    let other = 3 - leader;
    assert_eq!(transfer(0).await.unwrap(), other, "the only one that is left to choose");
    let seen = nodes[0].inspect().await;
    let drained: Vec<_> = seen.nodes.iter().map(|node| node.status.as_ref().unwrap().drained).collect();
    assert_eq!(drained, [false, false, true]);
    assert!(seen.alarms.iter().any(|alarm| (alarm.name.as_str(), alarm.node_id) == ("DRAINED", 3)));
}

#[tokio::test]
async fn a_client_address_in_place_of_a_raft_address_is_named_as_the_cause() {
    let (one, two) = (Harness::pristine(1).await, Harness::pristine(2).await);
    let form = async |members| {
        one.admin().bootstrap(operator(BootstrapRequest { region: REGION.into(), members })).await
    };

    // The first is the node that receives the request.
    for wrong in 0..2 {
        let mut members = vec![one.member.clone(), two.member.clone()];
        let member = &mut members[wrong];
        let right = format!("`--node {}={},{}`", member.id, member.raft_address, member.client_address);
        std::mem::swap(&mut member.raft_address, &mut member.client_address);

        let details = refusal(form(members).await);
        assert_eq!(details.reason.as_deref(), Some("NODE_NOT_READY"), "{}", details.message);
        assert!(details.message.contains(&right), "{}", details.message);
    }

    form(vec![one.member.clone()]).await.unwrap();
    retry("lead", || one.create("db")).await;
    let nodes = [one];
    assert_eq!(reserve(&nodes).await, 2);
    let request = AddNodeRequest { raft_address: two.member.client_address.clone(), ..add_request(&two) };
    let details = refusal(add_step(&nodes, &request).await);
    assert!(details.message.contains("probably the node's client address"), "{}", details.message);
}
