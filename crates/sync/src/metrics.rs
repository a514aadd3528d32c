//! The sync's metrics and readiness checks.
//!
//! `docs/reference/metrics.md` lists every metric; an end-to-end test checks that list.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use pi_net::monitor::{Check, CheckResult, Monitored};
use pi_types::RegionName;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

pub(crate) struct Metrics {
    registry: Registry,
    /// How many regions the sync lists.
    regions: usize,
    /// The regions that can be read and watched.
    connected: Mutex<BTreeSet<String>>,
    region_connected: Gauge,
    pub kubernetes_connected: Gauge,
    pub namespaces: Gauge,
    pub out_of_date: Gauge,
    pub writes: Counter,
    pub errors: Counter,
}

impl Metrics {
    pub(crate) fn new(regions: &[RegionName]) -> Self {
        let [region_connected, kubernetes_connected, namespaces, out_of_date]: [Gauge; 4] =
            Default::default();
        let [writes, errors]: [Counter; 2] = Default::default();

        let mut registry = Registry::with_prefix("pi_sync");
        let help = "1 if pi sync can read and watch the secrets in each of its regions, otherwise 0 (synced \
             Secrets may be out of date)";
        registry.register("region_connected", help, region_connected.clone());
        let help = "1 if pi sync can list Secrets in at least one namespace";
        registry.register("kubernetes_connected", help, kubernetes_connected.clone());
        registry.register(
            "namespaces",
            "Number of Kubernetes namespaces that receive secrets",
            namespaces.clone(),
        );
        let help = "Number of out-of-sync Secrets and service accounts, plus failing Kubernetes watches";
        registry.register("out_of_date", help, out_of_date.clone());
        registry.register(
            "writes",
            "Kubernetes objects that pi sync created, updated or deleted",
            writes.clone(),
        );
        registry.register("errors", "Failed attempts to update or watch Kubernetes objects", errors.clone());
        let version = registry.sub_registry_with_label(("version".into(), env!("CARGO_PKG_VERSION").into()));
        version.register("build_info", "The version of `pi sync`", ConstGauge::new(1_i64));
        Self {
            registry,
            regions: regions.len(),
            connected: Mutex::default(),
            region_connected,
            kubernetes_connected,
            namespaces,
            out_of_date,
            writes,
            errors,
        }
    }

    pub(crate) fn set_connected(&self, region: &str, is_connected: bool) {
        let mut connected = self.connected();
        if is_connected {
            connected.insert(region.to_owned());
        } else {
            connected.remove(region);
        }
        self.region_connected.set(i64::from(connected.len() == self.regions));
    }

    fn connected(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.connected.lock().expect("no holder of the lock panics")
    }
}

impl Monitored for Metrics {
    fn counted(&self) -> &Registry {
        &self.registry
    }

    fn checks(&self) -> Vec<Check> {
        // One region suffices for readiness, so that a rollout can finish during an outage.
        let no_region = if self.connected().is_empty() {
            CheckResult::Unready("cannot read or watch the secrets in any Pi region")
        } else {
            CheckResult::Warning(
                "cannot read or watch the secrets in some Pi regions; see the log of pi sync",
            )
        };
        let no_kubernetes = CheckResult::Unready("cannot list Secrets");
        let out_of_date =
            CheckResult::Warning("some Kubernetes objects are not in sync; see the log of pi sync");
        vec![
            Check::new("region", (self.region_connected.get() != 1).then_some(no_region)),
            Check::new("kubernetes", (self.kubernetes_connected.get() != 1).then_some(no_kubernetes)),
            Check::new("copies", (self.out_of_date.get() != 0).then_some(out_of_date)),
        ]
    }
}
