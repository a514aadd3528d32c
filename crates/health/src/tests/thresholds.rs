//! Tests each rule on both sides of its threshold.

use std::time::Duration;

use pi_proto::admin::v1::{DiskSpeed, GatewayReach, IssuerKeys, IssuerStatus, Speed};
use tokio::time::Instant;

use super::speeds::{cut, fitter, links, speed, starve, status, syncs};
use super::*;
use crate::health::{brief, has_stalled_disk, sync_ms};
use crate::leadership::HandOvers;

const MIB: u64 = 1 << 20;

fn log_disk(usual_ms: u64, latest_ms: u64) -> Option<Speed> {
    Some(Speed { log_disk: Some(DiskSpeed { usual_ms, latest_ms }), ..Speed::default() })
}

/// Three voters and the learner 4. Node `id` lacks this many entries.
fn lagging(id: NodeId, behind: u64) -> Inspection {
    let last = |node| (node, Some(if node == id { 20_000 - behind } else { 20_000 }));
    seen(&[&[1, 2, 3]], &[1, 2, 3, 4].map(last))
}

#[test]
fn an_alarm_begins_exactly_at_its_threshold() {
    let clock = |ahead_ms| {
        let mut seen = with(|status| status.clock_ms = NOW_MS + ahead_ms);
        status(&mut seen, 1).clock_ms = NOW_MS;
        seen
    };
    let free = |bytes| with(|status| status.disk_free_bytes = bytes);
    let starved = |percent| with(|status| status.speed.get_or_insert_default().starved_percent = percent);

    for (name, below, at) in [
        ("CLOCKS_DIFFER 0", clock(6_000), clock(6_001)),
        ("NODE_BEHIND 2", lagging(2, 10_000), lagging(2, 10_001)),
        ("DISK_LOW 2", free(1_024 * MIB), free(1_024 * MIB - 1)),
        ("DISK_FULL 2", free(576 * MIB), free(576 * MIB - 1)),
        ("SLOW_DISK 2", syncs([1, 99, 1]), syncs([1, 100, 1])),
        ("SLOW_DISK 2", with(|it| it.speed = log_disk(1, 999)), with(|it| it.speed = log_disk(1, 1_000))),
        ("SLOW_NODE 2", starved(49), starved(50)),
    ] {
        assert_eq!([below, at].map(|seen| names(&seen).contains(&name.to_owned())), [false, true], "{name}");
    }
}

#[test]
fn a_node_loses_each_ability_exactly_at_its_threshold() {
    let limits = Limits { vote_deadline: Duration::from_secs(3), ..three().limits };
    let can = |id, disk_free_bytes, speed| {
        limits.abilities(&StatusResponse { disk_free_bytes, speed, ..healthy(id, 1) }, NOW_MS)
    };
    let both_sides = |least: u64| [least - 1, least];

    assert_eq!(both_sides(32 * MIB).map(|free| can(2, free, None).stores), [false, true]);
    assert_eq!(both_sides(512 * MIB).map(|free| can(1, free, None).has_room), [false, true], "the leader");
    assert_eq!(both_sides(576 * MIB).map(|free| can(2, free, None).has_room), [false, true], "a follower");
    assert_eq!(both_sides(5_000).map(|ms| can(2, u64::MAX, log_disk(1, ms)).stores), [true, false]);
    assert_eq!(both_sides(1_000).map(|ms| can(2, u64::MAX, log_disk(ms, 1)).votes_in_time), [true, false]);
}

#[test]
fn an_issuers_keys_are_missing_from_their_expiry_on() {
    let keys = |keys_end_ms| {
        let issuer =
            IssuerStatus { name: "a".into(), failure: "timeout".into(), keys_end_ms, ..Default::default() };
        three()
            .limits
            .abilities(&StatusResponse { issuers: vec![issuer], ..healthy(1, 1) }, NOW_MS)
            .issuer_keys["a"]
    };
    assert_eq!([NOW_MS + 1, NOW_MS].map(keys), [IssuerKeys::Old, IssuerKeys::Missing].map(i32::from));
}

#[test]
fn a_disk_is_judged_by_its_latest_sync_only_while_it_stalls() {
    for (latest_ms, stalls, judged_ms) in [(999, false, 7), (1_000, true, 1_000)] {
        let disk = DiskSpeed { usual_ms: 7, latest_ms };
        assert_eq!(sync_ms(disk), judged_ms);
        assert_eq!(has_stalled_disk(&Speed { audit_disk: Some(disk), ..Speed::default() }), stalls);
    }
}

#[test]
fn a_node_has_caught_up_within_1024_entries() {
    assert_eq!(plan::add(&lagging(4, 1_024), 4, None), Ok(Next::Promote { instead_of: None }));
    assert_eq!(plan::add(&lagging(4, 1_025), 4, None), Ok(Next::Wait { behind: 1_025 }));

    assert_eq!([1_024, 1_025].map(|behind| successor(&lagging(2, behind), Some(2)).is_ok()), [true, false]);
    assert_eq!([1_024, 1_025].map(|behind| lagging(2, behind).health().tolerance()), [1, 0]);
}

#[test]
fn a_link_counts_for_a_promise_below_600_ms() {
    assert_eq!([599, 600].map(|ms| links(&[(2, 3, ms)]).health().tolerance()), [1, 0]);
}

#[test]
fn a_leader_is_slow_from_a_loss_of_600_ms_and_too_slow_from_2500_ms() {
    let defects = |ms| syncs([ms, 0, 0]).health().defects(1);
    let expected = [vec![], vec![Defect::Slow], vec![Defect::Slow], vec![Defect::TooSlow]];
    assert_eq!([599, 600, 2_499, 2_500].map(defects), expected);

    // A request waits twice for the processor, for the share of the time that it is starved.
    let starved = |delay_ms| with(|status| starve(status, delay_ms)).health().defects(2);
    assert_eq!([399, 400].map(starved), [vec![], vec![Defect::Slow]]);
}

#[test]
fn a_leader_may_wait_three_seconds_and_four_syncs_for_a_commit() {
    let waiting = |ms| {
        let mut seen = syncs([100; 3]);
        status(&mut seen, 1).commit_wait_ms = ms;
        fitter(&seen)
    };
    assert_eq!([3_399, 3_400].map(waiting), [None, Some(2)]);
}

#[test]
fn a_link_is_not_blamed_once_a_lack_of_cpu_explains_a_whole_second() {
    let is_blamed = |delay_ms| {
        let mut seen = cut(three(), &[(2, 3)]);
        speed(&mut seen, 3).delay_ms = delay_ms;
        names(&seen).contains(&"LINK_DOWN 2".to_owned())
    };
    assert_eq!([499, 500].map(is_blamed), [true, false]);
}

#[test]
fn up_to_half_of_the_gateways_that_miss_a_node_are_a_slow_link() {
    let missed_by = |missing| {
        let mut seen =
            with(|status| status.gateway_reach = Some(GatewayReach { reaching: 2, ..Default::default() }));
        let leader = status(&mut seen, 1);
        leader.gateway_reach =
            Some(GatewayReach { reaching: 5, missing: [(2, missing)].into(), ..Default::default() });
        seen
    };
    assert_eq!([2, 3].map(|missing| names(&missed_by(missing))), [["SLOW_LINK 2"], ["UNFIT_TO_LEAD 2"]]);

    let mut starved = missed_by(2);
    starve(status(&mut starved, 2), 1);
    assert_eq!(names(&starved), ["SLOW_NODE 2"]);
}

#[test]
fn a_successor_must_be_better_for_a_whole_second_of_one_leadership() {
    let (health, start) = (syncs([1_600, 2, 2]).health(), Instant::now());
    let at = |ms| start + Duration::from_millis(ms);
    let mut hand_overs = HandOvers::default();
    assert_eq!([0, 999, 1_000].map(|ms| hand_overs.decide(&health, at(ms))), [None, None, Some(2)]);

    hand_overs.follow();
    assert_eq!([1_001, 2_001].map(|ms| hand_overs.decide(&health, at(ms))), [None, Some(2)]);
}

#[test]
fn a_brief_status_keeps_every_field_that_the_rules_read() {
    let read = StatusResponse {
        node_id: 2,
        role: "follower".into(),
        term: 3,
        last_log_index: 4,
        committed_index: 5,
        disk_free_bytes: 6,
        certificate_end_ms: 7,
        drained: true,
        speed: log_disk(1, 2),
        gateway_reach: Some(GatewayReach::default()),
        abilities: Some(Default::default()),
        commit_wait_ms: 8,
        just_started: true,
        reverted_followers: vec![3],
        ..StatusResponse::default()
    };
    assert_eq!(brief(StatusResponse { state_digest: "long".into(), ..read.clone() }), read);
}
