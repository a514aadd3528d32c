//! The kubelet's metrics and readiness checks.
//!
//! `docs/reference/metrics.md` lists every metric; an end-to-end test checks that list.

use std::time::Duration;

use pi_net::monitor::count::Labels;
use pi_net::monitor::{Check, CheckResult, Monitored};
use pi_runtime::shutdown::Shutdown;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::plan::{PullFailure, Pulled};

/// Updated by the main loop in `agent.rs`.
pub(crate) struct Metrics {
    registry: Registry,
    shutdown: Shutdown,
    pulls: Family<Labels<1>, Counter>,
    durations: Histogram,
    pub pods: Gauge,
    pub pods_waiting: Gauge,
    pub watching: Gauge,
    pub acting: Gauge,
}

impl Metrics {
    pub(crate) fn new(shutdown: Shutdown) -> Self {
        let mut registry = Registry::with_prefix("pi_kubelet");

        let pulls = Family::<Labels<1>, Counter>::default();
        let help = "Image pulls by outcome: `pulled`, `present` (already on the machine), or a failure \
             reason such as `ErrImagePull`";
        registry.register("pulls", help, pulls.clone());
        // The series starts at 0, so that the first pull shows as an increase.
        drop(pulls.get_or_create(&[("outcome", "pulled".to_owned())]));

        // From a small image on a fast network to half an hour.
        let durations = Histogram::new(exponential_buckets(0.1, 2.0, 15));
        let help = "Duration of successful image pulls";
        registry.register_with_unit("pull_duration", help, Unit::Seconds, durations.clone());

        let [pods, pods_waiting, watching, acting]: [Gauge; 4] = Default::default();
        registry.register("pods", "Number of pods bound to this machine", pods.clone());
        registry.register("pods_waiting", "Number of pods waiting for a pull secret", pods_waiting.clone());
        registry.register("watching", "1 if pi-kubelet's watch of its pods is connected", watching.clone());
        let help = "1 if the region acknowledges pi-kubelet's heartbeats, otherwise 0. While it is 0, \
             pi-kubelet pauses image pulls and status reports";
        registry.register("acting", help, acting.clone());

        let version = registry.sub_registry_with_label(("version".into(), env!("CARGO_PKG_VERSION").into()));
        version.register("build_info", "pi-kubelet's version", ConstGauge::new(1_i64));
        Self { registry, shutdown, pulls, durations, pods, pods_waiting, watching, acting }
    }

    pub(crate) fn pulled(&self, result: &Result<Pulled, PullFailure>) {
        let outcome = match result {
            Ok(Pulled { took_ms: Some(took_ms), .. }) => {
                self.durations.observe(Duration::from_millis(*took_ms).as_secs_f64());
                "pulled"
            }
            Ok(Pulled { took_ms: None, .. }) => "present",
            Err(failure) => failure.reason,
        };
        self.pulls.get_or_create(&[("outcome", outcome.to_owned())]).inc();
    }
}

impl Monitored for Metrics {
    fn counted(&self) -> &Registry {
        &self.registry
    }

    fn checks(&self) -> Vec<Check> {
        let unacknowledged = "the region does not acknowledge this pi-kubelet's heartbeats; check that a gateway is reachable \
             and that no other pi-kubelet runs for this machine";
        vec![
            Check::new(
                "running",
                self.shutdown.is_requested().then_some(CheckResult::Unready("pi-kubelet is shutting down")),
            ),
            Check::new(
                "acknowledged",
                (self.acting.get() != 1).then_some(CheckResult::Unready(unacknowledged)),
            ),
            Check::new(
                "watching",
                (self.watching.get() != 1).then_some(CheckResult::Warning("the pod watch is disconnected")),
            ),
        ]
    }
}
