//! The simulation in the test suite: a fixed number of seeds, every bug that is planted in the
//! simulated disks, and the scenarios that measure promised times.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use pi_dev::bin_dir;

/// The number of worlds, besides those of `regressions`.
const SEEDS: &str = "60";

/// Every bug of `--planted`, a rule that must catch it, and a seed with which it does.
///
/// A change of the product can change what a seed does. The search then continues with the next
/// seeds. To save that time, record the seed that the test reports.
const PLANTED: [(&str, &str, u64); 9] = [
    ("forgets-requests", "TwoAnswers", 3),
    ("appends-unsynced", "Consensus", 1),
    ("votes-unsynced", "Consensus", 8),
    ("purges-early", "Ended", 8),
    ("snapshots-misdated", "Replicas", 15),
    ("forgets-answers", "TwoAnswers", 1),
    ("hides-stalls", "Liveness", 3522),
    ("hides-stalls", "Honesty", 3522),
    ("drops-records", "Unaudited", 1),
];
/// The rarest bug shows in about one of 40 worlds, so this many miss it once in 25,000 searches.
const PLANTED_SEEDS_MAX: &str = "400";

fn run(program: &Path, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output =
        output.unwrap_or_else(|error| panic!("{}: {error}; run `cargo xtask test`", program.display()));
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "pi-sim {}", arguments.join(" "));
    stdout
}

/// Debugging a failure means rerunning its seed with logs, possibly next to other runs.
#[test]
fn a_seed_is_deterministic_regardless_of_logging_and_concurrency() {
    // Seed 7 has full load. Seed 6 has slow disks, whose syncs run on threads. Seed 11 has
    // kubelets, which use real files and sockets.
    for (seed, copies) in [("7", 5), ("6", 1), ("11", 1)] {
        let start = |log: Option<&str>| {
            let mut one = Command::new(bin_dir().unwrap().join("pi-sim"));
            one.args(["--one", seed, "--time", "1"])
                .env_remove("PI_LOG")
                .envs(log.map(|log| ("PI_LOG", log)));
            one.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
        };
        let logs = std::iter::repeat_n(None, copies).chain([Some("info"), Some("off")]);
        let runs: Vec<_> = logs.map(start).collect();

        let stdout = runs.into_iter().map(|run| {
            let output = run.wait_with_output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
            String::from_utf8(output.stdout).unwrap()
        });
        assert_eq!(stdout.collect::<BTreeSet<_>>().len(), 1, "all runs of seed {seed} must be identical");
    }
}

#[test]
fn guarantees_hold_in_random_worlds() {
    let first_seed = pi_test_report::seed(1).to_string();
    let stdout = run(&bin_dir().unwrap().join("pi-sim"), &["--first-seed", &first_seed, "--seeds", SEEDS]);
    assert!(stdout.lines().last().is_some_and(|line| line.starts_with("sim: passed; ")));

    // The minimums of these rare situations apply only to longer runs.
    if first_seed == "1" {
        for situation in ["PowerCutInSync", "ResizedAmidFaults", "MachineLost"] {
            assert!(stdout.contains(situation), "no world has reached {situation}");
        }
    }
}

#[test]
fn every_planted_bug_is_caught() {
    let program = bin_dir().unwrap().join("pi-sim");
    let help = run(&program, &["--help"]).split_whitespace().collect::<String>();
    let mut tested = PLANTED.map(|(bug, ..)| bug).to_vec();
    tested.dedup();
    assert!(help.contains(&format!("values:{}]", tested.join(","))), "PLANTED must list every bug");

    for (bug, rule, recorded) in PLANTED {
        let first_seed = pi_test_report::seed(recorded).to_string();
        let mut search = vec!["--first-seed", &first_seed, "--seeds", PLANTED_SEEDS_MAX];
        if first_seed == recorded.to_string() {
            // This seed catches the bug, so a second job would be wasted.
            search.push("--jobs=1");
        }
        let stdout = run(&program, &[&["--planted", bug, "--caught-as", rule][..], &search].concat());

        let (_, verdict) = stdout.split_once("caught by seed ").unwrap();
        let (seed, _) = verdict.split_once(',').unwrap();
        if seed != first_seed {
            pi_test_report::note(&format!("{rule} catches {bug} with the seed {seed}"));
        }
    }
}

/// The times that the documents promise. They are simulated, so they hold on any machine.
mod promised_times {
    use std::fmt::Debug;
    use std::ops::RangeBounds;

    use super::{bin_dir, run};

    /// Runs a scenario, and checks that each of its `steps` took a time within `bounds_ms`. Returns
    /// the shortest time.
    fn check(scenario: &str, steps: usize, bounds_ms: impl RangeBounds<u64> + Debug) -> u64 {
        let stdout = run(&bin_dir().unwrap().join("pi-sim"), &["--one", "1", "--scenario", scenario]);
        let lines: Vec<_> = stdout.lines().filter_map(|line| line.split_once(" ms: ")).collect();
        assert_eq!(lines.len(), steps, "{stdout}");

        let mut shortest_ms = u64::MAX;
        for (time_ms, step) in lines {
            let time_ms = time_ms.parse().unwrap();
            assert!(bounds_ms.contains(&time_ms), "{step}: {time_ms} ms, expected {bounds_ms:?}");
            shortest_ms = shortest_ms.min(time_ms);
        }
        shortest_ms
    }

    /// The followers notice the closed connections, and wait for no election timeout.
    #[test]
    fn writes_wait_at_most_60_ms_for_a_killed_leader() {
        check("killed-leader", 3, ..=60);
    }

    /// The followers wait for one election timeout, and for a second one after a split vote.
    #[test]
    fn writes_wait_600_ms_for_a_frozen_leader_and_at_most_one_more_election() {
        let shortest_ms = check("frozen-leader", 2, ..=1_200);
        assert!(shortest_ms <= 600, "{shortest_ms} ms");
    }

    /// The leader hands over before it stops, so no election timeout passes.
    #[test]
    fn writes_wait_at_most_80_ms_during_a_rolling_restart() {
        check("rolling-restart", 5, ..=80);
    }

    /// The only wait is for the hand-over by a leader that is removed.
    #[test]
    fn writes_wait_at_most_80_ms_while_nodes_are_added_removed_and_replaced() {
        check("changed-members", 3, ..=80);
    }

    #[test]
    fn a_node_can_join_again_if_the_leader_died_before_it_committed_the_join() {
        check("lost-join", 1, ..=15_000);
    }

    /// The only wait is for the hand-over by the leader that restarts at the end.
    #[test]
    fn writes_wait_at_most_80_ms_while_certificates_and_the_ca_are_replaced() {
        check("replaced-certificates", 4, ..=80);
    }

    #[test]
    fn every_waiting_pod_is_pulled_within_a_second_of_its_secrets_creation() {
        check("waiting-pod", 6, ..1_000);
    }

    /// Promised in `docs/operating/kubernetes-sync.md`.
    #[test]
    fn sync_writes_every_change_to_kubernetes_within_a_second() {
        check("synced-secret", 7, ..1_000);
    }

    /// Promised in `docs/internals/threat-model.md`.
    #[test]
    fn watches_end_within_a_second_of_their_credentials_revocation() {
        check("revoked-credential", 3, ..1_000);
    }

    /// The time includes an election, and at most 2 s of waiting for the other region. The scenario
    /// also checks that no revoked key is served, and that an ordinary election starts no hold.
    #[test]
    fn a_returned_region_serves_within_5_s_and_never_a_revoked_key() {
        check("returned-region", 5, ..=5_000);
    }

    // `docs/operating/sizing.md` states the bounds of the next eight tests.

    #[test]
    fn another_node_serves_within_5_s_when_the_leaders_disk_hangs() {
        check("hanging-leader", 4, ..=5_000);
    }

    /// The scenario also checks that the follower does not count as redundancy.
    #[test]
    fn no_request_waits_for_a_follower_whose_disk_hangs() {
        check("hanging-follower", 1, ..=80);
    }

    #[test]
    fn a_killed_leader_is_replaced_within_10_s_with_syncs_of_500_ms() {
        check("slow-disks", 3, ..=10_000);
    }

    /// The scenario also checks that there is no election after the first 10 s.
    #[test]
    fn every_request_is_served_with_300_ms_of_round_trip_between_nodes() {
        check("slow-links", 1, 240..=2_000);
    }

    /// The scenario also checks that each new leader stays.
    #[test]
    fn a_new_leader_with_a_full_log_serves_within_3_s_on_slow_links() {
        check("full-log", 2, 240..=3_000);
    }

    #[test]
    fn every_request_is_served_by_nodes_that_run_a_fifth_of_the_time() {
        check("starved-nodes", 1, 80..=2_000);
    }

    #[test]
    fn a_gateway_serves_a_region_that_is_500_ms_away() {
        check("far-gateway", 1, 400..=2_000);
    }

    /// The scenario also checks that leadership does not move.
    #[test]
    fn no_request_waits_because_another_gateway_has_bad_links() {
        check("bad-gateway", 2, ..=80);
    }

    #[test]
    fn a_leader_that_is_far_from_the_other_nodes_hands_over_within_15_s() {
        check("far-leader", 1, ..=15_000);
    }

    #[test]
    fn a_leader_whose_links_all_count_as_down_hands_over_within_15_s() {
        check("lossy-leader", 1, ..=15_000);
    }

    /// The node waits 1 s for peers whose links are down. A gateway's default deadline is 10 s.
    #[test]
    fn the_status_of_an_isolated_node_arrives_within_the_gateways_deadline() {
        check("isolated-nodes", 1, ..=1_100);
    }

    /// The scenario sets `limits.deadline_max_ms` to 300.
    #[test]
    fn the_gateway_ends_an_unanswered_watch_at_its_maximum_deadline() {
        check("unanswered-watch", 1, 300..320);
    }

    /// A change gives up at most a retry delay and two rounds of its gateways before its deadline.
    #[test]
    fn a_change_in_a_region_that_is_down_ends_with_nothing_changed() {
        check("down-region", 2, ..=1_200);
    }
}
