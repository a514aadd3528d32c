//! The fuzzing loop: replays a target's corpus, then mutates inputs that produced new outcomes.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::mutate::mutate;

/// A slower input is a finding, since decoders are linear and inputs are small.
const SLOW: Duration = Duration::from_secs(2);
/// Maximum number of inputs kept for mutation. The oldest are evicted first.
const POPULATION_MAX: usize = 20_000;

/// A decoder under test.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name of the target and of its corpus directory.
    pub name: &'static str,
    /// Decodes any bytes and describes the outcome; different code paths should give different
    /// text. Panics if an invariant is violated.
    pub run: fn(&[u8]) -> String,
    /// A dictionary of tokens to insert into inputs.
    pub words: &'static [&'static [u8]],
    /// Generated initial inputs, in addition to the corpus files.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// When a run stops mutating inputs.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// After this many inputs, so that a seed checks the same inputs on every machine.
    Inputs(u64),
    /// After this time.
    Time(Duration),
}

impl Limit {
    pub(crate) fn is_reached(self, mutated: u64, begun: Instant) -> bool {
        match self {
            Self::Inputs(inputs) => mutated >= inputs,
            Self::Time(time) => begun.elapsed() >= time,
        }
    }
}

/// Statistics of a run without findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Done {
    /// Inputs run.
    pub runs: u64,
    /// Different outcomes seen.
    pub outcomes: usize,
}

/// An input that made a target panic or run too long.
#[derive(Debug, thiserror::Error)]
#[error("{target}: {what} (seed {seed}, run {run}); the input, {bytes} bytes, is in {path}", path = path.display())]
pub struct Finding {
    target: &'static str,
    what: &'static str,
    seed: u64,
    run: u64,
    bytes: usize,
    path: PathBuf,
}

/// Runs `target` up to `limit`. Saves a finding under the directory `corpus`.
///
/// # Errors
/// The first finding.
pub fn run(target: &Target, corpus: &Path, seed: u64, limit: Limit) -> Result<Done, Finding> {
    let dir = corpus.join(target.name);
    let mut population = (target.seeds)();
    population.extend(files(&dir));
    population.push(Vec::new());
    let mut session = Session { target, dir, seed, runs: 0, seen: HashSet::new() };
    for input in &population {
        session.is_new(input)?;
    }

    let mut rng = StdRng::seed_from_u64(seed);
    let begun = Instant::now();
    for _ in (0..).take_while(|mutated| !limit.is_reached(*mutated, begun)) {
        // Half of the time, mutate a recent discovery.
        let from = if rng.random() { population.len().saturating_sub(64) } else { 0 };
        let mut input = population[rng.random_range(from..population.len())].clone();
        let other = &population[rng.random_range(0..population.len())];
        mutate(&mut input, other, target.words, &mut rng);
        if session.is_new(&input)? {
            if population.len() >= POPULATION_MAX {
                population.drain(..POPULATION_MAX / 2);
            }
            population.push(input);
        }
    }
    Ok(Done { runs: session.runs, outcomes: session.seen.len() })
}

/// The files of a corpus, in the order of their names.
fn files(dir: &Path) -> Vec<Vec<u8>> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut paths: Vec<_> =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    paths.sort();
    paths.iter().filter_map(|path| std::fs::read(path).ok()).collect()
}

struct Session<'a> {
    target: &'a Target,
    dir: PathBuf,
    seed: u64,
    runs: u64,
    seen: HashSet<u64>,
}

impl Session<'_> {
    /// Runs one input and returns whether its outcome is new.
    fn is_new(&mut self, input: &[u8]) -> Result<bool, Finding> {
        self.runs += 1;
        let begun = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| (self.target.run)(input)));
        let outcome = outcome.map_err(|_| self.found("panics", input))?;
        if begun.elapsed() > SLOW {
            return Err(self.found("takes more than 2 s", input));
        }
        Ok(self.seen.insert(shape(&outcome)))
    }

    fn found(&self, what: &'static str, input: &[u8]) -> Finding {
        let path = self.dir.join(format!("regression-{:016x}", hash(input)));
        let written = std::fs::create_dir_all(&self.dir).and_then(|()| std::fs::write(&path, input));
        if let Err(error) = written {
            eprintln!("{}: cannot be written: {error}; the input is {input:?}", path.display());
        }
        let (target, seed, run, bytes) = (self.target.name, self.seed, self.runs, input.len());
        Finding { target, what, seed, run, bytes, path }
    }
}

/// Hashes an outcome without the parts that echo the input. Numbers are reduced to their digit
/// count, and quoted text to its length, capped at 3.
fn shape(outcome: &str) -> u64 {
    let mut shape = DefaultHasher::new();
    let (mut digits, mut quoted) = (0_u32, None::<u32>);
    for byte in outcome.bytes() {
        match (&mut quoted, byte) {
            (Some(length), b'"') => {
                length.hash(&mut shape);
                quoted = None;
            }
            (Some(length), _) => *length = (*length + 1).min(3),
            (None, b'"') => quoted = Some(0),
            (None, b'0'..=b'9') => digits += 1,
            (None, byte) => {
                digits.hash(&mut shape);
                digits = 0;
                byte.hash(&mut shape);
            }
        }
    }
    (digits, quoted).hash(&mut shape);
    shape.finish()
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(run: fn(&[u8]) -> String) -> Target {
        Target { name: "test", run, words: &[], seeds: || vec![b"seed".to_vec()] }
    }

    #[test]
    fn outcome_feedback_finds_a_panic_behind_eight_checks() {
        let dir = tempfile::tempdir().unwrap();
        // Eight bytes are checked in order. A random input matches with probability 2^-64.
        let target = target(|input| {
            let right = input.iter().zip(b"\x00\x7f\xff\x80{\"}\n").take_while(|(a, b)| a == b).count();
            assert!(right < 8);
            "x".repeat(right)
        });
        let finding = run(&target, dir.path(), 1, Limit::Inputs(100_000_000)).unwrap_err();
        assert_eq!(finding.what, "panics");
        // The finding was saved, so the next run replays it immediately.
        let again = run(&target, dir.path(), 2, Limit::Inputs(0)).unwrap_err();
        assert_eq!(again.path, finding.path);
    }

    #[test]
    fn outcomes_that_differ_only_in_echoed_input_are_equal() {
        assert_eq!(shape("name \"abcd\": 12 bytes"), shape("name \"wxyzz\": 99 bytes"));
        assert_ne!(shape("name: 9 bytes"), shape("name: 10 bytes"));
        assert_ne!(shape("name: no"), shape("namespace: no"));
    }
}
