//! A machine's file in `hosts/`: everything that its servers need, as `generate` hands it to
//! `install`.
//!
//! Keys are plain strings here. Both commands run briefly, in a process without core dumps, and no
//! type with a key has `Debug`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::disk::Stamp;

/// The first line of a machine's file.
pub(crate) const STAMP: Stamp = Stamp("Contains private keys. For `pi-region install`; do not edit.");
/// A placeholder at the start of generated paths. `install` replaces it with the root directory.
pub(crate) const ROOT: &str = "$ROOT";
/// The name of a server's file with the CA certificates.
pub(crate) const CA_FILE: &str = "ca.crt";
/// The file with a node's seal keys, which protect the region's encryption seeds.
pub(crate) const SEAL_FILE: &str = "seal.keys";
/// The file with the key that hashes secret names in a node's audit trail.
pub(crate) const NAMES_KEY_FILE: &str = "audit-names.key";
/// Stored data: a machine's file up to 0.14.0 has this number, which rose with each change.
pub(crate) const SERIAL_FILE: &str = "serial";

/// The servers of one machine.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bundle {
    /// The machine's name, for messages.
    pub host: String,
    pub servers: Vec<Server>,
}

/// What one node or gateway needs.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Server {
    pub program: Program,
    /// Until when a node's empty data directory may be formatted, in seconds since the Unix epoch.
    pub format_until: Option<i64>,
    /// The configuration. Paths start with [`ROOT`], unless the cluster file sets them.
    pub config: Table,
    /// The content of each file in [`Program::key_dir`], by name.
    pub files: BTreeMap<String, String>,
}

/// The kinds of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Program {
    Node,
    Gateway,
}

impl Program {
    /// The name of the program, and of its unit and user.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Node => "pi-region",
            Self::Gateway => "pi-gateway",
        }
    }

    /// The directory of the server's keys and certificates, relative to the root directory.
    pub(crate) fn key_dir(self) -> String {
        format!("etc/{}", self.name())
    }

    /// The path by which a configuration names one of [`Server::files`].
    pub(crate) fn path_of(self, file: &str) -> String {
        format!("{ROOT}/{}/{file}", self.key_dir())
    }
}

impl Bundle {
    /// The text of the machine's file.
    pub(crate) fn to_text(&self) -> Result<String> {
        Ok(STAMP.on(&toml::to_string(self)?))
    }

    /// Reads a machine's file. Errors quote nothing, because the text contains keys.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        ensure!(
            !STAMP.has_windows_line_ends(text),
            "the file's line ends were changed to CRLF. Copy it again in binary mode, or convert them back to LF"
        );
        ensure!(
            STAMP.is_intact(text),
            "expected a complete, unchanged file from the directory `hosts`, which `pi-region generate` writes{}",
            pi_types::text::paste_hint(text)
        );
        let bundle: Self = toml::from_str(text)
            .ok()
            .context("the file is from a later version. Upgrade the package on this machine first")?;
        let is_plain = |name: &String| Path::new(name).file_name().is_some_and(|it| it == name.as_str());
        let mut names = bundle.servers.iter().flat_map(|server| server.files.keys());
        ensure!(names.all(is_plain), "the file names a path outside of the server's directory");
        Ok(bundle)
    }
}

impl Server {
    /// The number in [`SERIAL_FILE`], or 0 without that file.
    pub(crate) fn serial(&self) -> i64 {
        self.files.get(SERIAL_FILE).and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// The configuration for an installation below `root`.
    pub(crate) fn config_below(&self, root: &Path) -> Table {
        fn resolve(value: &mut Value, root: &Path) {
            match value {
                Value::String(text) => {
                    if let Ok(relative) = Path::new(text).strip_prefix(ROOT) {
                        *text = root.join(relative).display().to_string();
                    }
                }
                Value::Array(items) => items.iter_mut().for_each(|item| resolve(item, root)),
                Value::Table(table) => table.iter_mut().for_each(|(_, item)| resolve(item, root)),
                _ => {}
            }
        }
        let mut config = self.config.clone();
        config.iter_mut().for_each(|(_, value)| resolve(value, root));
        config
    }
}

/// The value of a configuration at a dotted key.
pub(crate) fn setting<'a>(config: &'a Table, key: &str) -> Option<&'a Value> {
    match key.split_once('.') {
        Some((section, rest)) => setting(config.get(section)?.as_table()?, rest),
        None => config.get(key),
    }
}
