//! Long logs with wrong clocks, retries and full request tables. A running hash pins every answer
//! and write, because nodes of different versions must evict and refuse at the same entries.
//!
//! To find the first entry that differs, run the test with `PRINT_ENTRIES=1` and `--nocapture` in
//! both versions, and compare the outputs.
//!
//! The region stores each answer for retries, in a *table* of limited size per tenant. It accepts
//! only request ids whose time is in a *window* around its own (`src/apply/requests.rs`).

use std::collections::BTreeMap;

use pi_state::memory::MemoryState;
use pi_state::{CLOCKS_MAY_GO_BACK, Caller, Command, CommandKind as Kind, Outcome, Txn, check};
use pi_types::limits::{REQUEST_AGE_MS_MAX, REQUEST_AHEAD_MS_MAX, REQUESTS_PER_TENANT_MAX};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{assert_golden, variant};
use crate::support::{EPOCH_MS, command, request_id};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// How long an expired request waits before eviction starts.
const EVICTION_DELAY_MS: i64 = 1_000;

const LOGS: u64 = 24;
const ENTRIES_PER_LOG: u64 = 1_000;
const PAUSES_MS: [i64; 5] = [0, 0, 1, 1_000, 20_000];
/// Errors of a clock: none, at the edges of the window, and far outside it.
const SKEWS_MS: [i64; 12] = [
    0,
    0,
    0,
    0,
    REQUEST_AHEAD_MS_MAX,
    REQUEST_AHEAD_MS_MAX + 1,
    -REQUEST_AGE_MS_MAX,
    -REQUEST_AGE_MS_MAX - 1,
    REQUEST_AGE_MS_MAX + EVICTION_DELAY_MS + 1,
    HOUR_MS,
    DAY_MS,
    -DAY_MS,
];
/// On average, the proposer's clock jumps once per this many entries.
const ENTRIES_PER_JUMP: usize = 20;
/// On average, one client in this many has a skew of its own.
const CLIENTS_PER_SKEW: usize = 4;
/// A retry repeats one of this many latest commands.
const RETRY_DISTANCE: usize = 100;
const RAISED_FORMATS: [u32; 5] = [3, 4, 5, 6, 7];

#[test]
fn wrong_clocks_give_the_same_answers_and_bytes_as_in_earlier_versions() {
    let full_tables = [CLOCKS_MAY_GO_BACK - 1, CLOCKS_MAY_GO_BACK].map(full_table);
    let lines = (0..LOGS).map(jumping_clocks).chain(full_tables);
    assert_golden("clocks.txt", &lines.collect::<Vec<_>>());
}

/// Random numbers that are equal in every version. The stored hashes depend on the order of draws.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 += 1;
        (xxh3_64(&self.0.to_be_bytes()) % bound as u64) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }
}

/// Starts with the oldest log format and raises it on the way.
fn jumping_clocks(seed: u64) -> String {
    let mut dice = Dice(seed << 32);
    let mut log = Log::default();
    let mut sent = Vec::<Command>::new();
    let mut true_ms = EPOCH_MS;
    let mut skew_ms = 0;

    for number in 0..ENTRIES_PER_LOG {
        true_ms += dice.pick(&PAUSES_MS);
        if dice.one_in(ENTRIES_PER_JUMP) {
            skew_ms = dice.pick(&SKEWS_MS);
        }
        let time_ms = true_ms + skew_ms;
        let client_ms = time_ms + if dice.one_in(CLIENTS_PER_SKEW) { dice.pick(&SKEWS_MS) } else { 0 };

        let new = set_quota(client_ms, number);
        let earlier = sent.iter().rev().nth(dice.below(RETRY_DISTANCE)).unwrap_or(&new).clone();
        // Each number is 5 % of the commands.
        let next = match dice.below(20) {
            0 => Command { kind: Kind::RaiseFormat { format: dice.pick(&RAISED_FORMATS) }, ..new },
            // A node's own command, which is not remembered.
            1 | 2 => {
                let kind = Kind::AuditHead { node_id: 1, sequence: number, hash: [1; 32] };
                Command { caller: Caller::Node, kind, ..new }
            }
            3..=6 => Command { kind: Kind::ReserveNode { above: 0 }, ..new },
            // An earlier request id, reused for another command.
            7 => Command { kind: Kind::RaiseFormat { format: 1 }, ..earlier },
            // A retry.
            8..=12 => earlier,
            _ => new,
        };

        log.apply([Command { time_ms, ..next.clone() }]);
        sent.push(next);
    }
    log.summary()
}

/// Fills a tenant's table, partly while the clocks are ahead, and then moves the clocks.
fn full_table(format: u32) -> String {
    let mut log = Log::default();
    log.apply([Command { kind: Kind::RaiseFormat { format }, ..set_quota(EPOCH_MS, 0) }]);

    // The time after `EPOCH_MS`, and the number of requests.
    let phases = [
        (1, 1),
        // This leaves 20 places in the table.
        (REQUEST_AHEAD_MS_MAX, u64::from(REQUESTS_PER_TENANT_MAX) - 21),
        (REQUEST_AHEAD_MS_MAX + 1, 10),
        // The table fills up while the first request is still inside the window.
        (REQUEST_AGE_MS_MAX + 1, 20),
        // The first request becomes too old.
        (REQUEST_AGE_MS_MAX + 2, 20),
        // The clocks go back, so the requests from the third phase on are too far ahead.
        (0, 40),
        (-1, 40),
        (DAY_MS, 40),
    ];
    for (offset_ms, count) in phases {
        log.apply((log.index..log.index + count).map(|number| set_quota(EPOCH_MS + offset_ms, number)));
    }
    log.summary()
}

fn set_quota(time_ms: i64, number: u64) -> Command {
    let kind = Kind::SetQuota { secrets_max: Some(number as u32 % 3), pods_max: None };
    command(time_ms, "acme", "alice", request_id(time_ms, number), kind)
}

#[derive(Default)]
struct Log {
    state: MemoryState,
    index: u64,
    hash: Xxh3,
    answers: BTreeMap<String, u32>,
}

impl Log {
    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) {
        let prints_entries = std::env::var_os("PRINT_ENTRIES").is_some();
        let mut txn = Txn::begin(&self.state).unwrap();
        for mut command in commands {
            if command.kind.is_region_wide() {
                command.tenant = None;
            }
            self.index += 1;
            let response = txn.apply(self.index, &command).unwrap();
            self.hash.update(&minicbor::to_vec((&response, response.replayed)).unwrap());
            if prints_entries {
                println!("{} {:016x} {command:?} {response:?}", self.index, self.hash.digest());
            }
            let name = match &response.outcome {
                _ if response.replayed => "Replayed".to_owned(),
                Outcome::Rejected(reject) => variant(reject),
                _ => "Ran".to_owned(),
            };
            *self.answers.entry(name).or_default() += 1;
        }
        let applied = txn.finish().unwrap();
        // The digest in the header covers all other writes.
        self.hash.update(&applied.ops.get(&[0x01][..]).cloned().flatten().unwrap_or_default());
        self.state.absorb(applied.ops);
    }

    fn summary(&self) -> String {
        check::check(&self.state).unwrap();
        format!("{:016x} {:?}", self.hash.digest(), self.answers)
    }
}
