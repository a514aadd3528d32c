//! Table tests of slow disks, links and processors, and of gateways with bad links.

use pi_proto::admin::v1::{DiskSpeed, GatewayReach};
use pi_raft::NodeId;

use super::speeds::*;
use super::{names, stop, successor, three};
use crate::alarms::alarms;
use crate::plan::{self, Next, Refusal};
use crate::{Inspection, Setup};

/// Three nodes, polled by gateways that each miss the given nodes.
fn gateways(all: &[&[NodeId]]) -> Inspection {
    let mut seen = three();
    for id in 1..=3 {
        let mut reach = GatewayReach::default();
        for missed in all.iter().filter(|missed| !missed.contains(&id)) {
            reach.reaching += 1;
            missed.iter().for_each(|node| *reach.missing.entry(*node).or_default() += 1);
        }
        let status = status(&mut seen, id);
        status.gateway_reach = Some(reach);
    }
    seen
}

#[test]
fn a_leader_yields_only_to_much_faster_disks() {
    let table = [
        ([1_000, 2, 2], Some(2)),
        ([3_000, 500, 500], Some(2)),
        ([3_000, 700, 2], Some(3)),
        ([500, 2, 2], None),
        // A successor would need the vote of a node that cannot save it in time.
        ([1_600, 1_600, 2], None),
        // The election would take longer than the faster disks are worth.
        ([1_600, 800, 800], None),
        // All disks are slow, or began to stall together.
        ([1_100, 500, 500], None),
        ([3_000, 2_000, 2_500], None),
        ([5_100, 4_600, 4_600], None),
        ([60_000, 6_000, 6_000], None),
    ];
    for (all_ms, expected) in table {
        assert_eq!(fitter(&syncs(all_ms)), expected, "{all_ms:?}");
    }

    let mut audit = syncs([2, 2, 2]);
    speed(&mut audit, 1).audit_disk = Some(DiskSpeed { usual_ms: 2, latest_ms: 1_250 });
    assert_eq!(fitter(&audit), Some(2));
    let alarm = alarms(&audit, "eu").remove(0);
    assert!(
        !alarm.warning && alarm.text.starts_with("the audit disk of node 1 is stalled: an fsync takes 1.2 s")
    );

    // Node 1 cannot save the new term, so it still reports that it leads.
    let next = status(&mut audit, 3);
    next.role = "leader".into();
    next.term += 1;
    assert_eq!(fitter(&audit), None);
}

#[test]
fn a_node_whose_disk_stalls_is_no_redundancy() {
    let seen = syncs([2, 1_500, 2]);
    assert_eq!(names(&seen), ["SLOW_DISK 2", "UNFIT_TO_LEAD 2"]);
    assert_eq!((seen.health().tolerance(), seen.health().voters_missing()), (0, 0));
    assert_eq!(stop(&seen, 3), Err(Refusal::Quorum { voters: 3, fit: 1, unfit: vec![2] }));
    assert_eq!(plan::remove(&seen, 3), Err(Refusal::Quorum { voters: 2, fit: 1, unfit: vec![2] }));
    assert!(successor(&seen, Some(2)).unwrap_err().to_string().contains("its disk is stalled"));
    assert_eq!(stop(&seen, 2), Ok(()));
    assert_eq!(plan::remove(&seen, 2), Ok(Next::Demote(2)));

    // With three such disks, no leader could be elected.
    assert_eq!(syncs([1_500; 3]).health().tolerance(), 0);
    assert_eq!(stop(&syncs([1_500; 3]), 1), Err(Refusal::Quorum { voters: 3, fit: 0, unfit: vec![2, 3] }));
    assert_eq!(syncs([500; 3]).health().tolerance(), 1);
    assert!(alarms(&syncs([500; 3]), "eu").iter().all(|alarm| alarm.warning));
}

#[test]
fn a_slow_link_is_blamed_on_the_end_with_more_of_them() {
    assert!(names(&links(&[(1, 2, 99), (2, 3, 60)])).is_empty());
    assert_eq!(names(&links(&[(2, 3, 100)])), ["SLOW_LINK 2", "SLOW_LINK 3"]);
    let far = alarms(&links(&[(1, 3, 210), (3, 2, 300)]), "eu");
    let texts: Vec<_> = far.iter().map(|alarm| &alarm.text).collect();
    assert_eq!(
        texts,
        ["high network latency: a round trip from node 3 takes 210 ms to node 1, 300 ms to node 2"]
    );
}

#[test]
fn only_a_node_that_is_farther_than_the_others_should_be_replaced() {
    let advises_replacing = |round_trips: &[_]| -> Vec<_> {
        alarms(&links(round_trips), "eu").iter().map(|alarm| alarm.remedy.contains("replace-node")).collect()
    };
    assert_eq!(advises_replacing(&[(1, 2, 100), (1, 3, 100), (2, 3, 100)]), [false; 3]);
    assert_eq!(advises_replacing(&[(1, 3, 100), (2, 3, 100)]), [true]);
}

#[test]
fn the_delays_of_a_starved_node_are_not_blamed_on_its_disks_or_links() {
    let mut seen = links(&[(1, 2, 390), (3, 2, 350)]);
    speed(&mut seen, 2).log_disk = Some(DiskSpeed { usual_ms: 380, latest_ms: 380 });
    starve(status(&mut seen, 2), 400);
    assert_eq!(names(&seen), ["SLOW_NODE 2", "UNFIT_TO_LEAD 2"]);
    assert_eq!(seen.health().describe_defects(2), "the node is CPU-starved, which would delay requests");

    // All nodes are starved, and a round trip waits twice for each end.
    let mut seen = links(&[(1, 2, 900), (1, 3, 300), (2, 3, 1_000)]);
    (1..=3).for_each(|id| starve(status(&mut seen, id), 250));
    assert_eq!(names(&seen), ["SLOW_NODE 1", "SLOW_NODE 2", "SLOW_NODE 3"]);
    assert_eq!((seen.health().tolerance(), fitter(&seen)), (1, None));

    // A busy machine, on which no node counts as starved yet.
    let mut seen = links(&[(1, 2, 150)]);
    (1..=3).for_each(|id| speed(&mut seen, id).delay_ms = 40);
    assert!(names(&seen).is_empty());
}

#[test]
fn leadership_follows_most_gateways() {
    assert_eq!(fitter(&gateways(&[&[], &[], &[1]])), None);
    assert_eq!(fitter(&gateways(&[&[], &[1]])), None);
    assert_eq!(fitter(&gateways(&[&[], &[1], &[1]])), Some(2));
    assert_eq!(fitter(&gateways(&[&[1]])), Some(2));

    let alarm = alarms(&gateways(&[&[], &[], &[1]]), "eu").remove(0);
    assert_eq!((alarm.name.as_str(), alarm.warning), ("SLOW_LINK", true));
    assert_eq!(alarm.text, "1 of 3 gateways get timeouts when calling node 1");

    // Without the leader's own count, the other nodes' counts decide.
    let mut mixed = gateways(&[&[], &[], &[1]]);
    status(&mut mixed, 1).gateway_reach = None;
    assert_eq!(fitter(&mixed), None);
}

#[test]
fn only_with_the_chart_the_remedy_for_a_missed_node_names_its_dns_record() {
    let (by_half, by_most): (&[&[NodeId]], &[&[NodeId]]) = (&[&[], &[2]], &[&[], &[2], &[2]]);
    for (missed, name) in [(by_half, "SLOW_LINK"), (by_most, "UNFIT_TO_LEAD")] {
        for setup in [Setup::Chart, Setup::ClusterFile] {
            let alarm = alarms(&Inspection { setup, ..gateways(missed) }, "eu").remove(0);
            assert_eq!((alarm.name.as_str(), alarm.node_id), (name, 2));
            assert_eq!(alarm.remedy.contains("DNS record and load balancer"), setup == Setup::Chart);
        }
    }
}

#[test]
fn a_leader_that_some_gateway_reaches_does_not_yield_to_a_node_that_cannot_serve() {
    let mut seen = gateways(&[&[], &[1, 3], &[1, 3]]);
    status(&mut seen, 2).seal.as_mut().unwrap().opens = false;
    assert_eq!(fitter(&seen), None);
}

#[test]
fn a_leader_that_is_far_from_the_gateways_yields() {
    let with_round_trips = |all_ms: &[(NodeId, u64)]| {
        let mut seen = gateways(&[&[]]);
        status(&mut seen, 2).gateway_reach.as_mut().unwrap().round_trip_ms = all_ms.iter().copied().collect();
        seen
    };

    let far = with_round_trips(&[(1, 3_300), (2, 1), (3, 1)]);
    assert_eq!((fitter(&far), names(&far)), (Some(2), vec!["UNFIT_TO_LEAD 1".to_owned()]));
    assert!(far.health().describe_defects(1).starts_with("a round trip from the gateways takes 3.3 s"));

    // The gateway is far from the whole region, and has not measured node 3 yet.
    assert!(names(&with_round_trips(&[(1, 1_000), (2, 900)])).is_empty());
}
