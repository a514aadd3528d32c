//! The regions that a running gateway serves.
//!
//! **Invariant:** a reload adds regions and changes their contacts, but removes none. So an
//! outdated configuration cannot end a region's requests and watches before a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use tokio::sync::{Notify, watch};

use crate::config::{self, Config};
use crate::hold::Hold;
use crate::region::Region;
use crate::secure::Certificates;

type ByName = BTreeMap<String, Arc<Region>>;

pub(crate) struct Regions {
    by_name: ArcSwap<ByName>,
    /// Wakes `tasks.rs` after a region was added.
    pub(crate) added: Notify,
    /// Wakes the tasks of `revocations.rs` after any region's route may have changed.
    pub(crate) polled: watch::Sender<()>,
    /// The configuration at startup. Its limits also apply to regions that are added later.
    config: Arc<Config>,
    certificates: Certificates,
}

impl Regions {
    pub(crate) fn new(config: Arc<Config>, certificates: Certificates) -> anyhow::Result<Arc<Self>> {
        let (by_name, added, polled) = (ArcSwap::default(), Notify::new(), watch::Sender::default());
        let regions = Self { by_name, added, polled, config, certificates };

        let hold = if regions.config.regions.len() > 1 { Hold::at_startup } else { Hold::inactive };
        regions.config.regions.iter().try_for_each(|region| regions.add(region, hold()))?;
        Ok(Arc::new(regions))
    }

    pub(crate) fn load(&self) -> Guard<Arc<ByName>> {
        self.by_name.load()
    }

    /// With one region, the gateway has no revocations to carry, and holds no request.
    pub(crate) fn are_several(&self) -> bool {
        self.load().len() > 1
    }

    /// Takes the regions and contacts of a reloaded configuration.
    pub(crate) fn reload(&self, configured: &[config::Region]) {
        let served = self.load();
        for new in configured {
            let name = new.name.as_str();
            if let Some(region) = served.get(name) {
                region.contacts.lock().replace(new);
                region.refresh.notify_one();
            } else if let Err(error) = self.add(new, Hold::active()) {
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

    fn add(&self, configured: &config::Region, hold: Hold) -> anyhow::Result<()> {
        let region = Region::new(configured, &self.config, &self.certificates, hold)?;
        self.by_name.rcu(|before| {
            let mut after = ByName::clone(before);
            after.insert(region.name().to_owned(), Arc::clone(&region));
            after
        });
        self.added.notify_one();
        Ok(())
    }
}
