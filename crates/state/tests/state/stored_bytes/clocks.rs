//! Long logs with wrong clocks, retries and full request tables. A running hash pins every answer
//! and write, because nodes of different versions must evict and refuse at the same entries.

use std::collections::BTreeMap;

use pi_state::memory::MemoryState;
use pi_state::{Caller, Command, CommandKind as Kind, Outcome, Txn, check};
use pi_types::limits::REQUESTS_PER_TENANT_MAX;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::support::{EPOCH_MS, command, request_id};
use crate::{assert_golden, variant};

const DAY_MS: i64 = 86_400_000;

#[test]
fn wrong_clocks_give_the_same_answers_and_bytes_as_in_earlier_versions() {
    let lines = (0..24).map(jumping_clocks).chain([5, 6].map(full_table));
    assert_golden("clocks.txt", &lines.collect::<Vec<_>>());
}

/// Starts with the oldest log format and raises it on the way.
fn jumping_clocks(seed: u64) -> String {
    let mut draws = seed << 32;
    let mut below = |bound: usize| {
        draws += 1;
        (xxh3_64(&draws.to_be_bytes()) % bound as u64) as usize
    };
    let skews_ms = [0, 0, 0, 0, 60_000, 60_001, -600_000, -600_001, 601_001, 3_600_000, DAY_MS, -DAY_MS];
    let (mut log, mut sent) = (Log::default(), Vec::<Command>::new());
    let (mut true_ms, mut skew_ms) = (EPOCH_MS, 0);
    for number in 0..1_000 {
        true_ms += [0, 0, 1, 1_000, 20_000][below(5)];
        if below(20) == 0 {
            skew_ms = skews_ms[below(skews_ms.len())];
        }
        let time_ms = true_ms + skew_ms;
        let client_ms = time_ms + if below(4) == 0 { skews_ms[below(skews_ms.len())] } else { 0 };
        let new = set_quota(client_ms, number);
        let earlier = sent.iter().rev().nth(below(100)).unwrap_or(&new).clone();
        let next = match below(20) {
            0 => Command { kind: Kind::RaiseFormat { format: 3 + below(5) as u32 }, ..new },
            1 | 2 => {
                let kind = Kind::AuditHead { node_id: 1, sequence: number, hash: [1; 32] };
                Command { caller: Caller::Node, kind, ..new }
            }
            3..=6 => Command { kind: Kind::ReserveNode { above: 0 }, ..new },
            7 => Command { kind: Kind::RaiseFormat { format: 1 }, ..earlier },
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
    let phases = [
        (1, 1),
        (60_000, u64::from(REQUESTS_PER_TENANT_MAX) - 21),
        (60_001, 10),
        (600_001, 20),
        // The first request becomes too old.
        (600_002, 20),
        // The clocks go back, so the requests from 60,001 on are too far ahead.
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
        let mut txn = Txn::begin(&self.state).unwrap();
        for mut command in commands {
            command.tenant = command.tenant.filter(|_| !command.kind.is_region_wide());
            self.index += 1;
            let response = txn.apply(self.index, &command).unwrap();
            self.hash.update(&minicbor::to_vec((&response, response.replayed)).unwrap());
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
