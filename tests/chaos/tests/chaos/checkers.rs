//! Tests of the checkers on scripted and random histories.

use pi_chaos::check::{Rule, check};
use pi_chaos::history::{CallResult, Expect, OpId, Refusal, Request, Response, operations};
use pi_chaos::linear::{self, NoOrder, STEPS_MAX};

use crate::region::{Bug, Region, random_history};

/// Returns the rules that the oracle found violated, and whether the history is linearizable.
fn judge(region: &Region) -> (Vec<Rule>, bool) {
    let found = check(&region.calls, &region.feeds());
    let is_linear = |rule: &Rule| *rule == Rule::NotLinearizable;
    let rules: Vec<Rule> = found.into_iter().map(|violation| violation.rule).collect();
    let linear = !rules.iter().any(is_linear);
    (rules.into_iter().filter(|rule| !is_linear(rule)).collect(), linear)
}

fn create(name: u8) -> Request {
    Request::Create { name }
}

fn update(name: u8) -> Request {
    Request::Update { name, payload: true, expect: None }
}

fn delete(name: u8) -> Request {
    Request::Delete { name, expect: None }
}

fn replace_last_response(region: &mut Region, response: Response) {
    region.calls.last_mut().expect("there was one").end = CallResult::Answered(response);
}

#[test]
fn valid_histories_pass_even_with_unknown_outcomes() {
    let (mut calls, mut open) = (0, 0);
    for seed in 0..300 {
        let region = random_history(seed, None, 500);
        let found = check(&region.calls, &region.feeds());
        assert!(found.is_empty(), "seed {seed}: {found:#?}");
        calls += region.calls.len();
        open += region.calls.iter().filter(|call| call.end == CallResult::Unknown).count();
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
            let (rules, is_linear) = judge(&random_history(seed, Some(bug), 700));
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
    let old = region.ask(Request::Access { name: 1 });
    region.ask(update(1));
    region.ask(Request::Access { name: 1 });
    assert_eq!(judge(&region), (vec![], true));
    replace_last_response(&mut region, old);
    assert_eq!(judge(&region), (vec![Rule::StaleRead], false));
}

#[test]
fn a_read_must_match_the_state_at_its_revision() {
    let mut region = Region::default();
    region.ask(create(1));
    let Response::Listed { secrets, .. } = region.ask(Request::List) else { panic!("a list") };
    region.ask(create(2));
    let Response::Listed { revision, .. } = region.ask(Request::List) else { panic!("a list") };
    replace_last_response(&mut region, Response::Listed { secrets, revision });
    assert_eq!(judge(&region), (vec![Rule::Answer], false));
}

#[test]
fn a_lost_write_is_caught() {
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
    let there = region.ask(Request::List);
    region.ask(delete(1));
    let Response::Listed { revision, .. } = region.ask(Request::List) else { panic!("a list") };
    let Response::Listed { secrets, .. } = there else { panic!("a list") };
    replace_last_response(&mut region, Response::Listed { secrets, revision });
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
fn a_quota_refusal_below_the_quota_is_caught() {
    let mut region = Region::default();
    for name in 0..8 {
        region.ask(create(name));
    }
    assert_eq!(region.ask(create(8)), Response::Refused(Refusal::Quota));
    region.ask(delete(0));
    assert_eq!(judge(&region), (vec![], true));
    region.ask(Request::Count);
    let refused = region.id();
    let invoked_us = region.tick();
    region.record(refused, create(9), invoked_us, CallResult::Answered(Response::Refused(Refusal::Quota)));
    assert_eq!(judge(&region), (vec![Rule::Refusal], false));
}

#[test]
fn a_refusal_may_reflect_any_state_during_the_call() {
    let mut region = Region::default();
    region.ask(create(1));
    let (id, invoked_us) = (region.id(), region.tick());
    region.ask(delete(1));
    region.record(id, create(1), invoked_us, CallResult::Answered(Response::Refused(Refusal::Exists)));
    assert_eq!(judge(&region), (vec![], true));
}

#[test]
fn a_duplicated_write_is_caught() {
    let mut region = Region::with(Bug::ForgetsRequests);
    let (id, invoked_us) = (region.id(), region.tick());
    region.serve(id, &create(1));
    region.record(id, create(1), invoked_us, CallResult::Unknown);
    region.ask(delete(1));
    let invoked_us = region.tick();
    let again = region.serve(id, &create(1));
    region.record(id, create(1), invoked_us, CallResult::Answered(again));
    region.ask(Request::List);
    assert_eq!(judge(&region), (vec![Rule::Twice], false));
}

#[test]
fn two_answers_to_one_request_are_caught() {
    let mut region = Region::default();
    region.ask(create(1));
    let Response::Created { mut secret, used, quota } = region.ask(create(2)) else { panic!("created") };
    let invoked_us = region.tick();
    secret.generation = 2;
    region.record(
        OpId(2),
        create(2),
        invoked_us,
        CallResult::Answered(Response::Created { secret, used, quota }),
    );
    assert_eq!(judge(&region), (vec![Rule::TwoAnswers], true));
}

#[test]
fn a_reused_revision_is_caught() {
    let mut region = Region::with(Bug::ReusesRevisions);
    for _ in 0..5 {
        region.ask(create(1));
        region.ask(delete(1));
    }
    let (rules, _) = judge(&region);
    assert!(rules.contains(&Rule::RevisionReused), "{rules:?}");
}

#[test]
fn a_change_that_was_reported_as_not_applied_is_caught() {
    for end in [CallResult::Unavailable, CallResult::Answered(Response::Refused(Refusal::Quota))] {
        let mut region = Region::default();
        region.ask(create(1));
        region.calls.last_mut().unwrap().end = end;
        region.ask(Request::List);
        assert_eq!(judge(&region), (vec![Rule::Phantom], false));
    }
}

#[test]
fn a_change_of_unknown_outcome_may_happen_late_or_never() {
    let mut region = Region::default();
    for name in [1, 2] {
        let (id, invoked_us) = (region.id(), region.tick());
        region.record(id, create(name), invoked_us, CallResult::Unknown);
    }
    assert_eq!(region.ask(Request::Count), Response::Counted { used: 0, revision: 0 });
    region.serve(OpId(2), &create(2));
    assert_eq!(region.ask(Request::Count), Response::Counted { used: 1, revision: 1 });
    assert_eq!(judge(&region), (vec![], true));
}

#[test]
fn a_deletion_is_attributed_to_a_possible_unanswered_delete() {
    let mut region = Region::default();
    let Response::Created { secret, .. } = region.ask(create(1)) else { panic!("created") };
    let (first, invoked_us) = (region.id(), region.tick());
    region.serve(first, &delete(1));
    region.record(first, delete(1), invoked_us, CallResult::Unknown);
    region.ask(create(2));
    // This delete would fit better, but it started after a client saw later changes.
    let expect = Some(Expect::Uid { uid: secret.uid, creator: secret.creator });
    let (second, invoked_us) = (region.id(), region.tick());
    region.record(second, Request::Delete { name: 1, expect }, invoked_us, CallResult::Unknown);
    assert_eq!(region.ask(delete(1)), Response::Refused(Refusal::NotFound));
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
fn a_search_that_reaches_its_step_limit_is_undecided() {
    let region = random_history(1, None, 500);
    let (operations, _) = operations(&region.calls);
    assert_eq!(linear::check(&operations, STEPS_MAX), Ok(()));
    assert_eq!(linear::check(&operations, 10), Err(NoOrder::Undecided(10)));
}
