//! Keeps this node's copy of each OIDC issuer's keys current. `pi_auth::oidc` verifies tokens.
//!
//! The node fetches each issuer's keys regularly, when no key verifies a token, and at a reload of
//! its configuration. The last good keys are stored in the data directory, so they also outlast a
//! restart.
//!
//! - **Invariant:** no request waits for an issuer.
//! - **Invariant:** callers cause at most one fetch from an issuer in [`FETCH_INTERVAL_MIN`].

pub(crate) mod config;
mod fetch;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_auth::oidc::{self, KeySet};
use pi_proto::admin::v1::IssuerStatus;
use pi_proto::reason;
use pi_raft::Threads;
use pi_runtime::partial::Partial;
use pi_types::Invalid;
use pi_types::credential::Restrictions;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::fetch::check_changed_files;
use super::Core;
use crate::config::Checked;
use crate::failure::Violation;
use crate::{Failure, Result};

/// The longest time for which a key stays valid after its issuer has withdrawn it.
const REFRESH_EVERY: Duration = Duration::from_secs(15 * 60);
/// The pause after a failed fetch. It is short, because the node may lack a new key.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// The least time from one fetch to the next, because anybody can send tokens with unknown keys. It
/// is half of the time that Pi's image pull plugin waits for its answer.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Unchanged keys are stored again only after this time, so that callers cannot keep the disk busy.
const STORE_EVERY: Duration = Duration::from_secs(10 * 60);
/// How long keys are used after the last good fetch. It covers an outage of 24 hours that begins
/// just before a refresh.
const KEYS_KEPT_MS: i64 = 25 * 3_600_000;

/// The issuers in this node's configuration.
pub(crate) struct Issuers {
    followed: Mutex<Vec<Arc<Followed>>>,
    /// The issuers of `followed`, in the form that the token verifier reads.
    trusted: Arc<oidc::Trusted>,
    configured: watch::Sender<Vec<config::Issuer>>,
    /// Where the last good keys are stored.
    dir: PathBuf,
    threads: Threads,
}

/// One configured issuer, whose keys this node keeps fetching.
struct Followed {
    config: config::Issuer,
    issuer: Arc<oidc::Issuer>,
    /// Notified when no key verifies a token.
    wanted: Arc<Notify>,
    /// The cause of the last fetch's failure. Empty after a success.
    failure: Mutex<String>,
    /// Where the last good keys are stored.
    file: PathBuf,
    threads: Threads,
}

/// The content of [`Followed::file`].
#[derive(Serialize, Deserialize)]
struct SavedKeys {
    /// The issuer and the source of its keys. The file is ignored if they have changed since.
    origin: String,
    fetched_ms: i64,
    /// The key set, as the JSON document that was fetched.
    keys: String,
}

impl Issuers {
    pub(crate) fn new(config: &Checked) -> Self {
        let issuers = Self {
            followed: Mutex::default(),
            trusted: Arc::default(),
            configured: config.issuers.clone(),
            dir: config.plain.data_dir.join("issuers"),
            threads: config.threads,
        };
        issuers.replace(issuers.prepare(&config.issuers.borrow()));
        issuers
    }

    pub(super) fn trusted(&self) -> Arc<oidc::Trusted> {
        Arc::clone(&self.trusted)
    }

    /// Refuses a new credential whose issuer is unknown, or whose claims are unsafe or impossible.
    ///
    /// The reason is `ISSUER_MISMATCH`, because `INVALID_ARGUMENT` would tell a retrying client
    /// that all its attempts were refused. An earlier one may have succeeded on a node with other
    /// issuers in its configuration.
    pub(crate) fn check(&self, restrictions: &Restrictions) -> Result<()> {
        self.check_binding(restrictions).map_err(|invalid| {
            Failure::Invalid(vec![Violation { reason: reason::ISSUER_MISMATCH, ..invalid.into() }])
        })
    }

    fn check_binding(&self, restrictions: &Restrictions) -> Result<(), Invalid> {
        // A *binding* names the issuer whose tokens may use the credential, and the claims that
        // they need. A credential without one has nothing to check.
        let Some(name) = restrictions.binding().map(|binding| binding.issuer()) else { return Ok(()) };
        let all = self.followed.lock();
        if let Some(followed) = all.iter().find(|followed| followed.config.name == *name) {
            return followed.issuer.trust().check_new(restrictions);
        }

        let names: Vec<_> = all.iter().map(|followed| followed.config.name.as_str()).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let reason = format!(
            "the region has no token issuer {name} (configured issuers: {known}). An operator can add it \
             under [[regions.NAME.issuers]] in the cluster file, and deploy that. Without a cluster file, add \
             it under [[issuers]] on each node, and run `systemctl reload pi-region`"
        );
        Err(Invalid::new("issuer", reason))
    }

    pub(crate) fn status(&self) -> Vec<IssuerStatus> {
        let status = |followed: &Arc<Followed>| IssuerStatus {
            name: followed.config.name.to_string(),
            settings: followed.config.summary(),
            failure: followed.failure.lock().clone(),
            keys_end_ms: followed.issuer.keys_end_ms().unwrap_or_default(),
            kind: format!("{:?}", followed.config.kind).to_lowercase(),
            url: followed.config.url.clone(),
            owner_claims: followed.config.trust().owner_claims,
        };
        self.followed.lock().iter().map(status).collect()
    }

    /// The issuers for these settings. An unchanged one is kept, with its keys and its tokens.
    fn prepare(&self, configured: &[config::Issuer]) -> Vec<Arc<Followed>> {
        let current = self.followed.lock();
        let followed = |config: &config::Issuer| {
            let unchanged = current.iter().find(|followed| followed.config == *config).cloned();
            unchanged.unwrap_or_else(|| Arc::new(Followed::new(config, &self.dir, self.threads)))
        };
        configured.iter().map(followed).collect()
    }

    /// Trusts exactly these issuers, which ends the tokens and watches of all others.
    fn replace(&self, issuers: Vec<Arc<Followed>>) {
        self.trusted.replace(issuers.iter().map(|followed| Arc::clone(&followed.issuer)).collect());
        *self.followed.lock() = issuers;
    }
}

/// Follows the configuration, and the keys of all its issuers. One that hangs delays no other.
pub(crate) async fn run(core: Arc<Core>) -> anyhow::Result<()> {
    let mut configured = core.issuers.configured.subscribe();
    loop {
        // The stored keys are loaded first, so that a changed issuer is never without keys.
        let issuers = core.issuers.prepare(&configured.borrow_and_update());
        for followed in issuers.iter().filter(|followed| followed.issuer.keys_end_ms().is_none()) {
            followed.load(core.clock().now_ms()).await;
        }
        log_changes(&core.issuers.followed.lock(), &issuers);
        core.issuers.replace(issuers.clone());

        let follow_all = async {
            futures::future::join_all(issuers.iter().map(|followed| followed.follow(&core))).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            changed = configured.changed() => changed?,
            () = follow_all => {}
        }
    }
}

fn log_changes(old: &[Arc<Followed>], new: &[Arc<Followed>]) {
    for Followed { config, .. } in old.iter().map(Arc::as_ref) {
        if new.iter().all(|followed| followed.config.name != config.name) {
            tracing::info!(issuer = %config.name, "token issuer removed; its tokens and watches end");
        }
    }
    for Followed { config, .. } in new.iter().map(Arc::as_ref) {
        if old.iter().all(|followed| followed.config != *config) {
            tracing::info!(issuer = %config.name, settings = config.summary(), "token issuer added or changed");
        }
    }
}

impl Followed {
    fn new(config: &config::Issuer, dir: &Path, threads: Threads) -> Self {
        let wanted = Arc::new(Notify::new());
        let notify = Arc::clone(&wanted);
        Self {
            issuer: Arc::new(oidc::Issuer::new(config.trust(), move || notify.notify_one())),
            wanted,
            failure: Mutex::default(),
            file: dir.join(format!("{}.json", config.name)),
            config: config.clone(),
            threads,
        }
    }

    /// Fetches the keys immediately, and then whenever they are due or wanted. Never returns.
    async fn follow(&self, core: &Core) {
        // The key set that was last passed to `store`, and when.
        let mut stored: Option<(String, Instant)> = None;
        loop {
            let began = Instant::now();
            let fetched = self.refresh(core).await;
            let pause = if fetched.is_some() { REFRESH_EVERY } else { RETRY_AFTER };

            let is_stored = |new: &SavedKeys| {
                stored.as_ref().is_some_and(|(keys, at)| *keys == new.keys && at.elapsed() < STORE_EVERY)
            };
            if let Some(new) = fetched.filter(|new| !is_stored(new)) {
                stored = Some((new.keys.clone(), began));
                // The new keys are valid even if they cannot be saved.
                if let Err(error) = self.store(new).await {
                    tracing::warn!(
                        issuer = %self.config.name,
                        %error,
                        "cannot save the token issuer's signing keys to disk; they must be fetched again \
                         after a restart"
                    );
                }
            }

            // `wanted` remembers a notification during the fetch, which then ends this pause.
            _ = tokio::time::timeout(pause, self.wanted.notified()).await;
            tokio::time::sleep_until(began + FETCH_INTERVAL_MIN).await;
        }
    }

    /// Fetches the keys, and returns them for storing. A failure keeps the previous keys.
    async fn refresh(&self, core: &Core) -> Option<SavedKeys> {
        let issuer = &self.config.name;
        self.issuer.fetch_begins();
        let (set, keys) = match fetch::keys(&self.config, self.threads).await {
            Ok(fetched) => fetched,
            Err(error) => {
                self.issuer.fetch_failed();
                let cause = format!("{error:#}");
                if std::mem::replace(&mut *self.failure.lock(), cause.clone()) != cause {
                    tracing::warn!(%issuer, cause, "cannot get the token issuer's signing keys");
                }
                return None;
            }
        };

        let fetched_ms = core.clock().now_ms();
        self.issuer.fetch_succeeded(set, fetched_ms.saturating_add(KEYS_KEPT_MS));
        if !std::mem::take(&mut *self.failure.lock()).is_empty() {
            tracing::info!(%issuer, "the token issuer's signing keys are available again");
        }
        Some(SavedKeys { origin: self.config.origin(), fetched_ms, keys })
    }

    /// Uses the stored keys until the first fetch succeeds. A damaged file counts as missing.
    async fn load(&self, now_ms: i64) {
        let file = self.file.clone();
        let bytes = self.threads.blocking(move || pi_runtime::files::read(&file)).await.unwrap_or_default();
        if let Ok(stored) = serde_json::from_slice::<SavedKeys>(&bytes)
            && stored.origin == self.config.origin()
            && let Ok(set) = KeySet::parse(stored.keys.as_bytes())
        {
            // `min` keeps a fetch time from a clock that ran ahead from extending the keys' life.
            self.issuer.set_keys(set, stored.fetched_ms.min(now_ms).saturating_add(KEYS_KEPT_MS));
        }
    }

    async fn store(&self, stored: SavedKeys) -> std::io::Result<()> {
        let file = self.file.clone();
        let replace = move || {
            file.parent().map(std::fs::create_dir_all).transpose()?;
            let mut partial = Partial::create_at(file.with_extension("partial"), &file)?;
            partial.file.write_all(&serde_json::to_vec(&stored)?)?;
            partial.persist()
        };
        self.threads.blocking(replace).await
    }
}
