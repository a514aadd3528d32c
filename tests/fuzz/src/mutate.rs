//! Mutates inputs: byte edits, splices, and insertions of protobuf fields, numbers and dictionary
//! tokens.

use rand::Rng;
use rand::rngs::StdRng;

/// Maximum input size. Listeners accept 256 KiB, but larger inputs reach no new code.
pub const INPUT_BYTES_MAX: usize = 16 * 1024;

/// Boundary values, protobuf tags and delimiters.
const INTERESTING_BYTES: &[u8] =
    &[0, 1, 2, 0x0a, 0x12, 0x1a, 0x7f, 0x80, 0xff, b'"', b'\\', b'{', b'}', b'\n', b'.', b'=', b':'];
/// Boundary values for varints and decimal numbers.
const INTERESTING_NUMBERS: &[u64] = &[
    0,
    1,
    127,
    128,
    255,
    256,
    4_096,
    4_097,
    65_535,
    1 << 31,
    u32::MAX as u64,
    i64::MAX as u64,
    1 << 63,
    u64::MAX,
];

/// Changes `input` in one to four places; `other` is another member of the corpus.
pub fn mutate(input: &mut Vec<u8>, other: &[u8], words: &[&[u8]], rng: &mut StdRng) {
    for _ in 0..rng.random_range(1..=4) {
        once(input, other, words, rng);
        input.truncate(INPUT_BYTES_MAX);
    }
}

fn once(input: &mut Vec<u8>, other: &[u8], words: &[&[u8]], rng: &mut StdRng) {
    let at = rng.random_range(0..=input.len());
    match rng.random_range(0..13) {
        0 => change(input, at, |byte| *byte ^= 1 << rng.random_range(0..8)),
        1 => change(input, at, |byte| *byte = rng.random()),
        2 => change(input, at, |byte| *byte = pick(INTERESTING_BYTES, rng)),
        3 => change(input, at, |byte| *byte = byte.wrapping_add(if rng.random() { 1 } else { u8::MAX })),
        4 => _ = input.splice(at..at, [pick(INTERESTING_BYTES, rng)]),
        5 => {
            let end = (at + rng.random_range(1..=8)).min(input.len());
            input.drain(at..end);
        }
        // Repeat a slice, to produce lists, repeated fields and duplicate keys.
        6 => {
            let end = (at + rng.random_range(1..=64)).min(input.len());
            let part = input[at..end].repeat(if rng.random_ratio(1, 8) { 100 } else { 1 });
            _ = input.splice(end..end, part);
        }
        7 => input.truncate(at),
        8 => {
            let from = rng.random_range(0..=other.len());
            let to = rng.random_range(from..=other.len());
            let end = (at + rng.random_range(0..=to - from)).min(input.len());
            _ = input.splice(at..end, other[from..to].iter().copied());
        }
        9 => _ = input.splice(at..at, varint(pick(INTERESTING_NUMBERS, rng))),
        // Insert a protobuf field with a random number, wire type and length.
        10 => {
            let tag = rng.random_range(0..40_u64) << 3 | rng.random_range(0..6);
            let mut field = varint(tag);
            field.extend(varint(rng.random_range(0..300)));
            field.extend_from_slice(&other[..other.len().min(rng.random_range(0..32))]);
            _ = input.splice(at..at, field);
        }
        11 => {
            let number = pick(INTERESTING_NUMBERS, rng);
            let text = if rng.random() { number.to_string() } else { format!("-{number}") };
            let end = at + input[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            _ = input.splice(at..end, text.into_bytes());
        }
        _ if words.is_empty() => {}
        _ => _ = input.splice(at..at, pick(words, rng).iter().copied()),
    }
}

fn change(input: &mut [u8], at: usize, how: impl FnOnce(&mut u8)) {
    if let Some(byte) = input.get_mut(at) {
        how(byte);
    }
}

fn pick<T: Copy>(from: &[T], rng: &mut StdRng) -> T {
    from[rng.random_range(0..from.len())]
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}
