//! Tests of the checkers on scripted and random histories.

use pi_chaos::check::{Rule, check};
use pi_chaos::history::{Ask, End, Expect, Got, OpId, Refusal, operations};
use pi_chaos::linear::{self, NoOrder, STEPS_MAX};

use crate::region::{Bug, Region, at_random};

/// Returns the rules that the oracle found violated, and whether the history is linearizable.
fn judge(region: &Region) -> (Vec<Rule>, bool) {
    let found = check(&region.calls, &region.feeds());
    let is_linear = |rule: &Rule| *rule == Rule::NotLinearizable;
    let rules: Vec<Rule> = found.into_iter().map(|violation| violation.rule).collect();
    let linear = !rules.iter().any(is_linear);
    (rules.into_iter().filter(|rule| !is_linear(rule)).collect(), linear)
}

fn create(name: u8) -> Ask {
    Ask::Create { name }
}

fn update(name: u8) -> Ask {
    Ask::Update { name, payload: true, expect: None }
}

fn delete(name: u8) -> Ask {
    Ask::Delete { name, expect: None }
}

fn told_last(region: &mut Region, got: Got) {
    region.calls.last_mut().expect("there was one").end = End::Answered(got);
}

#[test]
fn right_histories_pass_also_where_outcomes_are_unknown() {
    let (mut calls, mut open) = (0, 0);
    for seed in 0..300 {
        let region = at_random(seed, None, 500);
        let found = check(&region.calls, &region.feeds());
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
        calls += region.calls.len();
        open += region.calls.iter().filter(|call| call.end == End::Unknown).count();
    }
    assert!(calls > 30_000 && open > 1_000, "{calls} calls, {open} unknown");
}

#[test]
fn a_region_with_any_planted_bug_is_caught_by_each_checker() {
    use Bug::{
        ForgetsRequests, IgnoresPreconditions, LosesWrites, NinthSecret, RefusesWithRoom, Resurrects,
        ReusesRevisions, StaleReads,
    };
    for (bug, by_order) in [
        (StaleReads, true),
        (LosesWrites, true),
        (Resurrects, true),
        (NinthSecret, true),
        (RefusesWithRoom, true),
        (ForgetsRequests, true),
        (IgnoresPreconditions, true),
        // The linearizability search ignores revisions.
        (ReusesRevisions, false),
    ] {
        let seeds = 40;
        let (mut oracle, mut linear) = (0, 0);
        for seed in 0..seeds {
            let (rules, is_linear) = judge(&at_random(seed, Some(bug), 700));
            oracle += u64::from(!rules.is_empty());
            linear += u64::from(!is_linear);
        }
        println!("{bug:?}: of {seeds} histories the oracle caught {oracle}, the search {linear}");
        // A bug does not show in every random history.
        assert!(oracle > seeds / 2, "{bug:?}: the oracle caught {oracle} of {seeds}");
        assert_eq!(linear > seeds / 2, by_order, "{bug:?}: the search caught {linear} of {seeds}");
    }
}

#[test]
fn a_stale_read_is_caught() {
    let mut region = Region::default();
    region.ask(create(1));
    let old = region.ask(Ask::Access { name: 1 });
    region.ask(update(1));
    region.ask(Ask::Access { name: 1 });
    assert_eq!(judge(&region), (vec![], true));
    told_last(&mut region, old);
    assert_eq!(judge(&region), (vec![Rule::StaleRead], false));
}

#[test]
fn a_read_that_names_a_revision_must_show_what_was_there() {
    let mut region = Region::default();
    region.ask(create(1));
    let Got::Listed { secrets, .. } = region.ask(Ask::List) else { panic!("a list") };
    region.ask(create(2));
    let Got::Listed { revision, .. } = region.ask(Ask::List) else { panic!("a list") };
    told_last(&mut region, Got::Listed { secrets, revision });
    assert_eq!(judge(&region), (vec![Rule::Answer], false));
}

#[test]
fn an_acknowledged_write_that_is_not_there_is_caught() {
    let mut region = Region::default();
    region.ask(create(1));
    region.ask(create(2));
    region.feed.pop();
    // Without a later read the history is linearizable; only the feed reveals the loss.
    assert_eq!(judge(&region), (vec![Rule::Lost], true));
}

#[test]
fn a_deleted_secret_that_comes_back_is_caught() {
    let mut region = Region::default();
    region.ask(create(1));
    let there = region.ask(Ask::List);
    region.ask(delete(1));
    let Got::Listed { revision, .. } = region.ask(Ask::List) else { panic!("a list") };
    let Got::Listed { secrets, .. } = there else { panic!("a list") };
    told_last(&mut region, Got::Listed { secrets, revision });
    assert_eq!(judge(&region), (vec![Rule::Answer], false));
}

#[test]
fn a_ninth_secret_is_caught() {
    let mut region = Region::with(Bug::NinthSecret);
    for name in 0..9 {
        region.ask(create(name));
    }
    assert_eq!(judge(&region), (vec![Rule::OverQuota], false));
}

#[test]
fn a_refusal_although_there_was_room_is_caught() {
    let mut region = Region::default();
    for name in 0..8 {
        region.ask(create(name));
    }
    assert_eq!(region.ask(create(8)), Got::Refused(Refusal::Quota));
    region.ask(delete(0));
    assert_eq!(judge(&region), (vec![], true));
    region.ask(Ask::Count);
    let refused = region.id();
    let invoked_us = region.tick();
    region.record(refused, create(9), invoked_us, End::Answered(Got::Refused(Refusal::Quota)));
    assert_eq!(judge(&region), (vec![Rule::Refusal], false));
}

#[test]
fn a_refusal_is_right_if_it_was_at_any_moment_while_the_caller_waited() {
    let mut region = Region::default();
    region.ask(create(1));
    let (id, invoked_us) = (region.id(), region.tick());
    region.ask(delete(1));
    region.record(id, create(1), invoked_us, End::Answered(Got::Refused(Refusal::Exists)));
    assert_eq!(judge(&region), (vec![], true));
}

#[test]
fn what_was_done_twice_is_caught() {
    let mut region = Region::with(Bug::ForgetsRequests);
    let (id, invoked_us) = (region.id(), region.tick());
    region.serve(id, &create(1));
    region.record(id, create(1), invoked_us, End::Unknown);
    region.ask(delete(1));
    let invoked_us = region.tick();
    let again = region.serve(id, &create(1));
    region.record(id, create(1), invoked_us, End::Answered(again));
    region.ask(Ask::List);
    assert_eq!(judge(&region), (vec![Rule::Twice], false));
}

#[test]
fn two_answers_to_one_request_are_caught() {
    let mut region = Region::default();
    region.ask(create(1));
    let Got::Created { mut secret, used, quota } = region.ask(create(2)) else { panic!("created") };
    let invoked_us = region.tick();
    secret.generation = 2;
    region.record(OpId(2), create(2), invoked_us, End::Answered(Got::Created { secret, used, quota }));
    assert_eq!(judge(&region), (vec![Rule::TwoAnswers], true));
}

#[test]
fn a_revision_that_names_two_changes_is_caught() {
    let mut region = Region::with(Bug::ReusesRevisions);
    for _ in 0..5 {
        region.ask(create(1));
        region.ask(delete(1));
    }
    let (rules, _) = judge(&region);
    assert!(rules.contains(&Rule::RevisionReused), "{rules:?}");
}

#[test]
fn a_change_that_was_said_not_to_have_happened_is_caught() {
    for end in [End::Unavailable, End::Answered(Got::Refused(Refusal::Quota))] {
        let mut region = Region::default();
        region.ask(create(1));
        region.calls.last_mut().unwrap().end = end;
        region.ask(Ask::List);
        assert_eq!(judge(&region), (vec![Rule::Phantom], false));
    }
}

#[test]
fn a_change_of_unknown_outcome_may_happen_late_or_never() {
    let mut region = Region::default();
    for name in [1, 2] {
        let (id, invoked_us) = (region.id(), region.tick());
        region.record(id, create(name), invoked_us, End::Unknown);
    }
    assert_eq!(region.ask(Ask::Count), Got::Counted { used: 0, revision: 0 });
    region.serve(OpId(2), &create(2));
    assert_eq!(region.ask(Ask::Count), Got::Counted { used: 1, revision: 1 });
    assert_eq!(judge(&region), (vec![], true));
}

#[test]
fn a_deletion_that_nobody_was_told_of_is_whose_it_can_be() {
    let mut region = Region::default();
    let Got::Created { secret, .. } = region.ask(create(1)) else { panic!("created") };
    let (first, invoked_us) = (region.id(), region.tick());
    region.serve(first, &delete(1));
    region.record(first, delete(1), invoked_us, End::Unknown);
    region.ask(create(2));
    // This delete would fit better, but it started after a client saw later changes.
    let expect = Some(Expect::Uid { uid: secret.uid, creator: secret.creator });
    let (second, invoked_us) = (region.id(), region.tick());
    region.record(second, Ask::Delete { name: 1, expect }, invoked_us, End::Unknown);
    assert_eq!(region.ask(delete(1)), Got::Refused(Refusal::NotFound));
    assert_eq!(judge(&region), (vec![], true));
    // Without the first delete, no operation explains the deletion.
    region.calls.retain(|call| call.id != first);
    assert_eq!(judge(&region), (vec![Rule::Phantom], false));
}

#[test]
fn a_tenant_whose_feed_is_missing_does_not_pass() {
    let mut region = Region::default();
    region.ask(create(1));
    let found = check(&region.calls, &[]);
    assert_eq!(found.iter().map(|it| it.rule).collect::<Vec<_>>(), [Rule::Undecided]);
}

#[test]
fn a_search_that_does_not_end_decides_nothing() {
    let region = at_random(1, None, 500);
    let (operations, _) = operations(&region.calls);
    assert_eq!(linear::check(&operations, STEPS_MAX), Ok(()));
    assert_eq!(linear::check(&operations, 10), Err(NoOrder::Undecided(10)));
}
