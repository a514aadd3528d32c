//! Mutates the text of a template, for the search in [`super`].

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// Boundary values of decimal numbers.
const NUMBERS: [u64; 6] = [0, 255, 4_096, 65_535, u32::MAX as u64, u64::MAX];

/// Changes `text` in one to four places. `other` is another template.
pub(super) fn mutate(text: &mut Vec<u8>, other: &[u8], words: &[&[u8]], rng: &mut StdRng) {
    for _ in 0..rng.random_range(1..=4) {
        // Replace a range: an empty one to insert, a single byte, or a longer one.
        let from = rng.random_range(0..=text.len());
        let length = [0, 1, rng.random_range(2..=64)][rng.random_range(0..3)];
        let range = from..text.len().min(from + length);

        let replacement = replacement(&text[range.clone()], other, words, rng);
        text.splice(range, replacement);
    }
}

fn replacement(old: &[u8], other: &[u8], words: &[&[u8]], rng: &mut StdRng) -> Vec<u8> {
    match rng.random_range(0..7) {
        0 => Vec::new(),
        1 => vec![rng.random_range(0..0x80)],
        2 => old.repeat(2),
        3 => old.repeat(100),
        4 => NUMBERS[rng.random_range(0..NUMBERS.len())].to_string().into_bytes(),
        5 => {
            let from = rng.random_range(0..=other.len());
            other[from..rng.random_range(from..=other.len())].to_vec()
        }
        _ => words.choose(rng).copied().unwrap_or_default().to_vec(),
    }
}
