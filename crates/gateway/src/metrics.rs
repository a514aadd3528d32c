//! The gateway's metrics and readiness checks.
//!
//! `docs/reference/metrics.md` lists every metric; an end-to-end test checks that list.
//!
//! A region's *route* is what the gateway knows about its nodes and its leader. Of a check's
//! results, only `Unready` makes `/readyz` fail.

use std::sync::Arc;

use pi_net::monitor::count::{Labels, Requests};
use pi_net::monitor::{Check, CheckResult, Monitored};
use pi_net::{Expiry, Security};
use pi_runtime::shutdown::Shutdown;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::region::Region;
use crate::regions::Regions;
use crate::route::{IGNORED, State, UNREACHABLE};
use crate::secure::Certificates;
use crate::source::Sources;

const PREFIX: &str = "pi_gateway";

/// The data behind `/metrics` and `/readyz`.
pub(crate) struct Page {
    /// The metrics that are updated as events happen. `measure` reads the others at each scrape.
    counted: Registry,
    pub(crate) requests: Arc<Requests>,
    regions: Arc<Regions>,
    certificates: Certificates,
    shutdown: Shutdown,
}

impl Page {
    pub(crate) fn new(
        regions: Arc<Regions>,
        sources: &Sources,
        certificates: Certificates,
        shutdown: Shutdown,
    ) -> Self {
        let mut counted = Registry::with_prefix(PREFIX);
        let requests = Requests::new(&mut counted, "region", []);
        let version = counted.sub_registry_with_label(("version".into(), env!("CARGO_PKG_VERSION").into()));
        version.register("build_info", "The gateway's version", ConstGauge::new(1_i64));
        let help = "Number of connections and unauthenticated requests refused for exceeding a gateway limit";
        counted.register("refusals", help, sources.refusals.clone());
        Self { counted, requests, regions, certificates, shutdown }
    }

    fn files_fail(&self) -> bool {
        self.certificates.all().any(|security| security.failure().is_some())
    }
}

impl Monitored for Page {
    fn counted(&self) -> &Registry {
        &self.counted
    }

    fn measure(&self) -> Result<Registry, String> {
        let mut now = Registry::with_prefix(PREFIX);
        let regions = self.regions.load();
        let labels = |region: &Region| [("region", region.name().to_owned())];
        let mut gauge = |name: &str, help: &str, read: fn(&Region) -> usize| {
            let family = Family::<Labels<1>, Gauge>::default();
            for region in regions.values() {
                family.get_or_create(&labels(region)).set(i64::try_from(read(region)).unwrap_or(i64::MAX));
            }
            now.register(name, help, family);
        };

        gauge("region_seeds", "Number of seed addresses configured for the region", |region| {
            region.contacts.lock().configured.len()
        });
        gauge(
            "region_seeds_outdated",
            "Number of configured seed addresses that do not belong to a member of the region",
            |region| region.contacts.lock().outdated.len(),
        );
        gauge("region_reachable", "1 if at least one node of the region is reachable", |region| {
            region.route().state.is_reachable().into()
        });
        gauge("region_available", "1 if the region's leader is known and reachable", |region| {
            region.route().leader.is_available().into()
        });
        let help = "1 while the region must get the other regions' revocations before its leader serves";
        gauge("region_held", help, |region| region.hold.is_active().into());
        gauge(
            "region_requests_open",
            "Number of requests waiting for their first response from the region",
            |region| region.config.limits.requests_per_region_max - region.requests.available_permits(),
        );
        let help = "Number of the region's nodes that have not responded for 3 seconds";
        gauge("region_nodes_out_of_reach", help, |region| region.route().out_of_reach().len());
        gauge("region_streams_open", "Number of open long-lived streams to the region", |region| {
            region.streams_open()
        });

        let changes = Family::<Labels<1>, Counter>::default();
        for region in regions.values() {
            changes.get_or_create(&labels(region)).inc_by(region.leaders.changes());
        }
        let help = "Number of leader changes seen by the gateway";
        now.register("region_leader_changes", help, changes);

        let Expiry { end_ms, warn_ms } = self.certificates.expiry().unwrap_or_default();
        let help =
            "Earliest expiry of the gateway's certificates and CAs, as a Unix timestamp; 0 without TLS";
        now.register_with_unit(
            "certificate_end_timestamp",
            help,
            Unit::Seconds,
            ConstGauge::new(end_ms / 1_000),
        );
        let help = "Unix time from which the gateway warns that a certificate or CA expires; 0 without TLS";
        let warn_s = ConstGauge::new(warn_ms / 1_000);
        now.register_with_unit("certificate_warning_timestamp", help, Unit::Seconds, warn_s);
        let help = "1 if the certificate files on disk are invalid, which would prevent a restart";
        now.register("certificate_files_failing", help, ConstGauge::new(i64::from(self.files_fail())));
        Ok(now)
    }

    fn checks(&self) -> Vec<Check> {
        let expired = self.certificates.all().any(Security::has_expired);
        let regions = self.regions.load();
        let any_answers = regions
            .values()
            .map(|region| region.route())
            .any(|route| route.was_found && route.state.is_reachable());
        let own = [
            Check::new(
                "running",
                self.shutdown.is_requested().then_some(CheckResult::Unready("the gateway is shutting down")),
            ),
            Check::new(
                "certificate",
                expired.then_some(CheckResult::Unready("the certificate has expired; replace its files")),
            ),
            Check::new(
                "certificate files",
                self.files_fail().then_some(CheckResult::Warning(
                    "cannot load the certificate files; see the gateway's log",
                )),
            ),
            Check::new("regions", (!any_answers).then_some(CheckResult::Unready("no region is reachable"))),
        ];
        let regions = regions.values().map(|region| {
            const NOT_FOUND: &str = "no seed address has responded since startup; check `seeds`";
            // A failed region does not make this gateway unready: it has failed for every gateway,
            // and the other regions are still served.
            let has_outdated_contacts = !region.contacts.lock().outdated.is_empty();
            let route = region.route();
            let found = match route.state {
                _ if !route.was_found && region.is_needed_for_readiness() => CheckResult::Unready(NOT_FOUND),
                _ if region.hold.is_of_startup() => {
                    CheckResult::Unready("the gateway has just started, and is delivering revocations")
                }
                _ if !route.was_found => CheckResult::Warning(NOT_FOUND),
                State::Ignored => CheckResult::Warning(IGNORED),
                state if !state.is_reachable() => CheckResult::Warning(UNREACHABLE),
                _ if !route.leader.is_available() => CheckResult::Warning("the region has no leader"),
                _ if has_outdated_contacts => {
                    CheckResult::Warning("the configured seed addresses are outdated; see the gateway's log")
                }
                _ => CheckResult::Passed,
            };
            Check { name: format!("region {}", region.name()), result: found }
        });
        own.into_iter().chain(regions).collect()
    }
}
