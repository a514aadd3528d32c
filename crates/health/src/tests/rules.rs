//! Tests of tolerance and leadership with several faults at once.

use std::time::Duration;

use pi_proto::admin::v1::{DiskSpeed, GatewayReport, IssuerStatus, Loaded};
use proptest::prelude::*;
use prost::Message as _;
use tokio::time::Instant;

use super::speeds::{cut, fitter, speed, starve, status, syncs};
use super::*;
use crate::health::brief;
use crate::leadership::HandOvers;

fn healthy_region(voters: u64) -> Inspection {
    let ids: Vec<_> = (1..=voters).collect();
    seen(&[&ids], &ids.iter().map(|id| (*id, Some(100))).collect::<Vec<_>>())
}

fn kill(mut seen: Inspection, id: NodeId) -> Inspection {
    let node = seen.nodes.iter_mut().find(|node| node.id == id).unwrap();
    node.status = Err(PeerError { reason: None, text: "connection refused".into() });
    seen
}

#[test]
fn tolerance_needs_a_majority_whose_nodes_reach_each_other() {
    let star = [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)];
    for (voters, dead_links, tolerance) in [
        (3, &[][..], 1),
        (3, &[(2, 3)], 0),
        (5, &[], 2),
        (5, &[(4, 5)], 1),
        (5, &[(3, 5), (4, 5)], 1),
        (5, &[(2, 3), (4, 5)], 0),
        (5, &star, 0),
    ] {
        let health = cut(healthy_region(voters), dead_links).health();
        assert_eq!((health.tolerance(), health.voters_missing()), (tolerance, 0), "{dead_links:?}");
    }

    let apart = cut(three(), &[(2, 3)]);
    assert!(matches!(stop(&apart, 1), Err(Refusal::Quorum { voters: 3, fit: 1, .. })));
    assert!(matches!(plan::remove(&apart, 1), Err(Refusal::Quorum { voters: 2, fit: 1, .. })));
    assert_eq!((stop(&apart, 2), plan::remove(&apart, 3)), (Ok(()), Ok(Next::Demote(3))));
}

#[test]
fn a_failed_probe_of_a_node_that_has_just_started_is_no_dead_link() {
    let mut seen = cut(three(), &[(1, 3), (2, 3)]);
    status(&mut seen, 1).link_failures.insert(3, "connection refused".into());
    assert_eq!(names(&seen), ["LINK_DOWN 3"]);
    assert!(alarms(&seen, "eu")[0].text.ends_with(": connection refused"));

    status(&mut seen, 3).just_started = true;
    assert!(names(&seen).is_empty());
}

#[test]
fn a_full_disk_is_no_redundancy() {
    let seen = with(|status| status.disk_free_bytes = 0);
    assert_eq!(seen.health().tolerance(), 0);
    assert_eq!(stop(&seen, 1), Err(Refusal::Quorum { voters: 3, fit: 1, unfit: vec![2] }));
}

#[test]
fn the_only_node_that_can_serve_may_not_stop() {
    let mut seen = three();
    (2..=3).for_each(|id| status(&mut seen, id).seal.as_mut().unwrap().opens = false);
    assert_eq!((seen.health().tolerance(), stop(&seen, 2)), (0, Ok(())));
    assert!(plan::remove(&seen, 1).is_err());
    let refusal = stop(&seen, 1).unwrap_err().to_string();
    assert!(refusal.contains("Node 2: the node cannot decrypt"), "{refusal}");

    // If no node can, restarting them one by one may be the repair.
    status(&mut seen, 1).seal.as_mut().unwrap().opens = false;
    assert_eq!(stop(&seen, 1), Ok(()));
}

#[test]
fn a_drained_node_votes_but_is_no_spare_leader() {
    let mut seen = with(|status| status.drained = true);
    assert_eq!(seen.health().tolerance(), 1);

    status(&mut seen, 3).seal.as_mut().unwrap().opens = false;
    assert_eq!(seen.health().tolerance(), 0);
}

#[test]
fn a_learner_is_no_spare_leader() {
    let up: Vec<_> = (1..=4).map(|id| (id, Some(100))).collect();
    let mut seen = seen(&[&[1, 2, 3]], &up);
    (2..=3).for_each(|id| status(&mut seen, id).seal.as_mut().unwrap().opens = false);

    assert_eq!(seen.health().tolerance(), 0);
    assert!(stop(&seen, 1).is_err());
}

#[test]
fn a_vote_that_waits_for_a_cpu_is_late_too() {
    let mut seen = syncs([2, 1_600, 2]);
    starve(status(&mut seen, 2), 800);
    assert_eq!(seen.health().tolerance(), 0);
}

#[test]
fn a_fast_node_that_serves_no_pulls_is_no_measure_for_the_others() {
    let mut seen = syncs([620, 590, 2]);
    status(&mut seen, 3).seal.as_mut().unwrap().opens = false;
    assert_eq!((fitter(&seen), seen.health().defects(1)), (None, vec![]));
}

#[test]
fn a_region_that_could_elect_no_leader_can_still_be_repaired() {
    let up: Vec<_> = (1..=4).map(|id| (id, Some(100))).collect();
    let with_all = |fault: &dyn Fn(&mut Inspection, NodeId)| {
        let mut seen = seen(&[&[1, 2, 3]], &up);
        (1..=3).for_each(|id| fault(&mut seen, id));
        plan::add(&seen, 4, Some(3))
    };
    let sync = |ms| {
        move |seen: &mut Inspection, id| {
            speed(seen, id).log_disk = Some(DiskSpeed { usual_ms: ms, latest_ms: ms })
        }
    };

    let promote = Ok(Next::Promote { instead_of: Some(3) });
    assert_eq!(with_all(&sync(1_600)), promote);
    assert_eq!(with_all(&|seen, id| status(seen, id).disk_free_bytes = 1 << 28), promote);
    assert!(with_all(&sync(60_000)).is_err(), "the change could not be committed");
}

#[test]
fn a_leader_stays_if_its_successor_needs_a_vote_that_comes_too_late() {
    assert_eq!(fitter(&kill(syncs([1_600, 2, 2]), 3)), None);

    // The leader can vote, because only its audit disk is slow.
    let mut seen = kill(three(), 3);
    speed(&mut seen, 1).audit_disk = Some(DiskSpeed { usual_ms: 1_600, latest_ms: 1_600 });
    assert_eq!(fitter(&seen), Some(2));

    assert_eq!(fitter(&cut(syncs([1_600, 2, 2]), &[(2, 3)])), None);
    assert_eq!(fitter(&cut(syncs([1_600, 2, 2]), &[(1, 2)])), Some(3));
}

#[test]
fn a_leader_that_serves_no_pulls_risks_a_slow_election_but_no_hopeless_one() {
    assert_eq!(fitter(&syncs([1_600, 1_200, 2])), None);
    assert_eq!(fitter(&syncs([60_000, 1_200, 2])), Some(3));
    assert_eq!(fitter(&syncs([60_000, 1_600, 2])), None);
}

#[test]
fn a_leader_that_commits_nothing_yields_only_to_a_majority_of_others() {
    let waiting = |mut seen: Inspection, ms| {
        let leader = status(&mut seen, 1);
        (leader.commit_wait_ms, leader.last_log_index) = (ms, 5_000);
        seen
    };

    assert_eq!(fitter(&waiting(three(), 2_900)), None);
    assert_eq!(fitter(&waiting(three(), 3_000)), Some(2));
    assert_eq!(fitter(&waiting(syncs([500; 3]), 3_000)), None, "slow disks explain the wait");

    // Any leader would wait for node 3, unless only this one's entries do not reach it.
    let mut lagging = waiting(three(), 60_000);
    status(&mut lagging, 1).committed_index = 4_000;
    status(&mut lagging, 2).last_log_index = 4_000;
    assert_eq!(fitter(&lagging), None);
    assert_eq!(fitter(&cut(lagging, &[(1, 3)])), Some(2));

    // Then the leader is not to blame either.
    for stuck in [kill(three(), 3), cut(three(), &[(2, 3)]), syncs([2, 9_000, 9_000])] {
        let stuck = waiting(stuck, 60_000);
        assert_eq!((fitter(&stuck), stuck.health().defects(1)), (None, vec![]));
    }
}

#[test]
fn a_node_that_only_small_packets_reach_is_not_silent() {
    let mut seen = cut(three(), &[(1, 2), (1, 3)]);
    let limits = seen.limits;
    for node in &mut seen.nodes[1..] {
        let timeout = Err(PeerError { reason: None, text: "no response".into() });
        let mut full = *std::mem::replace(&mut node.status, timeout).unwrap();
        full.abilities = Some(limits.abilities(&full, NOW_MS));

        let brief = brief(full);
        assert!(brief.encoded_len() < 200, "{brief:?}");
        node.brief = Some(Box::new(brief));
    }
    assert_eq!(names(&seen), ["LINK_DOWN 1"]);
}

#[test]
fn a_leader_yields_to_a_node_that_can_verify_more_issuers() {
    // All nodes have the issuers a and b, and fail to fetch the keys of those that are named.
    let failing = |nodes: [&[&str]; 3], keys_end_ms| {
        let mut seen = three();
        for (id, names) in (1..).zip(nodes) {
            let issuer = |name: &str| {
                let (failure, keys_end_ms) =
                    if names.contains(&name) { ("timeout", keys_end_ms) } else { ("", i64::MAX) };
                IssuerStatus {
                    name: name.into(),
                    failure: failure.into(),
                    keys_end_ms,
                    ..IssuerStatus::default()
                }
            };
            status(&mut seen, id).issuers = ["a", "b"].map(issuer).into();
        }
        seen
    };

    assert_eq!(fitter(&failing([&["a"], &["a"], &[]], 0)), Some(3));
    assert_eq!(fitter(&failing([&["a", "b"], &["a"], &["a"]], 0)), Some(2));
    assert_eq!(fitter(&failing([&["b"], &["a"], &["a"]], 0)), None);
    assert!(successor(&failing([&[], &["a"], &[]], 0), Some(2)).is_err());

    // The leader's cached keys may be the newest ones.
    assert_eq!(fitter(&failing([&["a"], &[], &[]], NOW_MS + DAY_MS)), None);
    assert_eq!(failing([&[], &["a"], &["a"]], NOW_MS + DAY_MS).health().tolerance(), 1);
    assert_eq!(failing([&[], &["a"], &["a"]], 0).health().tolerance(), 0);

    // Node 3 does not know yet of an issuer that no node reaches.
    let mut new_issuer = failing([&["a"], &["a"], &[]], 0);
    status(&mut new_issuer, 3).issuers.remove(0);
    assert_eq!((fitter(&new_issuer), stop(&new_issuer, 3)), (None, Ok(())));

    // Node 2 is not configured with an issuer yet, and would refuse its tokens.
    let mut half_configured = failing([&[], &[], &[]], 0);
    status(&mut half_configured, 2).issuers.remove(0);
    assert_eq!(half_configured.health().best_successor(), Ok(3));

    // Only the leader knows issuer a. Its users count more than those of b, but less than all.
    let mut only_leader = failing([&["b"], &[], &[]], 0);
    (2..=3).for_each(|id| _ = status(&mut only_leader, id).issuers.remove(0));
    assert_eq!(fitter(&only_leader), None);
    status(&mut only_leader, 1).seal.as_mut().unwrap().opens = false;
    assert_eq!(fitter(&only_leader), Some(2));

    // A learner cannot fetch the keys while the issuer is down.
    let mut learner = failing([&[], &[], &["a"]], 0);
    learner.members.voters.remove(&3);
    learner.members.voter_sets[0].remove(&3);
    assert_eq!(plan::add(&learner, 3, None), Ok(Next::Promote { instead_of: None }));
}

/// The seconds at which a leader with this picture tries to hand over, in ten minutes.
fn attempts(seen: &Inspection) -> Vec<u64> {
    let (start, health, mut hand_overs) = (Instant::now(), seen.health(), HandOvers::default());
    let mut attempts = Vec::new();
    for second in 0..600 {
        let now = start + Duration::from_secs(second);
        if hand_overs.decide(&health, now).is_some() {
            attempts.push(second);
            hand_overs.ended(&health, now);
        }
    }
    attempts
}

#[test]
fn every_hand_over_backs_off() {
    let mut overloaded = three();
    starve(status(&mut overloaded, 1), 2_000);
    let mut stuck = three();
    status(&mut stuck, 1).commit_wait_ms = 9_000;

    for seen in [syncs([1_600, 2, 2]), overloaded, stuck] {
        assert_eq!(attempts(&seen), [1, 21, 61, 141, 301]);
    }
    assert_eq!(attempts(&syncs([60_000, 2, 2]))[..6], [1, 6, 16, 36, 56, 76], "the leader serves no pulls");
}

#[test]
fn hand_overs_are_forgotten_after_a_calm_time() {
    let health = syncs([1_600, 2, 2]).health();
    let (start, mut hand_overs) = (Instant::now(), HandOvers::default());
    let at = |second| start + Duration::from_secs(second);
    (0..10).for_each(|_| hand_overs.ended(&health, start));

    hand_overs.ended(&health, at(420));
    assert_eq!([421, 439, 440].map(|second| hand_overs.decide(&health, at(second))), [None, None, Some(2)]);
}

#[test]
fn hand_overs_under_overload_do_not_delay_one_for_a_new_fault() {
    let mut seen = three();
    starve(status(&mut seen, 1), 1_000);
    let (start, mut hand_overs) = (Instant::now(), HandOvers::default());
    (0..10).for_each(|_| hand_overs.ended(&seen.health(), start));

    status(&mut seen, 1).seal.as_mut().unwrap().opens = false;
    let decisions =
        [1, 2].map(|second| hand_overs.decide(&seen.health(), start + Duration::from_secs(second)));
    assert_eq!(decisions, [None, Some(2)]);
}

proptest! {
    /// Compares the rule with trying every set of failures.
    #[test]
    fn tolerance_is_the_most_failures_that_always_leave_a_connected_majority(
        voters in 1..=5_u64,
        dead_links in prop::collection::vec((1..=5_u64, 1..=5_u64), 0..5),
    ) {
        let dead_links: Vec<_> = dead_links.into_iter().filter(|(a, b)| a != b && *a.max(b) <= voters).collect();
        let seen = cut(healthy_region(voters), &dead_links);

        // Sets of nodes as bits.
        let sets = || 0..1_u32 << voters;
        let has = |set: u32, id: u64| set & 1 << (id - 1) != 0;
        let is_connected = |set| !dead_links.iter().any(|(a, b)| has(set, *a) && has(set, *b));
        let survives = |failed: u32| {
            sets().any(|set| set & failed == 0 && u64::from(set.count_ones()) > voters / 2 && is_connected(set))
        };

        let fatal = sets().filter(|failed| !survives(*failed)).map(u32::count_ones).min().unwrap();
        prop_assert_eq!(seen.health().tolerance(), fatal.saturating_sub(1) as usize);
        for id in 1..=voters {
            prop_assert_eq!(stop(&seen, id).is_ok(), survives(1 << (id - 1)));
        }
    }
}

#[test]
fn a_reverted_follower_is_no_redundancy_however_little_it_lags() {
    let mut seen = three();
    status(&mut seen, 1).reverted_followers = vec![3];

    assert_eq!(names(&seen), ["DATA_LOST 3"]);
    assert_eq!(alarms(&seen, "eu")[0].remedy, "replace the node: run `pi cluster replace-node 3 -r eu`");
    assert_eq!(seen.health().tolerance(), 0);
    assert!(stop(&seen, 2).is_err() && plan::remove(&seen, 2).is_err() && successor(&seen, Some(3)).is_err());
    assert_eq!((stop(&seen, 3), plan::remove(&seen, 3)), (Ok(()), Ok(Next::Demote(3))));
    assert_eq!(brief(status(&mut seen, 1).clone()).reverted_followers, [3]);

    // The leader of a later term sends the node what it lacks.
    status(&mut seen, 2).term += 1;
    assert!(names(&seen).is_empty());
}

#[test]
fn a_reverted_follower_is_part_of_no_quorum() {
    let mut one_down = seen(&[&[1, 2, 3]], &[(1, Some(9)), (2, None), (3, Some(8))]);
    status(&mut one_down, 1).reverted_followers = vec![3];
    assert_eq!(names(&one_down), ["NO_QUORUM 0", "NODE_SILENT 2", "DATA_LOST 3"]);
    assert_eq!(one_down.health().voters_missing(), 1);
    assert!(alarms(&one_down, "eu")[0].text.contains("(nodes 2), and node 3 does not count"));

    let mut both = three();
    status(&mut both, 1).reverted_followers = vec![2, 3];
    assert!(alarms(&both, "eu")[0].remedy.contains("Start 1 of these nodes with their original"));

    let mut one_full = with(|status| status.disk_free_bytes = 1 << 28);
    status(&mut one_full, 1).reverted_followers = vec![3];
    assert_eq!(names(&one_full)[0], "DISK_FULL 0");
}

#[test]
fn a_reverted_follower_can_be_removed_even_if_the_others_have_defects() {
    let mut seen = three();
    status(&mut seen, 1).reverted_followers = vec![3];
    for id in [1, 2] {
        status(&mut seen, id).seal.as_mut().unwrap().seals = false;
    }
    assert_eq!(plan::remove(&seen, 3), Ok(Next::Demote(3)));
}

#[test]
fn a_node_that_would_not_return_must_not_restart_but_can_be_removed() {
    let failing_provider = |key_ids: Vec<String>| {
        with(|status| {
            let seal = status.seal.as_mut().unwrap();
            seal.state = pi_seal::health::State::Failing.as_str().into();
            seal.key_ids = key_ids;
        })
    };

    for (mut seen, expected) in [
        (with(|it| it.lost_file = "CURRENT".into()), Some(Name::DataLost)),
        (with(|it| it.certificate_failure = "no key".into()), Some(Name::CertificateUnreadable)),
        (with_certificate(-1), Some(Name::CertificateEnds)),
        (loaded::changed(|it| it.signing_cas = vec![8]), Some(Name::CertificateRefused)),
        (loaded::changed(|it| it.reload_failure = "typo".into()), Some(Name::ReloadRefused)),
        (failing_provider(vec!["in the key file".into()]), Some(Name::SealFails)),
        (failing_provider(Vec::new()), None),
        (with(|it| it.seal.as_mut().unwrap().seed_refusal = "no".into()), Some(Name::KmsRefusesSeed)),
        (with_certificate(DAY_MS), None),
        (with(|it| it.reverted_followers = vec![2]), None),
        (loaded::changed(|it| it.needs_restart = vec!["listen".into()]), None),
    ] {
        status(&mut seen, 2).clock_ms = NOW_MS;
        status(&mut seen, 2).drained = true;
        let all = alarms(&seen, "eu");
        let obstacle = |id| pi_proto::restart::obstacle(seen.status(id).unwrap(), &all);
        assert_eq!(obstacle(2).map(|alarm| alarm.name.as_str()), expected.map(Name::as_str));
        assert_eq!(obstacle(3), None);

        let drained = all.iter().find(|alarm| alarm.name == "DRAINED").unwrap();
        assert_eq!(drained.remedy.starts_with("restart the node"), expected.is_none());
        assert_eq!(plan::remove(&seen, 2), Ok(Next::Demote(2)));
    }
}

#[test]
fn a_gateway_with_a_retired_ca_keeps_no_node_running_unless_it_is_the_only_one() {
    // The CA that each gateway trusts, and the CA of its certificate. The nodes have only CA 7.
    for (gateways, may_restart, has_own_alarm) in [
        (&[(7, 7), (6, 6)][..], true, true),
        (&[(7, 7), (7, 6)], true, true),
        (&[(7, 7), (6, 7)], false, false),
        (&[(6, 6)], false, true),
    ] {
        let mut seen = loaded::changed(|_| {});
        for &(trusted, signing) in gateways {
            let loaded =
                Loaded { trusted_cas: vec![trusted], signing_cas: vec![signing], ..Loaded::default() };
            status(&mut seen, 1).gateways.push(GatewayReport { name: "a".into(), loaded: Some(loaded) });
        }

        let all = alarms(&seen, "eu");
        let obstacle = pi_proto::restart::obstacle(seen.status(2).unwrap(), &all);
        assert_eq!(obstacle.is_none(), may_restart, "{gateways:?}");
        assert_eq!(names(&seen).contains(&"CERTIFICATE_REFUSED 0".into()), has_own_alarm, "{gateways:?}");
    }
}
