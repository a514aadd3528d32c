//! Tests that alarms and refusals have the right values, and the remedy for the region's setup.

use pi_proto::admin::v1::{GatewayReport, Loaded, OutstandingRevocation, RevocationObstacle};

use super::speeds::{cut, status, syncs};
use super::*;
use crate::Setup;
use crate::states::{AuditState, Reports as _};

/// The text and remedy of the first alarm.
fn first(seen: &Inspection) -> String {
    let alarm = alarms(seen, "eu").remove(0);
    format!("{} {}: {} | {}", alarm.name, alarm.node_id, alarm.text, alarm.remedy)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[test]
fn an_alarm_states_the_measured_values() {
    let clocks = with(|status| status.clock_ms = NOW_MS + 7_500);

    for (seen, part) in [
        (clocks, "clocks differ: node 2 is 7 s ahead of node 1, node 3 is 0 s ahead of node 1 |"),
        (
            with(|it| it.disk_free_bytes = 100 << 20),
            "has 100 MiB free on its data disk, but needs at least 576 MiB",
        ),
        (with_certificate(3 * DAY_MS), "on node 2 expires in 3 days"),
        (with_certificate(0), "on node 2 expired 0 s ago"),
        (with_certificate(-3 * DAY_MS), "on node 2 expired 3 days ago"),
        (syncs([1, 999, 1]), "is slow: an fsync takes 999 ms |"),
        (syncs([1, 1_000, 1]), "takes 1.0 s or more. The region treats this node as down"),
        (syncs([1, 2_345, 1]), "takes 2.3 s or more"),
        (with(|it| it.lost_file = "CURRENT".into()), "DATA_LOST 2: node 2 cannot restart"),
        (
            with(|it| it.seal.as_mut().unwrap().state = "failing".into()),
            "the key provider of node 2 is failing",
        ),
        (
            seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, None)]),
            "2 of 3 voters do not answer (nodes 2, 3)",
        ),
        (
            seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, Some(9))]),
            "does not answer: connection refused",
        ),
    ] {
        assert_has(&first(&seen), part);
    }
}

#[test]
fn an_outstanding_revocation_is_named_with_its_obstacle_and_remedy() {
    for (obstacle, cause, remedy) in [
        (RevocationObstacle::UpgradeNotFinal, "not finalized", "`pi cluster upgrade finalize -r eu`"),
        (RevocationObstacle::AuthorUnknown, "cannot verify the revocation's author BY", "disable KEY`"),
        (RevocationObstacle::AuthorNotPermitted, "author BY may not", "`pi credential enable KEY -r eu`"),
        (RevocationObstacle::LastOperator, "last enabled operator", "--operator -r eu"),
        (RevocationObstacle::Unspecified, "could not write", "other alarms"),
    ] {
        let mut seen = three();
        status(&mut seen, 1).outstanding_revocations = vec![OutstandingRevocation {
            access_key_id: "KEY".into(),
            holder: "acme:ci".into(),
            author_access_key_id: "BY".into(),
            obstacle: obstacle.into(),
        }];
        for part in ["REVOCATION_OUTSTANDING 0: another region has revoked KEY (acme:ci)", cause, remedy] {
            assert_has(&first(&seen), part);
        }
    }

    let mut seen = three();
    status(&mut seen, 1).outstanding_revocations_omitted = 7;
    assert_has(&first(&seen), "7 more credentials");
}

#[test]
fn a_remedy_has_the_commands_of_the_regions_setup() {
    let drained = with(|status| status.drained = true);
    let expiring = with_certificate(DAY_MS);
    let full = with(|status| status.disk_free_bytes = 0);
    let refused = loaded::changed(|it| it.reload_failure = "typo".into());

    for (seen, parts) in [
        (
            drained,
            [
                "`systemctl restart pi-region`",
                "`systemctl restart",
                "`kubectl -n NAMESPACE delete pod pi-node-2-0`",
            ],
        ),
        (
            expiring,
            ["`pi-region cert node --region eu --node-id 2", "`pi cluster deploy -f FILE`", "`helm upgrade`"],
        ),
        (
            full,
            ["`pi cluster replace-node 2 -r eu`", "`pi cluster deploy -f FILE`", "claim data-pi-node-2-0"],
        ),
        (refused, ["`systemctl reload pi-region`", "`pi cluster deploy -f FILE`", "`helm upgrade`"]),
    ] {
        for (setup, part) in [Setup::SingleCommands, Setup::ClusterFile, Setup::Chart].into_iter().zip(parts)
        {
            assert_has(&first(&Inspection { setup, ..seen.clone() }), part);
        }
    }
}

#[test]
fn a_replacement_is_advised_only_while_a_majority_is_up() {
    let remedy_for_node_3 = |second| {
        let all = alarms(&seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, second), (3, None)]), "eu");
        all.into_iter().find(|alarm| alarm.node_id == 3).unwrap().remedy
    };
    assert_has(&remedy_for_node_3(Some(9)), "replace-node 3");
    assert_eq!(remedy_for_node_3(None), "start the node (`systemctl start pi-region`)");
}

#[test]
fn no_remedy_names_a_command_that_the_regions_setup_or_state_would_refuse() {
    let one_silent = seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, Some(9)), (3, None)]);
    let learner = seen(&[&[1, 2]], &[(1, Some(9)), (2, Some(9)), (3, Some(9))]);
    let mut two_wiped = three();
    for peer in &mut two_wiped.nodes[1..] {
        peer.status = Err(PeerError { reason: Some(reason::OTHER_STORE.into()), text: String::new() });
    }
    let remedies = |seen: &Inspection, setup| {
        let all = alarms(&Inspection { setup, ..seen.clone() }, "eu");
        Vec::from_iter(all.into_iter().map(|alarm| alarm.remedy)).join("\n")
    };

    for seen in [&one_silent, &learner, &two_wiped] {
        let (on_machines, in_pods) = (remedies(seen, Setup::ClusterFile), remedies(seen, Setup::Chart));
        for command in ["add-node", "replace-node", "remove-node", "move-node", "cluster apply"] {
            assert!(!on_machines.contains(command) && !in_pods.contains(command), "{on_machines}\n{in_pods}");
        }
        assert!(!in_pods.contains("systemctl") && !in_pods.contains("`pi-region "), "{in_pods}");
    }

    // Without a majority, only a recovery changes the members.
    assert_has(&remedies(&two_wiped, Setup::Chart), "`pi cluster deploy -f FILE -r eu --hold ID`");
    for setup in [Setup::SingleCommands, Setup::ClusterFile, Setup::Chart] {
        let text = remedies(&two_wiped, setup);
        assert!(!text.contains("`pi cluster deploy -f FILE`") && !text.contains("replace-node"), "{text}");
    }
}

#[test]
fn an_unfit_leader_is_reported_as_still_leading() {
    let mut seen = three();
    (1..=2).for_each(|id| status(&mut seen, id).seal.as_mut().unwrap().seals = false);
    let all = alarms(&seen, "eu");
    assert_has(&all[0].text, "It stays leader");
    assert_has(&all[1].text, "Other nodes are preferred");
}

#[test]
fn a_restored_region_without_a_leader_names_the_node_to_start() {
    let restored = |third| {
        let mut seen = seen(&[&[2, 3, 4]], &[(2, Some(9)), (3, Some(9)), (4, third)]);
        seen.members.nodes.get_mut(&2).unwrap().store = StoreId::from_bytes([7; 16]);
        first(&seen)
    };
    assert_has(&restored(None), "start node 4 so that a leader can be elected");
    assert_has(&restored(Some(9)), "an election may be in progress");
    assert!(names(&seen(&[], &[])).is_empty(), "a region that is not formed yet needs no leader");
}

#[test]
fn a_gateway_that_reports_to_every_node_gets_each_alarm_once() {
    let loaded = Loaded {
        reload_failure: "typo".into(),
        needs_restart: vec!["listen".into()],
        trusted_cas: vec![7],
        signing_cas: vec![8],
        ..Loaded::default()
    };
    let gateway = GatewayReport { name: "a".into(), loaded: Some(loaded) };
    let mut seen = loaded::changed(|_| {});
    (1..=3).for_each(|id| status(&mut seen, id).gateways = vec![gateway.clone()]);

    assert_eq!(names(&seen), ["RELOAD_REFUSED 0", "CERTIFICATE_REFUSED 0"]);
    assert_has(
        &alarms(&seen, "eu")[1].text,
        "gateway a has a certificate whose CA is not trusted by node 1, node 2.",
    );
}

#[test]
fn only_the_servers_with_a_further_ca_are_named() {
    assert_has(&first(&loaded::with_extra_ca(Setup::Chart)), "is trusted by node 2.");
    assert!(names(&Inspection { setup: Setup::Chart, ..loaded::changed(|_| {}) }).is_empty());
}

#[test]
fn a_refused_successor_gets_its_own_reason() {
    let mut reverted = three();
    status(&mut reverted, 1).reverted_followers = vec![2];
    let down = seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, Some(9))]);

    for (seen, part) in [
        (reverted, "node 2 has lost data"),
        (down, "node 2 does not answer: connection refused"),
        (cut(three(), &[(1, 2)]), "node 2 does not answer: the network link to the node is down"),
        (syncs([1_600, 2, 1_600]), "no majority could elect node 2 in time"),
    ] {
        assert_has(&successor(&seen, Some(2)).unwrap_err().to_string(), part);
    }
}

#[test]
fn an_upgrade_is_finalized_only_if_every_member_reads_the_newest_format() {
    let formats = |formats: [u32; 3]| {
        let mut seen = three();
        (1..).zip(formats).for_each(|(id, format)| status(&mut seen, id).log_format = format);
        plan::finalize(&seen)
    };
    assert_eq!(formats([9, 9, 9]), Ok(9));
    assert_has(&formats([9, 8, 9]).unwrap_err().to_string(), "Upgrade node 2 first");

    let down = seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, Some(9))]);
    assert_has(&plan::finalize(&down).unwrap_err().to_string(), "version of node 2: connection refused");
}

#[test]
fn a_status_reports_exactly_the_audit_state_of_its_text() {
    let states = [AuditState::Off, AuditState::Working, AuditState::Slow, AuditState::Failing];
    for (text, state) in ["off", "working", "slow", "failing"].into_iter().zip(states) {
        let status = AuditStatus { state: text.into(), ..AuditStatus::default() };
        assert_eq!(states.into_iter().filter(|it| status.is(*it)).collect::<Vec<_>>(), [state]);
    }
}
