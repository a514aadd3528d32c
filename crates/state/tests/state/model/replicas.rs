//! Applies one random sequence of commands (a *history*) to the naive reference model and to three
//! real state machines. These use one transaction per entry, per random batch, and for the whole
//! log. Answers and bytes must not depend on that grouping or on the cache.

use pi_state::memory::MemoryState;
use pi_state::{Applied, Cache, Command, Outcome, Response, Txn};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

use super::compare;
use super::coverage::{Before, Coverage};
use super::naive::Model;
use super::propose::Proposer;
use super::step::History;

/// Comparing all queries is slow, so it happens only once per this many entries, and at the end.
const ENTRIES_PER_COMPARISON: u64 = 100;

pub fn check(history: &History, coverage: &mut Coverage) -> TestCaseResult {
    let keeps_history = history.format >= pi_state::PAYLOAD_HISTORY;
    let mut model = Model { log_format: history.format, keeps_history, ..Model::default() };
    let mut proposer = Proposer::default();
    let mut single = Replica::new(history.format);
    let mut answers = Vec::new();

    for (index, entry) in (1..).zip(&history.entries) {
        let command = proposer.propose(entry, &model);
        let before = Before::read(&model, command);
        let expected = model.apply(index, command);

        // An empty cache, as if the node restarted before each entry.
        single.cache = Cache::default();
        let applied = single.apply(std::slice::from_ref(command));
        let answer = single.answers.last().expect("one answer per command");
        prop_assert_eq!(answer, &expected, "replica (left) and model at entry {}: {:?}", index, command);
        check_effects(&applied, &model, index, &expected)?;
        if index % ENTRIES_PER_COMPARISON == 1 {
            compare::everything(&single.state, &model)?;
        }

        coverage.record(&before, command, &expected, &model);
        answers.push(expected);
    }
    compare::everything(&single.state, &model)?;

    // These two replicas keep their caches.
    for batch_sizes in [history.batch_sizes.as_slice(), &[usize::MAX]] {
        let mut batched = Replica::new(history.format);
        batched.apply_in_batches(&proposer.log, batch_sizes);
        prop_assert!(batched.state == single.state, "batches of {:?} write other bytes", batch_sizes);
        prop_assert!(batched.answers == answers, "batches of {:?} get other answers", batch_sizes);
    }
    Ok(())
}

/// Checks the header, and the changes that a transaction of one entry reports to its node.
fn check_effects(applied: &Applied, model: &Model, index: u64, answer: &Response) -> TestCaseResult {
    prop_assert_eq!(applied.header.log_time_ms, model.requests.log_time_ms, "log time at entry {}", index);

    let with_changed_pod = model
        .tenants
        .iter()
        .filter(|(_, tenant)| tenant.pods.feed.back().is_some_and(|change| change.revision == index));
    let with_changed_pod: Vec<_> = with_changed_pod.map(|(id, _)| id.as_str()).collect();
    prop_assert_eq!(applied.pods.iter().map(|pod| pod.tenant.as_str()).collect::<Vec<_>>(), with_changed_pod);

    let with_changed_secret = model
        .tenants
        .iter()
        .filter(|(_, tenant)| tenant.feed.back().is_some_and(|change| change.revision == index));
    let with_changed_secret: Vec<_> = with_changed_secret.map(|(id, _)| id.as_str()).collect();
    prop_assert_eq!(Vec::from_iter(applied.secrets.iter().map(|it| it.tenant.as_str())), with_changed_secret);

    let credentials = match &answer.outcome {
        _ if answer.replayed => Vec::new(),
        Outcome::CredentialSet { credential, changed: true } | Outcome::CredentialDeleted { credential } => {
            vec![credential.access_key_id]
        }
        _ => Vec::new(),
    };
    prop_assert_eq!(&applied.credentials, &credentials);
    Ok(())
}

struct Replica {
    state: MemoryState,
    cache: Cache,
    answers: Vec<Response>,
}

impl Replica {
    fn new(log_format: u32) -> Self {
        let mut state = MemoryState::new();
        let mut txn = Txn::begin(&state).expect("a readable state");
        txn.begin_with_format(log_format);
        let applied = txn.finish().expect("a readable state");
        state.apply_ops(&applied.ops);
        Self { state, cache: Cache::default(), answers: Vec::new() }
    }

    /// Applies the next entries of the log in one transaction.
    fn apply(&mut self, commands: &[Command]) -> Applied {
        let cache = std::mem::take(&mut self.cache);
        let mut txn = Txn::begin_with(&self.state, cache).expect("a readable state");
        for command in commands {
            let index = self.answers.len() as u64 + 1;
            self.answers.push(txn.apply(index, command).expect("commands are refused, never failed"));
        }

        let mut applied = txn.finish().expect("a readable state");
        self.state.apply_ops(&applied.ops);
        self.cache = std::mem::take(&mut applied.cache);
        applied
    }

    fn apply_in_batches(&mut self, mut log: &[Command], sizes: &[usize]) {
        for size in sizes.iter().cycle() {
            if log.is_empty() {
                break;
            }
            let (batch, rest) = log.split_at(log.len().min(*size));
            self.apply(batch);
            log = rest;
        }
    }
}
