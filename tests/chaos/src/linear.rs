//! Checks the linearizability of one tenant in one region: some sequential order of the operations
//! must respect real time and produce every response in the model.
//!
//! This is Wing and Gong's backtracking search with Lowe's memoization of (linearized operations,
//! state). It ignores revisions and feeds, so it is independent of [`crate::oracle`].
//!
//! - Reads and refusals that match the state are taken greedily. They change nothing, so this
//!   excludes no order.
//! - An operation with an unknown outcome may take effect at any time after its start, or never. It
//!   is tried last.
//! - The search has a step limit. Reaching it fails the check.

use std::collections::HashSet;

use crate::history::{OpId, Operation, Outcome};
use crate::model::Secrets;

/// Maximum number of operations per tenant.
pub const OPERATIONS_MAX: usize = 512;
/// The step limit: a few seconds, and far more than 200 operations need.
pub const STEPS_MAX: usize = 3_000_000;

/// Why there is no order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoOrder {
    /// The search was exhaustive.
    None {
        /// Length of the longest valid prefix.
        longest: usize,
        /// The candidates that could not follow that prefix.
        stuck: Vec<OpId>,
    },
    /// The search reached this step limit.
    Undecided(usize),
    /// More operations than [`OPERATIONS_MAX`].
    TooMany(usize),
}

/// Bit set of the linearized operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Done([u64; OPERATIONS_MAX / 64]);

impl Done {
    fn has(&self, at: usize) -> bool {
        self.0[at / 64] & (1 << (at % 64)) != 0
    }

    fn with(mut self, at: usize) -> Self {
        self.0[at / 64] |= 1 << (at % 64);
        self
    }
}

/// A frame of the search stack.
struct Step {
    done: Done,
    count: usize,
    secrets: Secrets,
    /// Remaining candidates, tried from the back.
    untried: Vec<usize>,
}

/// Searches for a linearization of a tenant's operations.
///
/// # Errors
/// No order exists, or the search exceeded `steps_max` steps.
pub fn check(operations: &[Operation], steps_max: usize) -> Result<(), NoOrder> {
    // Operations that were never applied and unanswered reads constrain nothing.
    let is_relevant = |it: &&Operation| match it.outcome {
        Outcome::Answered(_) => true,
        Outcome::Nothing => false,
        Outcome::Open => it.ask.mutates(),
    };
    let mut all: Vec<&Operation> = operations.iter().filter(is_relevant).collect();
    all.sort_by_key(|it| (it.invoked_us, it.id));
    if all.len() > OPERATIONS_MAX {
        return Err(NoOrder::TooMany(all.len()));
    }
    let answered = all.iter().filter(|it| it.outcome != Outcome::Open).count();
    let mut seen: HashSet<(Done, Secrets)> = HashSet::new();
    let (mut longest, mut stuck) = (0, Vec::new());
    let mut path = vec![step(&all, Done::default(), 0, Secrets::default())];
    let mut steps = 0;
    while let Some(here) = path.last_mut() {
        if here.count == answered {
            return Ok(());
        }
        if here.count >= longest {
            longest = here.count;
            stuck = candidates(&all, &here.done).into_iter().map(|at| all[at].id).collect();
        }
        let Some(at) = here.untried.pop() else {
            path.pop();
            continue;
        };
        steps += 1;
        if steps > steps_max {
            return Err(NoOrder::Undecided(steps_max));
        }
        let (operation, done) = (all[at], here.done.with(at));
        let next = match &operation.outcome {
            Outcome::Answered(response) => here.secrets.explains(operation.id, &operation.ask, response),
            // An unanswered operation that would be refused here has no effect, so skip it.
            _ => here.secrets.after(operation.id, &operation.ask).ok(),
        };
        let Some(next) = next else { continue };
        let count = here.count + usize::from(operation.outcome != Outcome::Open);
        if seen.insert((done, next.clone())) {
            path.push(step(&all, done, count, next));
        }
    }
    stuck.sort_unstable();
    Err(NoOrder::None { longest, stuck })
}

/// Linearizes every candidate that leaves the state unchanged, then lists the other candidates.
fn step(all: &[&Operation], mut done: Done, mut count: usize, secrets: Secrets) -> Step {
    loop {
        let next = candidates(all, &done);
        let idle = next.iter().copied().find(|at| {
            let operation = all[*at];
            let Outcome::Answered(response) = &operation.outcome else { return false };
            secrets.explains(operation.id, &operation.ask, response).is_some_and(|next| next == secrets)
        });
        match idle {
            Some(at) => (done, count) = (done.with(at), count + 1),
            None => {
                let mut untried = next;
                // Candidates are popped: earliest response first, unanswered operations last.
                untried.sort_by_key(|at| std::cmp::Reverse((all[*at].returned_us, *at)));
                return Step { done, count, secrets, untried };
            }
        }
    }
}

/// The remaining operations that started before the earliest remaining one returned.
fn candidates(all: &[&Operation], done: &Done) -> Vec<usize> {
    let mut found = Vec::new();
    let mut first_end = u64::MAX;
    for (at, operation) in all.iter().enumerate().filter(|(at, _)| !done.has(*at)) {
        if operation.invoked_us > first_end {
            break;
        }
        first_end = first_end.min(operation.returned_us);
        found.push(at);
    }
    found
}
