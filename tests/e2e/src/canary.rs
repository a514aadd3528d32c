//! Scans files, output, traffic and command lines for leaked secrets.
//!
//! A [`Canary`] is a secret that a test knows. [`Canaries`] finds all its encodings in one pass:
//! plain, hex, the `{:?}` of bytes, base64 in both alphabets at every alignment, and double base64,
//! as in a manifest's `auth`. Scanned input is counted, so a scan of nothing cannot pass.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The prefix of every password from this crate's helpers. The runs of `~` and `?` make the two
/// base64 alphabets differ at every alignment.
pub const PASSWORD: &str = "pi-canary-~~~~????-is-no-password-";

/// A shorter secret could match by chance.
const BYTES_MIN: usize = 16;

/// A secret that must not leak.
pub struct Canary {
    name: String,
    secret: Vec<u8>,
    /// Files and directories that may contain the secret.
    allowed_in: Vec<PathBuf>,
}

impl Canary {
    /// Creates a canary that findings call `name`.
    ///
    /// # Panics
    /// The secret is shorter than 16 bytes.
    #[must_use]
    pub fn new(name: impl Into<String>, secret: impl AsRef<[u8]>) -> Self {
        let (name, secret) = (name.into(), secret.as_ref().to_vec());
        assert!(secret.len() >= BYTES_MIN, "{name} is too short for a canary");
        Self { name, secret, allowed_in: Vec::new() }
    }

    /// Allows the secret in and under `path`.
    #[must_use]
    pub fn allowed_in(mut self, path: impl Into<PathBuf>) -> Self {
        self.allowed_in.push(path.into());
        self
    }
}

/// The result of a scan.
#[derive(Default)]
pub struct Findings {
    /// One line per leak, with the secret's name, encoding and location.
    pub leaks: BTreeSet<String>,
    /// Number of scanned files or buffers.
    pub places: usize,
    /// Number of scanned bytes.
    pub bytes: usize,
}

impl Findings {
    /// Merges another scan's result.
    pub fn add(&mut self, others: Self) {
        self.leaks.extend(others.leaks);
        self.places += others.places;
        self.bytes += others.bytes;
    }

    /// Asserts that the scan found nothing and covered enough input.
    ///
    /// # Panics
    /// There is a leak, or too little was scanned.
    #[track_caller]
    pub fn assert_clean(&self, what: &str, places_min: usize, bytes_min: usize) {
        println!("{what}: {self}");
        assert!(self.leaks.is_empty(), "{what}: {self}");
        assert!(self.places >= places_min, "{what}: {} places, expected {places_min} at least", self.places);
        assert!(self.bytes >= bytes_min, "{what}: {} bytes, expected {bytes_min} at least", self.bytes);
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} secrets in {} places of {} bytes", self.leaks.len(), self.places, self.bytes)?;
        self.leaks.iter().take(40).try_for_each(|leak| write!(f, "\n  {leak}"))
    }
}

/// A scanner for all encodings of a set of secrets.
pub struct Canaries {
    canaries: Vec<Canary>,
    /// The canary index and encoding name of each pattern.
    patterns: Vec<(usize, String)>,
    automaton: AhoCorasick,
}

impl Canaries {
    /// Builds the scanner.
    ///
    /// # Panics
    /// There are too many patterns for one automaton.
    #[must_use]
    pub fn new(canaries: Vec<Canary>) -> Self {
        let (mut patterns, mut bytes) = (Vec::new(), Vec::new());
        for (at, canary) in canaries.iter().enumerate() {
            for (form, pattern) in forms(&canary.secret) {
                patterns.push((at, form));
                bytes.push(pattern);
            }
        }
        let automaton = AhoCorasick::new(&bytes).expect("a few hundred patterns fit");
        Self { canaries, patterns, automaton }
    }

    /// Scans a buffer that findings call `place`.
    #[must_use]
    pub fn in_bytes(&self, place: &str, bytes: impl AsRef<[u8]>) -> Findings {
        self.scan(place, bytes.as_ref(), |_| false)
    }

    /// Scans every file under `dir`. Skips files that a running store deletes meanwhile.
    ///
    /// # Errors
    /// A file or directory cannot be read.
    pub fn in_dir(&self, dir: &Path) -> Result<Findings> {
        let mut findings = Findings::default();
        let mut dirs = vec![dir.to_path_buf()];
        while let Some(dir) = dirs.pop() {
            let Some(entries) = unless_gone(std::fs::read_dir(&dir), &dir)? else { continue };
            for entry in entries {
                let entry = entry?;
                let path = entry.path();
                let Some(kind) = unless_gone(entry.file_type(), &path)? else { continue };
                if kind.is_dir() {
                    dirs.push(path);
                } else if kind.is_file()
                    && let Some(file) = unless_gone(File::open(&path), &path)?
                {
                    findings.add(
                        self.in_file(&path, file)
                            .with_context(|| format!("cannot read {}", path.display()))?,
                    );
                }
            }
        }
        Ok(findings)
    }

    /// Scans a file's content and path.
    fn in_file(&self, path: &Path, mut file: File) -> std::io::Result<Findings> {
        // Each node reserves disk space with a file that it never writes. Reading its zeros is
        // slow, so ask the file system whether the file has any data.
        let (mut bytes, mut unwritten) = (Vec::new(), 0);
        if seek(&file, SeekFrom::Data(0)) == Err(Errno::NXIO) {
            unwritten = file.metadata()?.len() as usize;
        } else {
            file.rewind()?;
            file.read_to_end(&mut bytes)?;
        }

        let place = path.display().to_string();
        let allowed_in = |canary: &Canary| canary.allowed_in.iter().any(|own| path.starts_with(own));
        let mut findings = self.scan(&place, &bytes, allowed_in);
        findings.bytes += unwritten;
        findings.leaks.extend(self.scan(&format!("the name of {place}"), place.as_bytes(), |_| false).leaks);
        Ok(findings)
    }

    fn scan(&self, place: &str, bytes: &[u8], allowed_in: impl Fn(&Canary) -> bool) -> Findings {
        let mut findings = Findings { places: 1, bytes: bytes.len(), ..Findings::default() };
        let mut met = BTreeSet::new();
        for found in self.automaton.find_iter(without_zero_tail(bytes)) {
            let (at, form) = &self.patterns[found.pattern().as_usize()];
            if !met.insert(found.pattern()) {
                continue;
            }
            let canary = &self.canaries[*at];
            if !allowed_in(canary) {
                findings.leaks.insert(format!("{} in {form}: {place}, at {}", canary.name, found.start()));
            }
        }
        findings
    }
}

/// Cuts trailing blocks of zeros down to one, in which a match may still end. A copy of a
/// node's reserve has 32 MiB of zeros, which an unoptimised automaton takes seconds to search.
fn without_zero_tail(bytes: &[u8]) -> &[u8] {
    const ZEROS: [u8; 4096] = [0; 4096];
    let blocks = bytes.rchunks_exact(ZEROS.len()).take_while(|block| **block == ZEROS).count();
    &bytes[..bytes.len() - blocks.saturating_sub(1) * ZEROS.len()]
}

/// A scanner for [`PASSWORD`] only.
pub static PASSWORDS: LazyLock<Canaries> =
    LazyLock::new(|| Canaries::new(vec![Canary::new("a password", PASSWORD)]));

fn unless_gone<T>(result: std::io::Result<T>, path: &Path) -> Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Every encoding of a secret, with its name.
fn forms(secret: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut forms = vec![("the clear".to_owned(), secret.to_vec())];
    let hex = |byte: &u8| format!("{byte:02x}");
    let hex: String = secret.iter().map(hex).collect();
    forms.push(("upper-case hex".to_owned(), hex.to_uppercase().into_bytes()));
    forms.push(("hex".to_owned(), hex.into_bytes()));
    let numbers: Vec<String> = secret.iter().map(u8::to_string).collect();
    forms.push(("numbers".to_owned(), numbers.join(", ").into_bytes()));
    for (form, text) in base64_forms(secret) {
        // A manifest encodes a payload's base64 `auth` a second time.
        for (again, twice) in base64_forms(&text) {
            forms.push((format!("{again} of {form}"), twice));
        }
        forms.push((form, text));
    }
    let mut seen = BTreeSet::new();
    // Encodings can coincide, such as hex without letters. Keep the first name.
    forms.retain(|(_, pattern)| seen.insert(pattern.clone()));
    forms
}

/// The base64 characters that depend only on the secret, for each of its three alignments.
fn base64_forms(secret: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut forms = Vec::new();
    for (alphabet, engine) in [("base64", STANDARD_NO_PAD), ("base64url", URL_SAFE_NO_PAD)] {
        for before in 0..3 {
            let text = engine.encode([&vec![0; before][..], secret].concat());
            // Drop characters that contain bits of neighbouring bytes.
            let (from, to) = ((before * 8).div_ceil(6), (before + secret.len()) * 8 / 6);
            forms.push((
                format!("{alphabet}, {before} bytes into a group"),
                text.as_bytes()[from..to].to_vec(),
            ));
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};

    use super::*;

    fn canaries() -> Canaries {
        Canaries::new(vec![Canary::new("a password", PASSWORD), Canary::new("a key", [7_u8; 32])])
    }

    /// Encodings of the password, produced independently of [`forms`].
    fn independent_encodings() -> Vec<(String, String)> {
        let mut left = Vec::new();
        for before in ["", "b", "bo", "bob:"] {
            let pair = format!("{before}{PASSWORD}and more");
            let auth = STANDARD.encode(&pair);
            let json = serde_json::json!({"auths": {"registry.example.com": {"auth": &auth}}}).to_string();
            left.push((format!("{before}clear"), pair.clone()));
            left.push((format!("{before}base64"), auth));
            left.push((format!("{before}base64url"), URL_SAFE.encode(&pair)));
            left.push((format!("{before}a manifest"), STANDARD.encode(&json)));
            left.push((format!("{before}hex"), pair.bytes().map(|byte| format!("{byte:02x}")).collect()));
            left.push((format!("{before}HEX"), pair.bytes().map(|byte| format!("{byte:02X}")).collect()));
            left.push((format!("{before}numbers"), format!("{:?}", pair.as_bytes())));
            left.push((format!("{before}Debug of a text"), format!("{pair:?}")));
            left.push((format!("{before}Debug of Bytes"), format!("{:?}", bytes::Bytes::from(pair))));
        }
        left
    }

    #[test]
    fn a_secret_is_found_in_every_encoding_and_alignment() {
        let canaries = canaries();
        let mut forms_met = BTreeSet::new();
        for (form, text) in independent_encodings() {
            let buried = format!("{}{text}{}", "x".repeat(1000), "y".repeat(1000));
            let found = canaries.in_bytes("a log", &buried);
            assert!(!found.leaks.is_empty(), "{form}: {text}");
            assert_eq!((found.places, found.bytes), (1, buried.len()));
            forms_met
                .extend(found.leaks.iter().map(|leak| leak.split(':').next().unwrap_or_default().to_owned()));
        }
        // Each alignment of each alphabet must have matched.
        for alphabet in ["base64", "base64url"] {
            for before in 0..3 {
                let form = format!("a password in {alphabet}, {before} bytes into a group");
                assert!(forms_met.contains(&form), "{form} is not among {forms_met:#?}");
            }
        }
        let raw = [&b"noise"[..], &[7; 32], b"noise"].concat();
        assert_eq!(canaries.in_bytes("memory", raw).leaks.len(), 1);
    }

    #[test]
    fn half_a_secret_or_unrelated_bytes_do_not_match() {
        let (half, _) = PASSWORD.split_at(PASSWORD.len() / 2);
        let other = format!("{half} {} {:?}", STANDARD.encode(half), half.as_bytes());
        assert!(canaries().in_bytes("a log", other).leaks.is_empty());
        assert!(canaries().in_bytes("zeros", [0; 100_000]).leaks.is_empty());
    }

    #[test]
    fn an_unsynced_secret_in_reserved_space_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join("reserve")).unwrap();
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, 1 << 20).unwrap();
        canaries().in_dir(dir.path()).unwrap().assert_clean("an unwritten file", 1, 1 << 20);

        rustix::io::pwrite(&file, PASSWORD.as_bytes(), 500_000).unwrap();
        assert_eq!(canaries().in_dir(dir.path()).unwrap().leaks.len(), 1);
    }

    #[test]
    fn files_and_names_are_scanned_recursively_except_allowed_paths() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("us-central1/1/data/db");
        std::fs::create_dir_all(&deep).unwrap();
        std::fs::write(deep.join("000007.sst"), [&[0; 5000][..], PASSWORD.as_bytes()].concat()).unwrap();
        std::fs::write(deep.join("CURRENT"), "MANIFEST-1").unwrap();
        let own = dir.path().join("config");
        std::fs::write(&own, [7; 32]).unwrap();
        let found = canaries().in_dir(dir.path()).unwrap();
        assert_eq!((found.places, found.leaks.len()), (3, 2), "{found}");
        let allowed = Canaries::new(vec![
            Canary::new("a password", PASSWORD).allowed_in(&deep),
            Canary::new("a key", [7_u8; 32]).allowed_in(&own),
        ]);
        let found = allowed.in_dir(dir.path()).unwrap();
        assert_eq!((found.places, found.leaks.len()), (3, 0), "{found}");
        std::fs::write(dir.path().join(STANDARD_NO_PAD.encode(PASSWORD).replace('/', "_")), "").unwrap();
        std::fs::write(dir.path().join(PASSWORD), "").unwrap();
        assert_eq!(allowed.in_dir(dir.path()).unwrap().leaks.len(), 1, "file names are scanned too");
    }
}
