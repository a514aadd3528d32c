//! The hash chain that links the lines of an audit trail.
//!
//! A line is the record's JSON object, with `seq` prepended and `prev` and `hash` appended:
//!
//! ```text
//! {"seq":17,"time":…,…,"prev":"<hash of line 16>","hash":"<hash of this line>"}
//! ```
//!
//! `hash` is BLAKE3 over the line's bytes before `","hash":`, so `b3sum` can recompute it and no
//! canonical JSON form is needed. The hash is not keyed: an attacker who can write the files can
//! rebuild the chain. To expose that, each node commits its latest hash to the Raft log.

use std::io::{self, BufRead, Read as _, Write as _};

/// The BLAKE3 hash of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hash(pub [u8; 32]);

/// Hexadecimal digits of a hash.
const HEX: usize = 64;
const PREV: &[u8] = b",\"prev\":\"";
const HASH: &[u8] = b"\",\"hash\":\"";
const END: &[u8] = b"\"}";

/// Maximum length of a line, including its newline.
pub const LINE_BYTES_MAX: usize = 16 * 1024;

impl Hash {
    fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }

    /// Parses 64 lowercase hexadecimal digits.
    pub fn from_hex(digits: &[u8]) -> Option<Self> {
        if digits.len() != HEX || digits.iter().any(u8::is_ascii_uppercase) {
            return None;
        }
        blake3::Hash::from_hex(digits).ok().map(|hash| Self(*hash.as_bytes()))
    }
}

impl std::fmt::Display for Hash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

/// The last record of a chain: its number and hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The record's number; 0 before the first.
    pub sequence: u64,
    /// The record's hash; zeros before the first.
    pub hash: Hash,
}

impl Head {
    /// The head of an empty chain.
    pub const GENESIS: Head = Head { sequence: 0, hash: Hash([0; 32]) };

    /// Appends `body` to `lines` as the next line, with a newline, and advances the head. `body`
    /// must be a non-empty JSON object.
    pub fn append(&mut self, body: &[u8], lines: &mut Vec<u8>) {
        debug_assert!(body.len() > 2 && body.starts_with(b"{") && body.ends_with(b"}"), "a JSON object");
        let start = lines.len();
        let sequence = self.sequence + 1;
        // Writing into a Vec cannot fail.
        _ = write!(lines, "{{\"seq\":{sequence},");
        lines.extend_from_slice(&body[1..body.len() - 1]);
        lines.extend_from_slice(PREV);
        push_hex(self.hash, lines);
        let hash = Hash::of(&lines[start..]);
        lines.extend_from_slice(HASH);
        push_hex(hash, lines);
        lines.extend_from_slice(END);
        lines.push(b'\n');
        *self = Self { sequence, hash };
    }

    /// Checks that `line` (without newline) continues the chain, and advances the head. After an
    /// error, the head is unchanged.
    pub fn follow(&mut self, line: &[u8]) -> Result<(), BadLine> {
        let link = Link::read(line)?;
        self.check_next(link)?;
        *self = link.head();
        Ok(())
    }

    /// Checks that `link` directly follows this head.
    pub(crate) fn check_next(self, link: Link) -> Result<(), BadLine> {
        let expected = self.sequence.saturating_add(1);
        if link.sequence != expected {
            return Err(BadLine::Sequence { found: link.sequence, expected });
        }
        if link.prev != self.hash {
            return Err(BadLine::Prev(link.sequence));
        }
        Ok(())
    }
}

fn push_hex(hash: Hash, lines: &mut Vec<u8>) {
    lines.extend_from_slice(blake3::Hash::from_bytes(hash.0).to_hex().as_bytes());
}

/// The chain fields of a line whose hash has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The record's number.
    pub sequence: u64,
    /// The hash of the previous line.
    pub prev: Hash,
    /// The hash of this line.
    pub hash: Hash,
}

/// Why a line does not continue a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLine {
    /// The line is too long, or lacks the chain fields.
    #[error("invalid line: not an audit record")]
    Malformed,
    /// The line's hash does not match its content.
    #[error("record {0} was modified: its hash does not match its content")]
    Hash(u64),
    /// The record's number is out of order.
    #[error(
        "audit record out of sequence: expected record {expected}, found record {found}{}",
        if found > expected { ". The trail has a gap" } else { "" }
    )]
    Sequence {
        /// The number in the line.
        found: u64,
        /// The number that follows the head.
        expected: u64,
    },
    /// `prev` is not the hash of the previous line.
    #[error("broken hash chain: the `prev` hash of record {0} does not match the previous record")]
    Prev(u64),
}

impl Link {
    /// Reads a line (without newline) and checks its own hash.
    pub fn read(line: &[u8]) -> Result<Self, BadLine> {
        let (link, hashed) = Self::split(line).ok_or(BadLine::Malformed)?;
        if Hash::of(hashed) == link.hash { Ok(link) } else { Err(BadLine::Hash(link.sequence)) }
    }

    /// Reads the next line into `line`. Returns its link if it is a whole, valid record.
    pub(crate) fn read_next(file: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<Option<Self>> {
        line.clear();
        file.take(LINE_BYTES_MAX as u64).read_until(b'\n', line)?;
        Ok(line.strip_suffix(b"\n").and_then(|line| Self::read(line).ok()))
    }

    /// The chain's head before this line. Cannot underflow: [`Self::read`] refuses number 0.
    pub(crate) fn before(&self) -> Head {
        Head { sequence: self.sequence - 1, hash: self.prev }
    }

    pub(crate) fn head(&self) -> Head {
        Head { sequence: self.sequence, hash: self.hash }
    }

    fn split(line: &[u8]) -> Option<(Self, &[u8])> {
        if line.len() >= LINE_BYTES_MAX {
            return None;
        }
        let (rest, hash) = line.strip_suffix(END)?.split_last_chunk::<HEX>()?;
        let hashed = rest.strip_suffix(HASH)?;
        let (rest, prev) = hashed.split_last_chunk::<HEX>()?;
        let rest = rest.strip_suffix(PREV)?.strip_prefix(b"{\"seq\":")?;
        let digits = str::from_utf8(&rest[..rest.iter().position(|byte| *byte == b',')?]).ok()?;
        // Each number has one spelling: `parse` would accept a plus sign and leading zeros.
        if digits.starts_with(['+', '0']) {
            return None;
        }
        let sequence = digits.parse().ok()?;
        Some((Self { sequence, prev: Hash::from_hex(prev)?, hash: Hash::from_hex(hash)? }, hashed))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn lines(bodies: &[String]) -> (Vec<Vec<u8>>, Head) {
        let (mut head, mut all) = (Head::GENESIS, Vec::new());
        for body in bodies {
            head.append(body.as_bytes(), &mut all);
        }
        let split = all.split(|byte| *byte == b'\n').map(<[u8]>::to_vec);
        (split.filter(|line| !line.is_empty()).collect(), head)
    }

    fn follow(lines: &[Vec<u8>]) -> Result<Head, (usize, BadLine)> {
        let mut head = Head::GENESIS;
        for (at, line) in lines.iter().enumerate() {
            head.follow(line).map_err(|bad| (at, bad))?;
        }
        Ok(head)
    }

    #[test]
    fn a_line_has_the_documented_format() {
        let (lines, head) = lines(&[r#"{"a":1}"#.to_owned()]);
        let zeros = "0".repeat(64);
        let hashed = format!(r#"{{"seq":1,"a":1,"prev":"{zeros}"#);
        let hash = blake3::hash(hashed.as_bytes()).to_hex();
        assert_eq!(String::from_utf8(lines[0].clone()).unwrap(), format!(r#"{hashed}","hash":"{hash}"}}"#));
        assert_eq!(head.hash.to_string(), hash.as_str());
        assert!(serde_json::from_slice::<serde_json::Value>(&lines[0]).is_ok());
    }

    #[test]
    fn non_canonical_sequence_numbers_are_refused() {
        for digits in ["01", "0", "", "-1", "+1", "1.0", " 1", "99999999999999999999"] {
            let zeros = "0".repeat(64);
            let hashed = format!(r#"{{"seq":{digits},"a":1,"prev":"{zeros}"#);
            let hash = blake3::hash(hashed.as_bytes()).to_hex();
            let line = format!(r#"{hashed}","hash":"{hash}"}}"#);
            assert_eq!(Link::read(line.as_bytes()), Err(BadLine::Malformed), "{digits}");
        }
    }

    fn bodies() -> impl Strategy<Value = Vec<String>> {
        vec("[a-z\"\\\\\n]{0,40}", 2..12).prop_map(|texts| {
            texts.into_iter().map(|text| serde_json::json!({ "text": text }).to_string()).collect()
        })
    }

    proptest! {

        #[test]
        fn an_intact_chain_verifies_up_to_its_head(bodies in bodies()) {
            let (lines, head) = lines(&bodies);
            prop_assert_eq!(follow(&lines), Ok(head));
        }

        #[test]
        fn any_changed_byte_is_found(bodies in bodies(), line: prop::sample::Index, byte: prop::sample::Index, by in 1_u8..) {
            let (mut lines, head) = lines(&bodies);
            let at = line.index(lines.len());
            let byte = byte.index(lines[at].len());
            lines[at][byte] ^= by;
            prop_assert_ne!(follow(&lines), Ok(head));
        }

        #[test]
        fn any_cut_moved_or_repeated_line_is_found(bodies in bodies(), from: prop::sample::Index, to: prop::sample::Index, how in 0..3) {
            let (mut lines, head) = lines(&bodies);
            let (from, to) = (from.index(lines.len()), to.index(lines.len()));
            match how {
                0 => _ = lines.remove(from),
                1 => { prop_assume!(from != to); lines.swap(from, to); }
                _ => lines.insert(to, lines[from].clone()),
            }
            prop_assert_ne!(follow(&lines), Ok(head));
        }

        #[test]
        fn no_input_makes_the_reader_panic(line in vec(any::<u8>(), 0..300)) {
            prop_assert!(Link::read(&line).is_err());
        }
    }
}
