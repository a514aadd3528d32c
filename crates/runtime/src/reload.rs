//! SIGHUP: a server reads its configuration again, and applies what can change without a restart.
//!
//! **Invariant:** a reload never ends the process, and an invalid configuration changes nothing.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use toml::Value;

use crate::config::{Error, Settings};

static REQUESTED: Notify = Notify::const_new();
static UNAPPLIED: Mutex<Unapplied> = Mutex::new(Unapplied { failure: None, needs_restart: Vec::new() });

/// The part of the configuration that the last reload did not apply.
#[derive(Clone, Debug)]
pub struct Unapplied {
    /// Why the whole configuration was refused.
    pub failure: Option<String>,
    /// The changed keys that take effect only after a restart.
    pub needs_restart: Vec<String>,
}

/// How this process differs from the configuration that it read last.
pub fn unapplied() -> Unapplied {
    UNAPPLIED.lock().clone()
}

/// Resolves at the next SIGHUP. For tasks that reload their own files, such as certificates.
pub async fn requested() {
    REQUESTED.notified().await;
}

/// At each SIGHUP, calls `load` and passes a valid configuration to `apply`. `live` lists the keys
/// and sections that `apply` handles. Other keys that differ from `started` are logged as needing a
/// restart.
///
/// Must be called within a runtime.
pub fn on_hangup<T: Settings>(
    started: &T,
    live: &'static [&'static str],
    load: impl Fn() -> Result<T, Error> + Send + 'static,
    apply: impl Fn(&T) + Send + 'static,
) -> std::io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    let started = values(started);
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            REQUESTED.notify_waiters();
            match load() {
                Ok(config) => {
                    apply(&config);
                    tracing::info!(applied = live.join(", "), "configuration reloaded");
                    let now = values(&config);
                    let changed = started.symmetric_difference(&now).map(|(key, _)| key.as_str());
                    let is_live = |key: &str| {
                        let section = key.split('.').next().unwrap_or(key);
                        live.contains(&key) || live.contains(&section)
                    };
                    let keys: BTreeSet<_> = changed.filter(|key| !is_live(key)).collect();
                    if !keys.is_empty() {
                        tracing::warn!(?keys, "these changed settings take effect only after a restart");
                    }
                    let needs_restart = keys.into_iter().map(str::to_owned).collect();
                    *UNAPPLIED.lock() = Unapplied { failure: None, needs_restart };
                }
                Err(error) => {
                    tracing::error!(%error, "the new configuration is invalid; keeping the current one");
                    // Truncated, because every status report includes this text.
                    UNAPPLIED.lock().failure = Some(format!("{:.500}", crate::causes::text(&error)));
                }
            }
        }
    });
    Ok(())
}

/// Every value of a configuration, with its dotted key.
fn values(config: &impl Settings) -> BTreeSet<(String, String)> {
    fn flatten(key: &str, value: &Value) -> Vec<(String, String)> {
        match value {
            Value::Table(table) => {
                table.iter().flat_map(|(name, value)| flatten(&format!("{key}.{name}"), value)).collect()
            }
            Value::Array(items) => items.iter().flat_map(|item| flatten(key, item)).collect(),
            value => vec![(key.trim_start_matches('.').to_owned(), value.to_string())],
        }
    }
    Value::try_from(config).iter().flat_map(|all| flatten("", all)).collect()
}
