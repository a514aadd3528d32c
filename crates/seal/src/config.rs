//! The `[seal]` section of a node's configuration. The *provider*, a key file or a KMS, *wraps*
//! (encrypts) the region's seeds.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::health::Windows;
use crate::kms::key_file::KeyFile;
use crate::kms::plugin::{Plugin, check_endpoint};
use crate::kms::{self, Kms};

/// How this node seals payloads: the `[seal]` section of its configuration. Every node of a region
/// must use the same provider and, with a key file, the same keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The provider that wraps the region's seeds: "key-file" or "kms-v2".
    pub provider: Provider,
    /// The key file of provider "key-file". It must be owned by the user that runs the node, with
    /// mode 0600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
    /// The socket of provider "kms-v2": `unix:///absolute/path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Timeout for a call to provider "kms-v2", in milliseconds.
    #[serde(default = "timeout_ms")]
    pub timeout_ms: u64,
    /// Interval between status checks while the provider is healthy, in milliseconds.
    #[serde(default = "poll_ms")]
    pub poll_ms: u64,
    /// Interval between status checks while the provider is failing, in milliseconds.
    #[serde(default = "poll_failing_ms")]
    pub poll_failing_ms: u64,
    /// How long the node keeps sealing payloads after the provider's last healthy status, in
    /// milliseconds. After that, writes fail.
    #[serde(default = "write_window_ms")]
    pub write_window_ms: u64,
    /// How long the node keeps unsealing payloads after the provider's last healthy status, in
    /// milliseconds. After that, accesses fail.
    #[serde(default = "read_window_ms")]
    pub read_window_ms: u64,
}

/// Kinds of providers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Provider {
    /// Keys in a file on the node.
    KeyFile,
    /// A Kubernetes KMS v2 plugin on a unix socket.
    KmsV2,
}

/// An invalid setting in `[seal]`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key `seal.{key}`: {why}")]
pub struct Invalid {
    /// The key, without the `seal.` prefix.
    pub key: &'static str,
    /// What was found and what is expected.
    pub why: String,
}

/// Why the configured provider cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] Invalid),
    /// The key file or the plugin's endpoint cannot be used.
    #[error(transparent)]
    Kms(#[from] kms::Error),
}

impl Config {
    /// The default configuration for a key file.
    pub fn key_file(path: impl Into<PathBuf>) -> Self {
        Self { path: Some(path.into()), ..Self::of(Provider::KeyFile) }
    }

    /// The default configuration for a KMS v2 plugin.
    pub fn kms_v2(endpoint: impl Into<String>) -> Self {
        Self { endpoint: Some(endpoint.into()), ..Self::of(Provider::KmsV2) }
    }

    fn of(provider: Provider) -> Self {
        Self {
            provider,
            path: None,
            endpoint: None,
            timeout_ms: timeout_ms(),
            poll_ms: poll_ms(),
            poll_failing_ms: poll_failing_ms(),
            write_window_ms: write_window_ms(),
            read_window_ms: read_window_ms(),
        }
    }

    /// Returns the first of [`Self::problems`] as an error.
    pub fn check(&self) -> Result<(), Invalid> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// Lists all invalid settings, without contacting the provider.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        let mut wrong = |key, why: String| problems.push(Invalid { key, why });

        // Each provider needs one of these two keys, and does not support the other.
        let path = ("path", self.path.is_some());
        let endpoint = ("endpoint", self.endpoint.is_some());
        let (name, needed, what, unused) = match self.provider {
            Provider::KeyFile => ("key-file", path, "the path of a key file", endpoint),
            Provider::KmsV2 => ("kms-v2", endpoint, "unix:///path/of/the/socket", path),
        };
        if let (key, false) = needed {
            wrong(key, format!("missing; provider \"{name}\" needs {what}"));
        }
        if let (key, true) = unused {
            wrong(key, format!("KMS provider \"{name}\" does not support this setting; remove it"));
        } else if let Some(found) = &self.endpoint
            && let Err(why) = check_endpoint(found)
        {
            wrong("endpoint", format!("found {found:?}, but {why}. Expected {what}"));
        }

        let Self { timeout_ms: timeout, poll_ms: poll, poll_failing_ms: failing, .. } = *self;
        for (key, value) in [("timeout_ms", timeout), ("poll_ms", poll), ("poll_failing_ms", failing)] {
            if value == 0 {
                wrong(key, "found 0, expected at least 1".to_owned());
            }
        }
        // A node that waits for its KMS must still be able to stop.
        if timeout > TIMEOUT_MS_MAX {
            wrong("timeout_ms", format!("found {timeout}, expected at most {TIMEOUT_MS_MAX}"));
        }

        // Otherwise the write window of a healthy provider could expire between two polls.
        let write = self.write_window_ms;
        let read = self.read_window_ms;
        let least = poll.saturating_add(timeout);
        if write <= least {
            let why = format!("found {write}, expected more than poll_ms + timeout_ms = {least}");
            wrong("write_window_ms", why);
        }
        if read < write {
            wrong("read_window_ms", format!("found {read}, expected at least write_window_ms = {write}"));
        }
        problems
    }

    /// How often the provider is polled, and for how long its last good status counts.
    pub fn windows(&self) -> Windows {
        Windows {
            poll: Duration::from_millis(self.poll_ms),
            poll_failing: Duration::from_millis(self.poll_failing_ms),
            write: Duration::from_millis(self.write_window_ms),
            read: Duration::from_millis(self.read_window_ms),
        }
    }

    /// Opens the provider. Reads a key file immediately, which blocks briefly. A plugin is
    /// connected at its first call. Needs a tokio runtime.
    pub fn open(&self) -> Result<Arc<dyn Kms>, OpenError> {
        self.check()?;
        Ok(match (&self.path, &self.endpoint) {
            (Some(path), None) => Arc::new(KeyFile::open(path).map_err(kms::Error::from)?),
            (None, Some(endpoint)) => {
                Arc::new(Plugin::new(endpoint, Duration::from_millis(self.timeout_ms))?)
            }
            _ => unreachable!("`check` allows only the provider's own key"),
        })
    }
}

/// Kubernetes' polling and write window. Reads continue for a day, so a KMS can be repaired.
impl Default for Windows {
    fn default() -> Self {
        Config::of(Provider::KmsV2).windows()
    }
}

/// The longest that a call of a plugin may take.
const TIMEOUT_MS_MAX: u64 = 30_000;

/// The default of Kubernetes' API server.
fn timeout_ms() -> u64 {
    3_000
}

fn poll_ms() -> u64 {
    60_000
}

fn poll_failing_ms() -> u64 {
    10_000
}

fn write_window_ms() -> u64 {
    180_000
}

fn read_window_ms() -> u64 {
    86_400_000
}
