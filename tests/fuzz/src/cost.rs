//! Searches for the valid input that costs a node the most, relative to an ordinary one.
//!
//! The search mutates *templates*, because a costly input repeats something up to a size limit. In
//! a template, `|` separates the fields of a request. Each field repeats its `<unit>` until it has
//! its size, and `#` in a unit is the number of the repetition.
//!
//! `content.rs` and `transport.rs` have the cases.

mod content;
mod mutate;
mod transport;

use std::hint::black_box;
use std::time::{Duration, Instant};

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::mutate::mutate;

/// A request may cost this many times as much as an ordinary one.
pub const RATIO_MAX: f64 = 10.0;
/// The sizes of fields that are searched. A fixed budget matters most to a small request.
const SIZES: [usize; 3] = [512, 4_096, 256 * 1024];
/// Longer templates only slow the search.
const TEMPLATE_BYTES_MAX: usize = 1_024;

/// A node's work for one request. Returns whether the request is valid.
type Work = Box<dyn Fn() -> bool>;

/// The work of some RPCs that depends on their input.
pub struct Case {
    /// The name on the command line.
    pub name: &'static str,
    /// The most bytes of each field.
    limits: &'static [usize],
    /// Does what precedes the request, such as storing secrets or signing a token.
    prepare: fn(Vec<String>) -> Work,
    /// The template of an ordinary input, followed by those that are or were costly.
    pub templates: &'static [&'static str],
    /// A dictionary of tokens to insert into templates.
    words: &'static [&'static [u8]],
}

/// Every case.
pub fn all() -> impl Iterator<Item = &'static Case> {
    content::CASES.iter().chain(&transport::CASES)
}

/// When a search stops.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// After this many inputs, so that a seed checks the same inputs on every machine.
    Inputs(u64),
    /// After this time.
    Time(Duration),
}

impl Limit {
    fn is_reached(self, mutated: u64, begun: Instant) -> bool {
        match self {
            Self::Inputs(inputs) => mutated >= inputs,
            Self::Time(time) => begun.elapsed() >= time,
        }
    }
}

/// The result of a search.
pub struct Costliest {
    /// The template of the input.
    pub template: String,
    /// The time of its checks.
    pub time: Duration,
    /// The time of the ordinary input's checks.
    pub ordinary: Duration,
    /// The ratio of the two requests. Each also pays for one signature check, which stands for the
    /// work that is the same for all requests.
    pub ratio: f64,
}

impl Case {
    /// The sizes to search, up to the case's limit.
    pub fn sizes(&self) -> Vec<usize> {
        let limit = self.limits.iter().copied().max().unwrap_or_default();
        let mut sizes: Vec<_> = SIZES.iter().map(|size| limit.min(*size)).collect();
        sizes.dedup();
        sizes
    }

    /// The work for a template with fields of `size` bytes. `None` unless that is a valid request.
    pub fn work(&self, template: &str, size: usize) -> Option<Work> {
        let fields = template.splitn(self.limits.len(), '|').zip(self.limits);
        let fields: Vec<_> =
            fields.map(|(field, limit)| expand(field, size.min(*limit))).collect::<Option<_>>()?;
        let work = (fields.len() == self.limits.len()).then(|| (self.prepare)(fields))?;
        work().then_some(work)
    }

    /// Searches for the slowest valid input of one size.
    pub fn search(&self, size: usize, seed: u64, limit: Limit) -> Costliest {
        let time = |template: &str, runs| self.work(template, size).map(|work| shortest_time(&work, runs));
        // Other processes only add time. So a template that seems slower is measured again.
        let exceeds = |template: &str, record| {
            time(template, 1).filter(|time| *time > record).and_then(|_| time(template, 5))
        };
        let found = climb(self.templates, self.words, seed, limit, exceeds);

        let final_time = |template: &str| time(template, 50).expect("the template is valid");
        let measured = found.into_iter().map(|template| (final_time(&template), template));
        let (time, template) = measured.max().expect("a case has templates");
        let (ordinary, fixed) = (final_time(self.templates[0]), signature_time());
        Costliest { template, time, ordinary, ratio: (fixed + time).div_duration_f64(fixed + ordinary) }
    }
}

/// Replaces each template by mutations that cost more. `cost` gets a template and the cost to beat.
/// It returns `None` for an invalid template, and may do so for a cheaper one.
fn climb<C: Copy + Default + Ord>(
    templates: &[&str],
    words: &[&[u8]],
    seed: u64,
    limit: Limit,
    cost: impl Fn(&str, C) -> Option<C>,
) -> Vec<String> {
    let start = |template: &&str| (cost(template, C::default()).unwrap_or_default(), (*template).to_owned());
    let mut best: Vec<_> = templates.iter().map(start).collect();

    let (mut rng, begun) = (StdRng::seed_from_u64(seed), Instant::now());
    for _ in (0..).take_while(|mutated| !limit.is_reached(*mutated, begun)) {
        let [at, other] = [(); 2].map(|()| rng.random_range(0..best.len()));
        let Some(template) = mutated(&best[at].1, &best[other].1, words, &mut rng) else { continue };
        if let Some(cost) = cost(&template, best[at].0).filter(|cost| *cost > best[at].0) {
            best[at] = (cost, template);
        }
    }
    best.into_iter().map(|(_, template)| template).collect()
}

/// Mutates one piece between two markers, which keeps most of a template's syntax.
fn mutated(template: &str, other: &str, words: &[&[u8]], rng: &mut StdRng) -> Option<String> {
    let ends = template.match_indices(['<', '>', '|']).map(|(at, _)| at).chain([template.len()]);
    let ends: Vec<_> = ends.collect();
    let number = rng.random_range(0..ends.len());
    let (from, to) = (number.checked_sub(1).map_or(0, |before| ends[before] + 1), ends[number]);

    let mut piece = template.as_bytes()[from..to].to_vec();
    mutate(&mut piece, other.as_bytes(), words, rng);
    let template = [&template[..from], str::from_utf8(&piece).ok()?, &template[to..]].concat();
    (template.len() <= TEMPLATE_BYTES_MAX).then_some(template)
}

/// Repeats a field's unit as often as `bytes` allow. `None` if the rest is already too long.
fn expand(field: &str, bytes: usize) -> Option<String> {
    let (head, rest) = field.split_once('<').unwrap_or((field, ""));
    let (unit, tail) = rest.split_once('>').unwrap_or((rest, ""));
    let end = bytes.checked_sub(tail.len()).filter(|end| *end >= head.len())?;

    let mut text = head.to_owned();
    for number in 0.. {
        let unit = unit.replace('#', &format!("{number:x}"));
        if unit.is_empty() || text.len() + unit.len() > end {
            break;
        }
        text += &unit;
    }
    Some(text + tail)
}

fn shortest_time(work: &dyn Fn() -> bool, runs: usize) -> Duration {
    let time = |_| {
        let begun = Instant::now();
        black_box(work());
        begun.elapsed()
    };
    (0..runs).map(time).min().unwrap_or_default()
}

/// The time to verify an Ed25519 signature, as for a token that the node has not seen before.
fn signature_time() -> Duration {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("a seed");
    let (key, signature) = (UnparsedPublicKey::new(&ED25519, pair.public_key()), pair.sign(b"token"));
    shortest_time(&|| key.verify(b"token", signature.as_ref()).is_ok(), 50)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_repeats_its_numbered_unit_up_to_its_size() {
        assert_eq!(expand("[<#,>9]", 10).as_deref(), Some("[0,1,2,9]"));
        assert_eq!((expand("plain", 5).as_deref(), expand("plain", 4)), (Some("plain"), None));
    }

    #[test]
    fn the_search_finds_a_valid_input_that_takes_many_more_steps() {
        // A quadratic check: it compares all pairs of list items, and refuses empty ones.
        let steps = |template: &str, _| {
            let text = expand(template, 64)?;
            (!text.split(',').any(str::is_empty)).then(|| text.split(',').count().pow(2))
        };
        let found = climb(&["<ordinary,>x"], &[b","], 1, Limit::Inputs(20_000), steps);
        assert_eq!(steps("<ordinary,>x", 0), Some(64));
        assert!(steps(&found[0], 0) > Some(5 * 64), "{found:?}");
    }

    /// A search that starts from an invalid template would find nothing, and report no cost.
    #[test]
    fn every_template_is_a_valid_request_of_every_size() {
        for case in all() {
            for (template, size) in case.templates.iter().flat_map(|it| SIZES.map(|size| (it, size))) {
                assert!(case.work(template, size).is_some(), "{} with {size} bytes: {template}", case.name);
            }
        }
    }
}
