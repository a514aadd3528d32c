//! Keeps this node's copy of each issuer's keys current. `pi_auth::oidc` verifies the tokens.
//!
//! Each issuer has a task that fetches its keys regularly, and when a token names an unknown key.
//! The last good keys are stored in the data directory, so they also outlast a restart.
//!
//! **Invariant:** no request waits for an issuer.

pub mod config;
mod fetch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_auth::oidc::{self, KeySet};
use pi_proto::admin::v1::IssuerStatus;
use pi_types::Invalid;
use pi_types::credential::Restrictions;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Core;
use crate::config::Checked;

/// The longest time for which a key stays valid after its issuer has withdrawn it.
const REFRESH_EVERY: Duration = Duration::from_secs(15 * 60);
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long keys are used after the last good fetch. It covers an outage of 24 hours that begins
/// just before a refresh.
const KEYS_KEPT_MS: i64 = 25 * 3_600_000;

/// The issuers in this node's configuration.
pub struct Issuers(Vec<Followed>);

struct Followed {
    config: config::Issuer,
    issuer: Arc<oidc::Issuer>,
    /// Notified when a token names an unknown key.
    wanted: Arc<Notify>,
    /// The cause of the last fetch's failure. Empty after a success.
    failure: Mutex<String>,
    /// Where the last good keys are stored.
    file: PathBuf,
}

/// The content of [`Followed::file`].
#[derive(Serialize, Deserialize)]
struct Stored {
    origin: String,
    fetched_ms: i64,
    keys: String,
}

impl Issuers {
    pub fn new(config: &Checked) -> Self {
        let dir = config.plain.data_dir.join("issuers");
        let follow = |config: &config::Issuer| {
            let wanted = Arc::new(Notify::new());
            let notify = Arc::clone(&wanted);
            Followed {
                issuer: Arc::new(oidc::Issuer::new(config.trust(), move || notify.notify_one())),
                wanted,
                failure: Mutex::default(),
                file: dir.join(format!("{}.json", config.name)),
                config: config.clone(),
            }
        };
        Self(config.plain.issuers.iter().map(follow).collect())
    }

    pub(super) fn trusted(&self) -> Vec<Arc<oidc::Issuer>> {
        self.0.iter().map(|followed| Arc::clone(&followed.issuer)).collect()
    }

    /// Refuses a new credential whose issuer is unknown, or whose claims are unsafe or impossible.
    pub fn check(&self, restrictions: &Restrictions) -> Result<(), Invalid> {
        let Some(name) = restrictions.binding().map(|binding| binding.issuer()) else { return Ok(()) };
        if let Some(followed) = self.0.iter().find(|followed| followed.config.name == *name) {
            return followed.issuer.trust().check_new(restrictions);
        }

        let names: Vec<_> = self.0.iter().map(|followed| followed.config.name.as_str()).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let reason = format!(
            "the region has no token issuer {name} (configured issuers: {known}). An operator can add it \
             under [[issuers]] in each node's configuration"
        );
        Err(Invalid::new("issuer", reason))
    }

    pub fn status(&self) -> Vec<IssuerStatus> {
        let status = |followed: &Followed| IssuerStatus {
            name: followed.config.name.to_string(),
            settings: followed.config.summary(),
            failure: followed.failure.lock().clone(),
            keys_end_ms: followed.issuer.keys_end_ms().unwrap_or_default(),
        };
        self.0.iter().map(status).collect()
    }
}

/// Follows the keys of all issuers. One that hangs delays no other.
pub async fn run(core: Arc<Core>) -> anyhow::Result<()> {
    futures::future::join_all(core.issuers.0.iter().map(|issuer| issuer.follow(&core))).await;
    std::future::pending().await
}

impl Followed {
    async fn follow(&self, core: &Core) {
        self.load(core.clock().now_ms()).await;

        let mut is_wanted = false;
        loop {
            let pause = if self.refresh(core).await { REFRESH_EVERY } else { RETRY_AFTER };
            // A fetch that began before the unknown key was seen does not settle whether it exists.
            if is_wanted {
                self.issuer.fetch_ended();
            }
            is_wanted = tokio::time::timeout(pause, self.wanted.notified()).await.is_ok();
        }
    }

    /// Fetches the keys, and returns whether that succeeded. A failure keeps the previous keys.
    async fn refresh(&self, core: &Core) -> bool {
        let issuer = &self.config.name;
        let (set, keys) = match fetch::keys(&self.config).await {
            Ok(fetched) => fetched,
            Err(error) => {
                let cause = format!("{error:#}");
                if std::mem::replace(&mut *self.failure.lock(), cause.clone()) != cause {
                    tracing::warn!(%issuer, cause, "cannot get the token issuer's signing keys");
                }
                return false;
            }
        };

        // The new keys are valid even if they cannot be saved.
        let fetched_ms = core.clock().now_ms();
        self.issuer.set_keys(set, fetched_ms.saturating_add(KEYS_KEPT_MS));
        if let Err(error) = self.store(Stored { origin: self.config.origin(), fetched_ms, keys }).await {
            tracing::warn!(
                %issuer,
                %error,
                "cannot save the token issuer's signing keys to disk; they must be fetched again after a \
                 restart"
            );
        }

        if !std::mem::take(&mut *self.failure.lock()).is_empty() {
            tracing::info!(%issuer, "the token issuer's signing keys are available again");
        }
        true
    }

    /// Uses the stored keys until the first fetch succeeds. A damaged file counts as missing.
    async fn load(&self, now_ms: i64) {
        let bytes = tokio::fs::read(&self.file).await.unwrap_or_default();
        if let Ok(stored) = serde_json::from_slice::<Stored>(&bytes)
            && stored.origin == self.config.origin()
            && let Ok(set) = KeySet::parse(stored.keys.as_bytes())
        {
            self.issuer.set_keys(set, stored.fetched_ms.min(now_ms).saturating_add(KEYS_KEPT_MS));
        }
    }

    async fn store(&self, stored: Stored) -> std::io::Result<()> {
        let file = self.file.clone();
        let replace = move || {
            let partial = file.with_extension("partial");
            file.parent().map(std::fs::create_dir_all).transpose()?;
            // A crash may have left this file.
            _ = std::fs::remove_file(&partial);
            pi_runtime::files::create_private(&partial, &serde_json::to_vec(&stored)?)?;
            std::fs::rename(&partial, &file)?;
            pi_runtime::files::sync_parent(&file)
        };
        tokio::task::spawn_blocking(replace).await?
    }
}
