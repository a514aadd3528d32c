//! What a gateway tells those who monitor it: requests by region and outcome, and how each region is.
//!
//! `docs/reference/metrics.md` lists every metric; an end-to-end test holds it against a running gateway.

use std::sync::Arc;

use http::Response;
use pi_net::Security;
use pi_net::monitor::count::{Labels, Requests};
use pi_net::monitor::{Check, Found, Monitored};
use pi_runtime::shutdown::Shutdown;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use tonic::{Code, Status};

use crate::body::Body;
use crate::config::ReadyNeeds;
use crate::region::Region;

const PREFIX: &str = "pi_gateway";

/// What there is to read of a region.
type Reading = fn(&Region) -> usize;

/// What monitoring reads of a gateway.
pub(crate) struct Page {
    counted: Registry,
    requests: Arc<Requests>,
    regions: Vec<Arc<Region>>,
    material: Vec<Security>,
    ready_needs: ReadyNeeds,
    shutdown: Shutdown,
}

impl Page {
    /// `material`: all of the gateway's certificates.
    pub(crate) fn new(
        regions: &[Arc<Region>],
        material: &[Security],
        ready_needs: ReadyNeeds,
        shutdown: Shutdown,
    ) -> Self {
        let mut counted = Registry::with_prefix(PREFIX);
        let names = regions.iter().map(|region| region.name.clone());
        let requests = Requests::new(&mut counted, "region", names);
        counted.register(
            "build",
            "The gateway's version",
            Info::new([("version", env!("CARGO_PKG_VERSION"))]),
        );
        Self {
            counted,
            requests,
            regions: regions.to_vec(),
            material: material.to_vec(),
            ready_needs,
            shutdown,
        }
    }

    fn files_fail(&self) -> bool {
        self.material.iter().any(|security| security.failure().is_some())
    }

    /// Where requests are counted.
    pub(crate) fn requests(&self) -> Arc<Requests> {
        Arc::clone(&self.requests)
    }
}

/// How a request ended, as its caller is told. A stream that began is a success.
pub(crate) fn outcome(answer: &Result<Response<Body>, Status>) -> Code {
    match answer {
        Ok(answer) => {
            let trailers = answer.body().trailers().unwrap_or(answer.headers());
            trailers.get(Status::GRPC_STATUS).map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
        }
        Err(status) => status.code(),
    }
}

impl Monitored for Page {
    fn counted(&self) -> &Registry {
        &self.counted
    }

    fn measure(&self) -> Result<Registry, String> {
        let mut now = Registry::with_prefix(PREFIX);
        let gauges: [(&str, &str, Reading); 7] = [
            ("region_seeds", "Configured seeds of the region", |it| it.seeds().configured.len()),
            ("region_seeds_outdated", "Configured seeds that lead to no member of the region", |it| {
                it.seeds().outdated.len()
            }),
            ("region_reachable", "1 while a node of the region answers", |it| it.reachable().into()),
            ("region_available", "1 while the region's leader is known and answers", |it| {
                it.available().into()
            }),
            (
                "region_requests_open",
                "Requests that wait for the region's first answer",
                Region::requests_open,
            ),
            ("region_nodes_out_of_reach", "Nodes of the region that have not answered for 3 seconds", |it| {
                it.out_of_reach().len()
            }),
            ("region_streams_open", "Streams of the region that last", Region::streams_open),
        ];
        for (name, help, read) in gauges {
            let family = Family::<Labels<1>, Gauge>::default();
            for region in &self.regions {
                let value = i64::try_from(read(region)).unwrap_or(i64::MAX);
                family.get_or_create(&[("region", region.name.clone())]).set(value);
            }
            now.register(name, help, family);
        }
        let changes = Family::<Labels<1>, Counter>::default();
        for region in &self.regions {
            changes.get_or_create(&[("region", region.name.clone())]).inc_by(region.leaders.changes());
        }
        now.register(
            "region_leader_changes",
            "How often another node led than before, as the gateway saw it",
            changes,
        );
        let end_ms = self.material.iter().filter_map(Security::end_ms).min().unwrap_or_default();
        let help = "When a certificate of the gateway's or an authority's ends, whichever is first, since 1970; 0 in plaintext";
        now.register_with_unit(
            "certificate_end_timestamp",
            help,
            Unit::Seconds,
            ConstGauge::new(end_ms / 1_000),
        );
        let help = "1 while the certificate files cannot be used; the gateway would not start with them";
        now.register("certificate_files_failing", help, ConstGauge::new(i64::from(self.files_fail())));
        Ok(now)
    }

    fn checks(&self) -> Vec<Check> {
        let expired = self.material.iter().any(Security::has_expired);
        let any_answers = self.regions.iter().any(|region| region.was_found() && region.reachable());
        let own = [
            Check::new("running", !self.shutdown.is_requested(), Found::Unready("the gateway is stopping")),
            Check::new("certificate", !expired, Found::Unready("it has expired; replace its files")),
            Check::new(
                "certificate files",
                !self.files_fail(),
                Found::Noted("they cannot be used; see the log"),
            ),
            Check::new("regions", any_answers, Found::Unready("no region answers")),
        ];
        let regions = self.regions.iter().map(|region| {
            const NOT_FOUND: &str = "no seed has answered since the start; check `seeds`";
            // A region that is down is down for every gateway, and this one still serves the others.
            let found = match self.ready_needs {
                ReadyNeeds::EveryRegion if !region.was_found() => Found::Unready(NOT_FOUND),
                _ if !region.was_found() => Found::Noted(NOT_FOUND),
                _ if !region.reachable() => Found::Noted("none of its nodes answers"),
                _ if !region.available() => Found::Noted("it has no leader at present"),
                _ if !region.seeds().outdated.is_empty() => Found::Noted("seeds are outdated; see the log"),
                _ => Found::Well,
            };
            Check { name: format!("region {}", region.name), found }
        });
        own.into_iter().chain(regions).collect()
    }
}
