//! The regions that a running gateway serves, and their tasks.
//!
//! **Invariant:** a reload adds regions and changes their contacts, but removes none. So an
//! outdated configuration cannot end a region's requests and watches before a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::bail;
use arc_swap::{ArcSwap, Guard};
use pi_runtime::shutdown::Shutdown;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::config::{self, Config};
use crate::region::Region;
use crate::secure::Certificates;
use crate::{contact_check, follow};

type ByName = BTreeMap<String, Arc<Region>>;

pub(crate) struct Regions {
    by_name: ArcSwap<ByName>,
    /// Wakes [`follow_all`] after a region was added.
    added: Notify,
    /// The configuration at startup. Its limits also apply to regions that are added later.
    config: Arc<Config>,
    certificates: Certificates,
}

impl Regions {
    pub(crate) fn new(config: Arc<Config>, certificates: Certificates) -> anyhow::Result<Arc<Self>> {
        let regions = Self { by_name: ArcSwap::default(), added: Notify::new(), config, certificates };
        regions.config.regions.iter().try_for_each(|region| regions.add(region))?;
        Ok(Arc::new(regions))
    }

    pub(crate) fn load(&self) -> Guard<Arc<ByName>> {
        self.by_name.load()
    }

    /// Takes the regions and contacts of a reloaded configuration.
    pub(crate) fn reload(&self, configured: &[config::Region]) {
        let served = self.load();
        for new in configured {
            let name = new.name.as_str();
            if let Some(region) = served.get(name) {
                region.contacts.lock().replace(new);
                region.refresh.notify_one();
            } else if let Err(error) = self.add(new) {
                tracing::error!(region = name, error = format!("{error:#}"), "cannot add the region");
            } else {
                tracing::info!(region = name, "added a region");
            }
        }

        for name in served.keys().filter(|name| configured.iter().all(|it| it.name.as_str() != *name)) {
            tracing::warn!(
                region = name,
                "the region is no longer configured; the gateway serves it until it is restarted"
            );
        }
    }

    fn add(&self, configured: &config::Region) -> anyhow::Result<()> {
        let region = Region::new(configured, &self.config, &self.certificates)?;
        self.by_name.rcu(|before| {
            let mut after = ByName::clone(before);
            after.insert(region.name().to_owned(), Arc::clone(&region));
            after
        });
        self.added.notify_one();
        Ok(())
    }
}

/// Runs the tasks of each region, also of those added later, until shutdown. Fails if one ends.
pub(crate) async fn follow_all(regions: Arc<Regions>, shutdown: Shutdown) -> anyhow::Result<()> {
    let mut tasks = JoinSet::new();
    let mut followed = BTreeSet::new();
    loop {
        for (name, region) in regions.load().iter() {
            if followed.insert(name.clone()) {
                tasks.spawn(contact_check::check(Arc::clone(region), shutdown.clone()));
                tasks.spawn(follow::follow(Arc::clone(region), shutdown.clone()));
            }
        }

        tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(()),
            () = regions.added.notified() => {}
            Some(ended) = tasks.join_next() => {
                ended??;
                if !shutdown.is_requested() {
                    bail!("a region's task exited unexpectedly");
                }
            }
        }
    }
}
