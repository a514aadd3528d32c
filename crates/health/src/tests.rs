//! Table tests of alarms, membership steps and the choice of the next leader.

mod backups;
mod issuers;
mod loaded;
mod rules;
mod slow;
mod speeds;
mod texts;
mod thresholds;

use std::collections::{BTreeMap, BTreeSet};

use pi_proto::admin::v1::{AuditStatus, GatewayReach, SealStatus, StatusResponse};
use pi_proto::alarm::Name;
use pi_proto::reason;
use pi_raft::{Member, Members, NodeId, StoreId, Timing};
use pi_transport::PeerError;

use crate::alarms::alarms;
use crate::disk::Levels;
use crate::health::Limits;
use crate::leadership::Defect;
use crate::plan::{self, Next, Refusal};
use crate::{Inspected, Inspection};

const NOW_MS: i64 = 1_800_000_000_000;
const DAY_MS: i64 = 86_400_000;

/// The status of a healthy node.
fn healthy(id: NodeId, last_log_index: u64) -> StatusResponse {
    StatusResponse {
        node_id: id,
        version: "1".into(),
        role: if id == 1 { "leader" } else { "follower" }.into(),
        term: 3,
        last_log_index,
        committed_index: last_log_index,
        applied_index: last_log_index,
        state_digest: format!("state at {last_log_index}"),
        disk_free_bytes: 1 << 40,
        clock_ms: NOW_MS,
        certificate_end_ms: NOW_MS + 300 * DAY_MS,
        certificate_warn_ms: NOW_MS + 279 * DAY_MS,
        audit: Some(AuditStatus { state: "working".into(), ..AuditStatus::default() }),
        seal: Some(SealStatus { state: "healthy".into(), opens: true, seals: true, ..SealStatus::default() }),
        ..StatusResponse::default()
    }
}

/// An inspection by the leader, node 1. `sets` has the voters, and other nodes are learners. `last`
/// has each node's last log index, or `None` if the node is down.
fn seen(sets: &[&[NodeId]], last: &[(NodeId, Option<u64>)]) -> Inspection {
    let nodes: BTreeMap<_, _> = last.iter().map(|(id, _)| (*id, Member::default())).collect();
    let voter_sets: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
    let voters = voter_sets.iter().flatten().copied().collect();
    let inspected = |(id, last): &(NodeId, Option<u64>)| Inspected {
        id: *id,
        member: Member::default(),
        status: last
            .map(|last| Box::new(healthy(*id, last)))
            .ok_or_else(|| PeerError { reason: None, text: "connection refused".into() }),
        brief: None,
    };
    let members = Members { nodes, voters, voter_sets, leader: Some(1), term: 3, membership_index: 9 };
    let limits = Limits { room: Levels::new(1 << 29, 0), vote_deadline: Timing::default().vote_deadline() };
    Inspection {
        me: 1,
        members,
        nodes: last.iter().map(inspected).collect(),
        limits,
        now_ms: NOW_MS,
        ..Inspection::default()
    }
}

fn three() -> Inspection {
    seen(&[&[1, 2, 3]], &[(1, Some(100)), (2, Some(100)), (3, Some(99))])
}

/// Three healthy nodes, with `change` applied to the status of node 2.
fn with(change: impl FnOnce(&mut StatusResponse)) -> Inspection {
    let mut seen = three();
    change(seen.nodes[1].status.as_mut().unwrap());
    seen
}

/// Three nodes, of which node 2 warns that its certificate ends in `left_ms`.
fn with_certificate(left_ms: i64) -> Inspection {
    with(|it| (it.certificate_end_ms, it.certificate_warn_ms) = (NOW_MS + left_ms, NOW_MS - DAY_MS))
}

/// Lets the only gateway report to this node that it misses node `id`.
fn report_missing(status: &mut StatusResponse, id: NodeId) {
    let missing = [(id, 1)].into();
    status.gateway_reach = Some(GatewayReach { reaching: 1, missing, ..GatewayReach::default() });
}

/// The node that `pi cluster transfer-leader` would choose, or whether it would accept `wanted`.
fn successor(seen: &Inspection, wanted: Option<NodeId>) -> Result<NodeId, Refusal> {
    match wanted {
        Some(id) => seen.health().check_successor(id, seen.silence(id)).map(|()| id),
        None => seen.health().best_successor(),
    }
}

fn stop(seen: &Inspection, id: NodeId) -> Result<(), Refusal> {
    seen.health().check_stop(id)
}

fn names(seen: &Inspection) -> Vec<String> {
    let all = alarms(seen, "eu");
    for alarm in &all {
        assert!(!alarm.text.is_empty() && !alarm.remedy.is_empty(), "{alarm:?}");
    }
    all.into_iter().map(|alarm| format!("{} {}", alarm.name, alarm.node_id)).collect()
}

#[test]
fn each_fault_raises_its_alarm_and_a_healthy_region_has_none() {
    let silent = |why: Option<&str>| {
        let mut seen = three();
        let silence = PeerError { reason: why.map(str::to_owned), text: "some cause".into() };
        seen.nodes[1].status = Err(silence);
        seen
    };
    let full = |ids: &[NodeId]| {
        let mut seen = three();
        for node in seen.nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            node.status.as_mut().unwrap().disk_free_bytes = 1 << 28;
        }
        seen
    };
    let all = |change: &dyn Fn(NodeId, &mut StatusResponse)| {
        let mut seen = three();
        seen.nodes.iter_mut().for_each(|node| change(node.id, node.status.as_mut().unwrap()));
        seen
    };
    let no_kms = all(&|_, status| {
        status.seal = Some(SealStatus { state: "stopped".into(), ..SealStatus::default() });
    });
    let clock =
        |ahead_ms: i64| all(&|id, status| status.clock_ms = NOW_MS + if id == 2 { ahead_ms } else { 0 });
    let table: [(Inspection, &[&str]); 52] = [
        (issuers::changed(|_| {}), &[]),
        (
            all(&|_, status| status.outstanding_revocations = vec![Default::default(); 2]),
            &["REVOCATION_OUTSTANDING 0", "REVOCATION_OUTSTANDING 0"],
        ),
        (issuers::failing(NOW_MS + 1), &["ISSUER_UNREACHABLE 2"]),
        (issuers::failing(NOW_MS), &["ISSUER_KEYS_MISSING 2"]),
        (issuers::changed(Vec::clear), &["ISSUERS_DIFFER 0"]),
        (issuers::changed(|it| it[0].settings.push('x')), &["ISSUERS_DIFFER 0"]),
        (speeds::cut(three(), &[(2, 3)]), &["LINK_DOWN 2", "LINK_DOWN 3"]),
        (speeds::syncs([1, 300, 1]), &["SLOW_DISK 2"]),
        (speeds::links(&[(1, 2, 150), (2, 3, 150)]), &["SLOW_LINK 2"]),
        (with(|status| speeds::starve(status, 80)), &["SLOW_NODE 2"]),
        (all(&|_, status| status.changes_refused = "too slow".into()), &["CHANGES_REFUSED 0"]),
        (with(|follower| follower.changes_refused = "too slow".into()), &[]),
        (all(&|_, status| status.outdated_seeds = vec!["gateway a".into()]), &["SEEDS_OUTDATED 0"]),
        (with(|status| status.backup_failure = "no room".into()), &["BACKUP_FAILS 2"]),
        (with(|status| status.certificate_failure = "no key".into()), &["CERTIFICATE_UNREADABLE 2"]),
        (loaded::changed(|it| it.reload_failure = "typo".into()), &["RELOAD_REFUSED 2"]),
        (loaded::changed(|it| it.needs_restart = vec!["listen".into()]), &["RESTART_NEEDED 2"]),
        (loaded::changed(|it| it.signing_cas = vec![8]), &["CERTIFICATE_REFUSED 2"]),
        (loaded::with_extra_ca(crate::Setup::ClusterFile), &["TRUST_DIFFERS 0"]),
        (loaded::with_extra_ca(crate::Setup::SingleCommands), &[]),
        (with(|status| status.audit.as_mut().unwrap().gap = "records 1 to 7".into()), &["AUDIT_GAP 2"]),
        (loaded::with_seal_keys(&["new"], &["old", "new"]), &["SEAL_KEYS_DIFFER 0"]),
        (loaded::with_seal_keys(&["new", "old"], &["old", "new"]), &[]),
        (three(), &[]),
        (silent(None), &["NODE_SILENT 2"]),
        (silent(Some(reason::OTHER_STORE)), &["DATA_LOST 2"]),
        (silent(Some(reason::OTHER_GROUP)), &["DATA_LOST 2"]),
        (
            seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, None)]),
            &["NO_QUORUM 0", "NODE_SILENT 2", "NODE_SILENT 3"],
        ),
        (seen(&[&[1]], &[(1, Some(9))]), &["NO_REDUNDANCY 0"]),
        (seen(&[&[1, 2]], &[(1, Some(9)), (2, Some(9))]), &["NO_REDUNDANCY 0"]),
        (seen(&[&[2, 3, 4]], &[(2, Some(9)), (3, Some(9)), (4, Some(9))]), &["NO_LEADER 0"]),
        (seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, Some(9)), (3, Some(9)), (4, Some(9))]), &["NO_VOTE 4"]),
        (with(|status| status.state_digest = "another".into()), &["STATES_DIFFER 0"]),
        (seen(&[&[1, 2, 3]], &[(1, Some(20_000)), (2, Some(9_999)), (3, Some(20_000))]), &["NODE_BEHIND 2"]),
        (with(|status| status.drained = true), &["DRAINED 2"]),
        (with(|status| status.disk_free_bytes = (1 << 30) - 1), &["DISK_LOW 2"]),
        (full(&[2]), &["DISK_FULL 2", "UNFIT_TO_LEAD 2"]),
        (full(&[2, 3]), &["DISK_FULL 0", "DISK_FULL 2", "UNFIT_TO_LEAD 2", "DISK_FULL 3", "UNFIT_TO_LEAD 3"]),
        (with(|status| status.certificate_end_ms = 0), &[]),
        (with(|it| (it.certificate_end_ms, it.certificate_warn_ms) = (NOW_MS + DAY_MS, NOW_MS + 1)), &[]),
        (with(|status| status.certificate_warn_ms = NOW_MS + 1), &[]),
        (with(|status| status.certificate_warn_ms = NOW_MS), &["CERTIFICATE_ENDS 2"]),
        (
            with(|status| status.gateway_certificate_end_ms = [("a".into(), 1)].into()),
            &["CERTIFICATE_ENDS 0"],
        ),
        (
            with(|status| status.audit.as_mut().unwrap().state = "failing".into()),
            &["AUDIT_FAILS 2", "UNFIT_TO_LEAD 2"],
        ),
        (with(|status| status.seal.as_mut().unwrap().opens = false), &["SEAL_FAILS 2", "UNFIT_TO_LEAD 2"]),
        (with(|status| status.seal.as_mut().unwrap().seed_refusal = "no".into()), &["KMS_REFUSES_SEED 2"]),
        (
            no_kms,
            &[
                "PAYLOADS_REFUSED 0",
                "PAYLOADS_REFUSED 0",
                "SEAL_FAILS 1",
                "UNFIT_TO_LEAD 1",
                "SEAL_FAILS 2",
                "UNFIT_TO_LEAD 2",
                "SEAL_FAILS 3",
                "UNFIT_TO_LEAD 3",
            ],
        ),
        (
            all(&|id, status| {
                if id != 2 {
                    report_missing(status, 2)
                }
            }),
            &["UNFIT_TO_LEAD 2"],
        ),
        (clock(5_000), &[]),
        (clock(DAY_MS), &["CLOCKS_DIFFER 0"]),
        (clock(-DAY_MS), &["CLOCKS_DIFFER 0"]),
        (with_certificate(-1), &["CERTIFICATE_ENDS 2", "UNFIT_TO_LEAD 2"]),
    ];
    let mut met = BTreeSet::new();
    for (at, (seen, expected)) in table.iter().enumerate() {
        let found = names(seen);
        assert_eq!(found, *expected, "row {at}");
        alarms(seen, "eu").iter().for_each(|alarm| assert_links_exist(&alarm.remedy));
        met.extend(found.into_iter().filter_map(|name| Some(name.split_once(' ')?.0.to_owned())));
    }
    assert_eq!(met, Name::ALL.iter().map(|name| name.as_str().to_owned()).collect());
}

/// Checks that the manual has each page and section that a remedy names.
fn assert_links_exist(remedy: &str) {
    for link in remedy.split("/usr/share/doc/pi-secrets/").skip(1) {
        let link = link.split(')').next().unwrap();
        let (page, section) = link.split_once('#').unwrap_or((link, ""));

        let dir = std::env::var("CARGO_MANIFEST_DIR").unwrap();
        let text = std::fs::read_to_string(format!("{dir}/../../docs/{page}")).unwrap();
        let mut headings = text.lines().filter_map(|line| line.strip_prefix("## "));
        assert!(
            section.is_empty() || headings.any(|it| it.to_lowercase().replace(' ', "-") == section),
            "{link}"
        );
    }
}

#[test]
fn the_reference_page_has_a_row_for_every_alarm_and_no_other() {
    let page = include_str!("../../../docs/reference/alarms.md");
    let rows: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(rows, Name::ALL.iter().map(|name| name.as_str()).collect::<Vec<_>>());
    for name in Name::ALL {
        let row =
            format!("| `{}` | {} |", name.as_str(), if name.is_warning() { "warning" } else { "failure" });
        assert!(page.contains(&row), "{row}");
    }
}

#[test]
fn a_node_is_added_and_another_one_replaced_step_by_step() {
    let up = |ids: &[NodeId]| ids.iter().map(|id| (*id, Some(5_000))).collect::<Vec<_>>();
    let table = [
        // Add node 4.
        (three(), None, Next::Join),
        (
            seen(&[&[1, 2, 3]], &[&up(&[1, 2, 3])[..], &[(4, Some(10))]].concat()),
            None,
            Next::Wait { behind: 4_990 },
        ),
        (seen(&[&[1, 2, 3]], &up(&[1, 2, 3, 4])), None, Next::Promote { instead_of: None }),
        (seen(&[&[1, 2, 3], &[1, 2, 3, 4]], &up(&[1, 2, 3, 4])), None, Next::Settle),
        (seen(&[&[1, 2, 3, 4]], &up(&[1, 2, 3, 4])), None, Next::Done),
        // Replace node 3, which is down.
        (seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, Some(9)), (3, None)]), Some(3), Next::Join),
        (
            seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, Some(9)), (3, None), (4, Some(9))]),
            Some(3),
            Next::Promote { instead_of: Some(3) },
        ),
        (
            seen(&[&[1, 2, 4]], &[(1, Some(9)), (2, Some(9)), (3, None), (4, Some(9))]),
            Some(3),
            Next::Leave(3),
        ),
        (seen(&[&[1, 2, 4]], &up(&[1, 2, 4])), Some(3), Next::Done),
        // Replace node 1, the leader.
        (seen(&[&[1, 2, 3]], &up(&[1, 2, 3, 4])), Some(1), Next::HandOver),
    ];
    for (at, (seen, replaces, next)) in table.into_iter().enumerate() {
        assert_eq!(plan::add(&seen, 4, replaces), Ok(next), "row {at}");
    }
    // An unfit learner is promoted only if the leader is equally unfit.
    let mut unfit = seen(&[&[1, 2, 3]], &up(&[1, 2, 3, 4]));
    unfit.nodes[3].status.as_mut().unwrap().seal.as_mut().unwrap().opens = false;
    assert_eq!(plan::add(&unfit, 4, None), Ok(Next::Unfit));
    // A learner that is only loading its seeds needs no repair.
    let mut loading = unfit.clone();
    loading.nodes[3].status.as_mut().unwrap().seal.as_mut().unwrap().loading = true;
    assert_eq!(plan::add(&loading, 4, None), Ok(Next::AwaitSeeds));
    unfit.nodes[0].status.as_mut().unwrap().seal.as_mut().unwrap().opens = false;
    assert_eq!(plan::add(&unfit, 4, None), Ok(Next::Promote { instead_of: None }));
    let unreachable = seen(&[&[1, 2, 3]], &[&up(&[1, 2, 3])[..], &[(4, None)]].concat());
    assert_eq!(plan::add(&unreachable, 4, None), Ok(Next::AwaitAnswer));
    let mistake = plan::add(&seen(&[&[1, 2, 3, 4]], &up(&[1, 2, 3, 4])), 4, Some(2)).unwrap_err().to_string();
    assert!(mistake.contains("pi cluster remove-node 2"), "{mistake}");
    assert!(plan::add(&three(), 4, Some(9)).unwrap_err().to_string().contains("node 9 is not a member"));
}

#[test]
fn a_node_is_removed_in_steps_unless_the_majority_would_be_lost() {
    let (up, down) = (Some(9), None);
    let refused = |voters, fit, unfit: &[NodeId]| Err(Refusal::Quorum { voters, fit, unfit: unfit.to_vec() });
    let table = [
        (three(), 3, Ok(Next::Demote(3))),
        (three(), 1, Ok(Next::HandOver)),
        (three(), 4, Ok(Next::Done)),
        (seen(&[&[1, 2]], &[(1, up), (2, up), (3, up)]), 3, Ok(Next::Leave(3))),
        // Node 1 was demoted while it led.
        (seen(&[&[2, 3]], &[(1, up), (2, up), (3, up)]), 1, Ok(Next::HandOver)),
        (seen(&[&[1, 2], &[1, 2, 3]], &[(1, up), (2, up), (3, up)]), 3, Ok(Next::Settle)),
        // While node 3 is down, it may be removed, but node 2 may not.
        (seen(&[&[1, 2, 3]], &[(1, up), (2, up), (3, down)]), 3, Ok(Next::Demote(3))),
        (seen(&[&[1, 2, 3]], &[(1, up), (2, up), (3, down)]), 2, refused(2, 1, &[3])),
        // A lagging node counts as down.
        (seen(&[&[1, 2, 3]], &[(1, Some(9_000)), (2, Some(9_000)), (3, up)]), 2, refused(2, 1, &[3])),
        (seen(&[&[1, 2, 3, 4]], &[(1, up), (2, up), (3, up), (4, down)]), 3, Ok(Next::Demote(3))),
    ];
    for (at, (seen, node, next)) in table.into_iter().enumerate() {
        assert_eq!(plan::remove(&seen, node), next, "row {at}");
    }
    let last = plan::remove(&seen(&[&[1]], &[(1, up)]), 1).unwrap_err().to_string();
    assert!(last.contains("the only voter") && last.contains("pi cluster add-node"), "{last}");
}

#[test]
fn a_node_may_stop_only_if_the_others_keep_a_majority() {
    let (up, down) = (Some(9), None);
    assert_eq!(stop(&three(), 2), Ok(()));
    assert_eq!(stop(&three(), 1), Ok(()));
    let two = seen(&[&[1, 2, 3]], &[(1, up), (2, up), (3, down)]);
    assert_eq!(stop(&two, 3), Ok(()), "node 3 is already down");
    assert_eq!(stop(&two, 2), Err(Refusal::Quorum { voters: 3, fit: 1, unfit: vec![3] }));
    let drained = with(|status| status.drained = true);
    assert_eq!(stop(&drained, 2), Ok(()), "a drain is idempotent");
    assert_eq!(stop(&drained, 3), Err(Refusal::Quorum { voters: 3, fit: 1, unfit: vec![2] }));
    let alone = seen(&[&[1]], &[(1, up)]);
    assert_eq!(stop(&alone, 1), Err(Refusal::Quorum { voters: 1, fit: 0, unfit: vec![] }));
}

#[test]
fn the_successor_is_the_fit_voter_with_the_longest_log() {
    assert_eq!(successor(&three(), None), Ok(2));
    assert_eq!(successor(&three(), Some(3)), Ok(3));
    let drained = with(|status| status.drained = true);
    assert_eq!(successor(&drained, None), Ok(3));
    assert_eq!(successor(&with(|status| status.disk_free_bytes = 9), None), Ok(3), "node 2 has a full disk");
    let sealed = with(|status| status.seal.as_mut().unwrap().seals = false);
    assert_eq!(successor(&sealed, None), Ok(3), "node 2 cannot seal");
    let lagging = seen(&[&[1, 2, 3]], &[(1, Some(100_000)), (2, Some(100_000)), (3, Some(99))]);
    // Entries appended during the inspection do not count as lag.
    assert_eq!(successor(&with(|status| status.last_log_index = 100_000), Some(3)), Ok(3));
    let learner = seen(&[&[1, 3]], &[(1, Some(9)), (2, Some(9)), (3, None)]);
    for (seen, wanted, expected) in [
        (&drained, Some(2), "drained"),
        (&sealed, Some(2), "cannot encrypt payloads"),
        (&lagging, Some(3), "lags by 99901 Raft log entries"),
        (&three(), Some(4), "not a voter"),
        (&learner, Some(2), "not a voter"),
        (&learner, Some(3), "does not answer"),
        (&learner, None, "no other voter"),
    ] {
        let message = successor(seen, wanted).unwrap_err().to_string();
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[test]
fn the_worst_defect_decides_the_successor() {
    // A gateway cannot reach node 2. Node 3 has a full disk and cannot write its audit trail.
    let mut seen = three();
    report_missing(seen.nodes[0].status.as_mut().unwrap(), 2);
    let third = seen.nodes[2].status.as_mut().unwrap();
    third.disk_free_bytes = 1 << 28;
    third.audit =
        Some(AuditStatus { state: "failing".into(), cause: "no room".into(), ..AuditStatus::default() });
    let health = seen.health();
    assert_eq!(health.defects(1), []);
    assert_eq!(health.defects(2), [Defect::OutOfReach]);
    assert_eq!(health.defects(3), [Defect::DoesNotRecord, Defect::DiskFull]);
    assert_eq!(successor(&seen, None), Ok(3));
    let text = health.describe_defects(3);
    assert!(text.starts_with("the node cannot write its audit trail") && text.contains("no room"), "{text}");
}

#[test]
fn data_lost_names_the_node_whose_store_changed() {
    // Both peers refuse the inspecting node.
    let text = "node 1 became a member with store a and is now store b: its data directory was replaced";
    let mut seen = three();
    for peer in &mut seen.nodes[1..] {
        peer.status = Err(PeerError { reason: Some(reason::OTHER_STORE.into()), text: text.into() });
    }
    assert_eq!(names(&seen), ["NO_QUORUM 0", "DATA_LOST 1"]);
}

#[test]
fn a_node_whose_store_is_not_recorded_is_no_redundancy() {
    let recorded = |mut seen: Inspection, ids: &[NodeId]| {
        for id in ids {
            seen.members.nodes.get_mut(id).unwrap().store = StoreId::from_bytes([7; 16]);
        }
        seen
    };
    let late = recorded(three(), &[1, 3]);
    assert_eq!(late.health().tolerance(), 0);
    assert_eq!(stop(&late, 3), Err(Refusal::Quorum { voters: 3, fit: 1, unfit: vec![2] }));
    assert_eq!(successor(&late, None), Ok(3));

    let restored = recorded(seen(&[&[1]], &[(1, Some(9)), (2, None), (3, None)]), &[1]);
    assert_eq!(names(&restored), ["NO_QUORUM 0", "NODE_SILENT 2", "NODE_SILENT 3"]);
    assert!(alarms(&restored, "eu")[0].remedy.contains("just restored"));

    // The restored node has the only copy, so nothing may suggest emptying it.
    let without_it = recorded(seen(&[&[1]], &[(1, None), (2, Some(9)), (3, None)]), &[1]);
    assert!(!alarms(&without_it, "eu")[0].remedy.contains("empty"));

    let waiting = recorded(seen(&[&[1]], &[(1, Some(9)), (2, Some(9)), (3, None)]), &[1]);
    assert!(plan::add(&waiting, 2, None).unwrap_err().to_string().contains("cannot become a voter yet"));
}
