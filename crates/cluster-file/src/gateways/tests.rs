//! Checks the order for every state of up to three gateways with two regions, and then the waits
//! and the gateways that may stay down.

use std::time::Duration;

use super::*;

fn regions(known: &[(&str, bool)]) -> GatewayState {
    GatewayState::Regions(known.iter().map(|(name, is_reached)| ((*name).to_owned(), *is_reached)).collect())
}

fn healthy() -> GatewayState {
    regions(&[("eu", true), ("us", true)])
}

fn unchanged(answer: GatewayState) -> State {
    State::new(None, answer)
}

/// The answers of a gateway that is known to serve nothing.
fn broken() -> Vec<GatewayState> {
    vec![
        GatewayState::Down(String::new()),
        GatewayState::Untrusted(String::new()),
        regions(&[("eu", false), ("us", false)]),
    ]
}

fn answers() -> Vec<GatewayState> {
    let partial = [&[("eu", true), ("us", false)][..], &[("eu", false), ("us", true)], &[("us", true)]];
    [broken(), partial.map(regions).to_vec(), vec![healthy(), GatewayState::Unknown(String::new())]].concat()
}

/// Every list of one to three of these items.
fn lists<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    let longer = |lists: &Vec<Vec<T>>| {
        let extend =
            |list: &Vec<T>| Vec::from_iter(items.iter().map(|it| [list.clone(), vec![it.clone()]].concat()));
        Some(lists.iter().filter(|list| list.len() < 3).flat_map(extend).collect())
    };
    std::iter::successors(Some(vec![Vec::new()]), longer).skip(1).take(3).flatten().collect()
}

fn states() -> Vec<State> {
    let mut states = Vec::new();
    for (first, is_changed) in answers().iter().flat_map(|first| [(first, false), (first, true)]) {
        for latest in answers() {
            let mut state = State { is_changed, ..unchanged(first.clone()) };
            state.record(latest);
            if !states.contains(&state) {
                states.push(state);
            }
        }
    }
    states
}

/// Runs a command whose change gives each gateway the answer `result`. Returns the last step.
fn run(answers: &mut [GatewayState], result: &GatewayState) -> Next {
    let mut gateways = Vec::from_iter(answers.iter().cloned().map(unchanged));
    loop {
        let step = next(&gateways);
        let Next::Change(index) = step else { return step };
        gateways[index].is_changed = true;
        gateways[index].record(result.clone());
        answers[index] = result.clone();
    }
}

#[test]
fn in_every_state_a_serving_gateway_is_changed_only_while_the_others_are_not_broken() {
    let (states, broken) = (states(), broken());
    let fails = |it: &State| matches!(it.answer, GatewayState::Down(_) | GatewayState::Untrusted(_));
    let has_lost = |it: &State| it.is_changed && !it.served.is_subset(&it.answer.serves());
    let has_never_served = |it: &State| it.served.is_empty() && broken.contains(&it.answer);

    for list in lists(&Vec::from_iter(&states)) {
        let all = Vec::from_iter(list.into_iter().cloned());
        let is_any_serving = all.iter().any(|it| !it.served.is_empty() || !it.answer.serves().is_empty());
        let lags_behind = |it: &State| has_never_served(it) && is_any_serving;
        let is_harmed = all.iter().any(|it| has_lost(it) || lags_behind(it));

        let is_right = match next(&all) {
            Next::Change(index) => !all[index].is_changed && (has_never_served(&all[index]) || !is_harmed),
            Next::Wait(index, Fault::StillFails) => all.iter().all(|it| it.is_changed) && fails(&all[index]),
            Next::Wait(index, _) => all[index].is_changed && all[index].answer != healthy() && is_any_serving,
            Next::Done => all.iter().all(|it| it.is_changed && !fails(it)) && !is_harmed,
        };
        assert!(is_right, "{:?} for {all:?}", next(&all));
    }
}

#[test]
fn repeating_a_harmful_change_breaks_at_most_one_gateway_and_never_succeeds() {
    let serving = |all: &[GatewayState]| all.iter().filter(|it| !it.serves().is_empty()).count();
    for before in lists(&answers()).into_iter().filter(|all| all.len() > 1 && serving(all) > 0) {
        for result in broken() {
            let mut all = before.clone();
            for _ in 0..3 {
                assert!(matches!(run(&mut all, &result), Next::Wait(..)), "{before:?}");
                assert!(serving(&all) >= (serving(&before) - 1).max(1), "{before:?}");
            }
        }
    }
}

#[test]
fn a_repair_finishes_from_every_state() {
    for mut all in lists(&answers()) {
        assert_eq!(run(&mut all, &healthy()), Next::Done);
        assert!(all.iter().all(|it| *it == healthy()));
    }
}

#[test]
fn a_region_that_was_unreachable_before_is_no_fault_but_a_missing_one_is() {
    let unreachable = regions(&[("eu", false), ("us", true)]);
    let changed = State { is_changed: true, ..unchanged(unreachable) };
    assert_eq!(next(&[changed, unchanged(healthy())]), Next::Change(1));

    let (mut all, missing) = ([healthy(), healthy()], regions(&[("us", true)]));
    assert_eq!(run(&mut all, &missing), Next::Wait(0, Fault::Lost("eu".to_owned())));
    assert_eq!(run(&mut all, &missing), Next::Wait(0, Fault::Lacks("eu".to_owned())));
}

fn down() -> GatewayState {
    GatewayState::Down("refused".to_owned())
}

/// A round with a formed region, in which the first gateway was changed and then gave this answer.
fn first_changed(before: &[GatewayState], answer: GatewayState) -> Round {
    let mut round = Round::new(before.to_vec(), 1);
    round.take_turn(0);
    round.record(0, answer);
    round
}

/// A wait of at most a minute, after these seconds.
fn after(seconds: u64) -> Wait {
    Wait { limit: Duration::from_mins(1), elapsed: Duration::from_secs(seconds), ..Wait::default() }
}

#[test]
fn a_fault_stops_the_run_at_the_limit_and_a_refused_certificate_after_a_reload() {
    let lost = Step::Stop(0, Fault::Lost("eu".to_owned()));
    for (answer, limit) in [(down(), 60), (GatewayState::Untrusted(String::new()), 8)] {
        let round = first_changed(&[healthy(), healthy()], answer);
        assert_eq!(round.step(&mut after(limit - 1)), Step::Poll);
        assert_eq!(round.step(&mut after(limit)), lost);
    }
}

#[test]
fn a_serving_gateway_waits_until_the_previous_one_has_loaded_its_certificate() {
    let loading = |seconds| Wait { has_old_certificate: true, ..after(seconds) };
    let round = first_changed(&[healthy(), healthy()], healthy());
    assert_eq!(round.step(&mut loading(7)), Step::Poll);
    assert_eq!(round.step(&mut loading(8)), Step::Change(1));

    assert_eq!(first_changed(&[down(), down()], healthy()).step(&mut loading(0)), Step::Change(1));
}

#[test]
fn behind_a_balancer_a_gateway_must_serve_for_12_s_before_the_next_one_stops() {
    let mut round = Round::new(vec![healthy(), healthy()], 1);
    round.pause_for_balancer();
    assert_eq!(round.step(&mut after(0)), Step::Change(0));
    round.take_turn(0);

    let mut wait = after(0);
    for (seconds, answer, step) in [
        (0, healthy(), Step::Poll),
        (5, down(), Step::Poll),
        (16, healthy(), Step::Poll),
        (17, healthy(), Step::Change(1)),
    ] {
        round.record(0, answer);
        wait.elapsed = Duration::from_secs(seconds);
        assert_eq!(round.step(&mut wait), step, "after {seconds} s");
    }

    round.take_turn(1);
    assert_eq!(round.step(&mut after(0)), Step::Done);
}

#[test]
fn only_a_gateway_that_served_nothing_before_may_stay_down() {
    for answer in broken() {
        let mut round = first_changed(&[down(), healthy()], answer.clone());
        assert_eq!(round.step(&mut after(60)), Step::Stop(0, Fault::ServesNothing));
        round.allow_last_to_stay_down();
        round.record(0, answer.clone());
        assert_eq!(round.step(&mut after(0)), Step::Change(1));

        let mut round = first_changed(&[healthy(), healthy()], healthy());
        round.allow_last_to_stay_down();
        round.record(0, answer);
        assert_eq!(round.step(&mut after(60)), Step::Stop(0, Fault::Lost("eu".to_owned())));
    }
}

#[test]
fn a_gateway_that_still_fails_is_an_error_unless_no_region_is_formed_or_clients_use_another_address() {
    let mut round = first_changed(&[down()], down());
    assert!(round.is_unanswered());
    assert_eq!(round.step(&mut after(60)), Step::Stop(0, Fault::StillFails));
    round.allow_all_to_stay_down();
    round.record(0, down());
    assert_eq!(round.step(&mut after(0)), Step::Done);

    let mut unformed = Round::new(vec![down()], 0);
    unformed.take_turn(0);
    assert!(!unformed.is_outage());
    assert_eq!(unformed.step(&mut after(0)), Step::Done);
}

#[test]
fn a_dead_machine_is_asked_again_only_after_its_own_turn() {
    let mut round = Round::new(vec![GatewayState::Unknown(String::new()), healthy()], 1);
    assert_eq!(round.to_ask(), [1]);
    round.take_turn(0);
    assert_eq!(round.to_ask(), [0, 1]);
    round.take_turn(1);
    assert_eq!(round.to_ask(), [1]);
}

/// A gateway that is healthy under its own name, and has this public certificate.
fn unknown_issuer(chain: &str) -> GatewayState {
    let GatewayState::Regions(regions) = healthy() else { unreachable!() };
    GatewayState::UnknownIssuer { cause: String::new(), chain: chain.into(), regions }
}

#[test]
fn an_issuer_that_is_unknown_at_every_gateway_is_no_fault_until_the_certificate_changes() {
    let before = [unknown_issuer("first"), unknown_issuer("first")];
    for answer in [unknown_issuer("first"), healthy()] {
        let mut round = first_changed(&before, answer);
        assert_eq!(round.step(&mut after(0)), Step::Change(1));
        round.take_turn(1);
        assert_eq!(round.step(&mut after(0)), Step::Done);
    }

    for answer in [broken(), vec![unknown_issuer("second")]].concat() {
        let round = first_changed(&before, answer);
        assert_eq!(round.step(&mut after(60)), Step::Stop(0, Fault::Lost("eu".to_owned())));
    }
}

#[test]
fn an_unknown_issuer_is_a_fault_if_another_gateway_has_none() {
    let round = first_changed(&[unknown_issuer("first"), healthy()], unknown_issuer("first"));
    assert_eq!(round.step(&mut after(8)), Step::Stop(0, Fault::ServesNothing));

    let expired = GatewayState::Untrusted("expired".to_owned());
    let mut round = first_changed(&[unknown_issuer("first"), expired], unknown_issuer("first"));
    round.take_turn(1);
    assert_eq!(round.step(&mut after(8)), Step::Stop(0, Fault::StillFails));
}
