//! The `[audit]` section of a node's configuration, and the code that starts the audit trail.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use pi_audit::options::SEGMENT_BYTES;
use pi_audit::{Forward, InvalidDestination};
use pi_audit::{NameKey, Names, Options};
use pi_runtime::config::{Problem, Problems};
use pi_runtime::files;
use pi_types::text::paste_hint;
use rand::TryRng as _;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The file with the key that hashes secret names. It is in `data_dir`, because the trail's
/// directory may be handed to an auditor.
const NAMES_KEY: &str = "audit-names.key";

/// The node's audit trail.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Whether the node keeps an audit trail. If false, accesses are served but not recorded.
    pub enabled: bool,
    /// Absolute path of the audit trail's directory. Default: `audit` in `data_dir`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// How secret names appear in the audit trail: "hashed" (with a key) or "clear".
    pub names: NameMode,
    /// File with the key that hashes secret names: 32 bytes as 64 hexadecimal digits, mode 0600.
    /// Default: `audit-names.key` in `data_dir`, created at the first start. Give all nodes of a
    /// region the same key (`pi-region audit names-key FILE`), so that one hash finds a secret's
    /// records on all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names_key: Option<PathBuf>,
    /// Size of each audit trail file (segment), in bytes. The node reserves disk space for up to
    /// two segments.
    pub segment_bytes: u64,
    /// Hours after which an audit segment is closed even if it is not full.
    pub segment_hours: u64,
    /// Maximum total size of all audit segments, in bytes; above it, the oldest are deleted. 0
    /// means no size limit.
    pub keep_bytes: u64,
    /// Days after which a closed audit segment is deleted. 0 means no age limit.
    pub keep_days: u64,
    /// Maximum number of closed audit segments to keep. 0 means no limit on their number.
    pub keep_segments: u64,
    /// How often the hash of the latest audit record is committed to the Raft log, in seconds.
    pub anchor_every_s: u64,
    /// Maximum number of denied requests recorded per second; further ones are only counted.
    pub denials_per_second_max: u32,
    /// A receiver on this machine to which every record is forwarded; empty disables forwarding.
    /// Requests never wait for the receiver.
    pub forward_to: String,
    /// Whether to keep audit segments until their records are forwarded, even beyond the retention
    /// limits. If the receiver stays down, the disk fills up.
    pub keep_until_forwarded: bool,
}

/// How secrets are named in the trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NameMode {
    /// By a hash under a key.
    Hashed,
    /// By namespace and name.
    Clear,
}

impl Default for Config {
    fn default() -> Self {
        let options = Options::new(PathBuf::new());
        Self {
            enabled: true,
            dir: None,
            names: NameMode::Hashed,
            names_key: None,
            segment_bytes: options.segment_bytes,
            segment_hours: options.segment_age.as_secs() / 3_600,
            keep_bytes: options.keep_bytes.unwrap_or(0),
            keep_days: 0,
            keep_segments: 0,
            anchor_every_s: 60,
            denials_per_second_max: options.denials_per_second_max,
            forward_to: String::new(),
            keep_until_forwarded: false,
        }
    }
}

impl Config {
    /// Adds each invalid setting to `problems`.
    pub fn check(&self, problems: &mut Problems) {
        problems.within("audit.segment_bytes", self.segment_bytes, SEGMENT_BYTES);
        problems.within("audit.segment_hours", self.segment_hours, 1..=8_760);
        let least = self.segment_bytes.saturating_mul(4);
        if self.keep_bytes != 0 && self.keep_bytes < least {
            let expected = format!("at least {least} (4 times audit.segment_bytes), or 0 for no limit");
            let problem = Problem::found("audit.keep_bytes", self.keep_bytes, expected);
            problems.push(problem.against("audit.segment_bytes"));
        }
        problems.within("audit.keep_days", self.keep_days, 0..=36_500);
        problems.within("audit.keep_segments", self.keep_segments, 0..=1_000_000);
        problems.within("audit.anchor_every_s", self.anchor_every_s, 1..=86_400);
        problems.within("audit.denials_per_second_max", self.denials_per_second_max.into(), 1..=1_000_000);
        match self.forward() {
            Err(expected) => problems.push(Problem::found("audit.forward_to", &self.forward_to, expected)),
            Ok(None) if self.keep_until_forwarded => {
                let expected = "`false` when audit.forward_to is not set";
                let problem = Problem::found("audit.keep_until_forwarded", true, expected);
                problems.push(problem.against("audit.forward_to"));
            }
            Ok(_) => {}
        }
        self.dir.iter().for_each(|path| problems.absolute("audit.dir", path));
        self.names_key.iter().for_each(|path| problems.absolute("audit.names_key", path));
    }

    pub(super) fn forward(&self) -> Result<Option<Forward>, InvalidDestination> {
        if self.forward_to.is_empty() {
            return Ok(None);
        }
        Ok(Some(Forward {
            destination: self.forward_to.parse()?,
            holds_retention: self.keep_until_forwarded,
        }))
    }

    /// The trail's directory.
    pub fn dir(&self, data_dir: &Path) -> PathBuf {
        self.dir.clone().unwrap_or_else(|| data_dir.join("audit"))
    }

    /// Returns the naming mode, and reads its key if names are hashed.
    pub fn names(&self, data_dir: &Path) -> anyhow::Result<Names> {
        match self.names {
            NameMode::Clear => Ok(Names::Clear),
            NameMode::Hashed => {
                read_key(&self.key_path(data_dir)).map(Names::Hashed).context("audit.names_key")
            }
        }
    }

    /// Creates the default key if it is needed and missing. Only a starting node may do this:
    /// commands that inspect a trail must not write to `data_dir`.
    pub(super) fn make_missing_key(&self, data_dir: &Path) -> anyhow::Result<()> {
        let path = self.key_path(data_dir);
        if self.names == NameMode::Hashed && self.names_key.is_none() && !path.exists() {
            std::fs::create_dir_all(data_dir).context("cannot create data_dir")?;
            make_key(&path)?;
        }
        Ok(())
    }

    fn key_path(&self, data_dir: &Path) -> PathBuf {
        self.names_key.clone().unwrap_or_else(|| data_dir.join(NAMES_KEY))
    }
}

/// Writes a random key for hashing names to a new file with mode 0600.
pub fn make_key(path: &Path) -> anyhow::Result<()> {
    let mut key = Zeroizing::new([0; NameKey::BYTES]);
    rand::rngs::SysRng
        .try_fill_bytes(&mut *key)
        .context("cannot get random bytes from the operating system")?;
    let mut text = Zeroizing::new(String::with_capacity(2 * NameKey::BYTES + 1));
    for byte in key.iter() {
        for digit in [byte >> 4, byte & 15] {
            text.push(char::from_digit(digit.into(), 16).expect("four bits are one digit"));
        }
    }
    text.push('\n');
    files::create_key(path, text.as_bytes()).context("cannot create the key file for audit.names_key")
}

/// Reads a file that [`make_key`] has written.
pub fn read_key(path: &Path) -> anyhow::Result<NameKey> {
    let text = files::read_private(path)?;
    let digits = text.trim_ascii();
    let mut key = Zeroizing::new([0; NameKey::BYTES]);
    let is_valid = digits.len() == 2 * NameKey::BYTES
        && key.iter_mut().zip(digits.chunks(2)).all(|(byte, pair)| {
            let digit = |at: usize| char::from(pair[at]).to_digit(16);
            let value = digit(0).zip(digit(1)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
            value.map(|value| *byte = value).is_some()
        });
    // The error must not quote the content: even a malformed key is secret.
    anyhow::ensure!(
        is_valid,
        "{}: the key must be 64 hexadecimal digits{}",
        path.display(),
        paste_hint(&*text)
    );
    Ok(NameKey::new(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_forwarding_settings_are_refused() {
        for (to, refused) in
            [("stdout", None), ("stderr", Some("audit.forward_to")), ("", Some("audit.keep_until_forwarded"))]
        {
            let config =
                Config { forward_to: to.to_owned(), keep_until_forwarded: true, ..Config::default() };
            let mut problems = Problems::default();
            config.check(&mut problems);
            assert_eq!(problems.iter().next().map(|problem| problem.key()), refused);
        }
    }

    #[test]
    fn the_names_key_is_created_once_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::default();
        let path = dir.path().join(NAMES_KEY);
        assert!(config.names(dir.path()).is_err() && !path.exists(), "reading must not create the key");
        let hashed = |dir: &Path| {
            config.make_missing_key(dir).unwrap();
            config.names(dir).unwrap().hashed("acme", "default", "db").unwrap()
        };
        let one = hashed(dir.path());
        assert_eq!(one, hashed(dir.path()));
        let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&path).unwrap());
        assert_eq!(mode & 0o777, 0o600);
        let other = tempfile::tempdir().unwrap();
        assert_ne!(hashed(other.path()), one);
    }

    #[test]
    fn a_malformed_or_readable_key_file_is_refused_without_quoting_it() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let config = Config { names_key: Some(path.clone()), ..Config::default() };
        let refused = || format!("{:#}", config.names(dir.path()).err().expect("refused"));
        assert!(refused().contains("audit.names_key"));
        for text in ["", "00", &"zz".repeat(32), &"0".repeat(65)] {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
            // The directory's name is random, and may contain "zz".
            let error = refused().replace(path.to_str().unwrap(), "");
            assert!(error.contains("64 hexadecimal digits") && !error.contains("zz"), "{error}");
        }
        std::fs::write(&path, "ab".repeat(32)).unwrap();
        assert!(config.names(dir.path()).is_ok());
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
        assert!(refused().contains("chmod 0600"));
    }
}
