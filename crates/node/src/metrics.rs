//! The counters of a node. Values that are read at each scrape are in `operations::monitoring`.
//!
//! `docs/reference/metrics.md` lists every metric. An end-to-end test compares it with a live node.

use std::sync::Arc;

use pi_net::monitor::count::{Labels, Requests, Running};
use pi_proto::reason;
use pi_proto::status::reason_of;
use pi_raft::ReplicaMetrics;
use pi_seal::kms::Kms;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use prost::Message as _;
use tonic::{Code, Status};

use crate::config::Identity;
use crate::sealing::counted::{Counted, OPERATIONS};

pub(crate) struct Metrics {
    pub registry: Registry,
    requests: Arc<Requests>,
    refusals: Family<Labels<1>, Counter>,
    kms: Arc<Requests>,
}

impl Metrics {
    pub(crate) fn new(identity: &Identity, replica: &ReplicaMetrics) -> Self {
        let mut registry = registry(identity);
        let requests = Requests::new(&mut registry, "method", methods());
        let refusals = Family::<Labels<1>, Counter>::default();
        // These series start at 0, so that Prometheus sees the first refusal as an increase.
        for reason in [reason::QUOTA_EXCEEDED, reason::POD_QUOTA_EXCEEDED] {
            drop(refusals.get_or_create(&[("reason", reason.to_owned())]));
        }
        let help = "Refused requests by reason (see /usr/share/doc/pi-secrets/reference/errors.md)";
        registry.register("refusals", help, Family::clone(&refusals));
        let version = registry.sub_registry_with_label(("version".into(), env!("CARGO_PKG_VERSION").into()));
        version.register("build_info", "The node's version", ConstGauge::new(1_i64));
        count_replica(&mut registry, replica);
        let operations = OPERATIONS.map(str::to_owned);
        let kms = Requests::new(registry.sub_registry_with_prefix("kms"), "operation", operations);
        Self { registry, requests, refusals, kms }
    }

    /// Wraps a KMS so that its calls are counted and timed.
    pub(crate) fn counted(&self, kms: Arc<dyn Kms>) -> Arc<dyn Kms> {
        Arc::new(Counted { kms, requests: Arc::clone(&self.kms) })
    }

    pub(crate) fn begin(&self, path: &str) -> Running {
        self.requests.begin(path.trim_prefix('/'))
    }

    /// Counts a finished request. `refused` is its error status, if it failed.
    pub(crate) fn end(&self, running: Running, refused: Option<&Status>) -> Code {
        if let Some(reason) = refused.and_then(reason_of) {
            self.refusals.get_or_create(&[("reason", reason)]).inc();
        }
        let code = refused.map_or(Code::Ok, Status::code);
        running.end(code);
        code
    }
}

fn count_replica(registry: &mut Registry, replica: &ReplicaMetrics) {
    let ReplicaMetrics { appends, applies, snapshots_taken, snapshots_installed, .. } = replica.clone();
    let help = "Time to write and sync a batch of Raft log entries to disk";
    registry.register_with_unit("raft_append_duration", help, Unit::Seconds, appends);
    let help = "Time to apply a batch of committed Raft log entries";
    registry.register_with_unit("raft_apply_duration", help, Unit::Seconds, applies);
    registry.register("snapshots_taken", "Raft snapshots taken by this node", snapshots_taken);
    let help = "Raft snapshots received from the leader because this node fell too far behind";
    registry.register("snapshots_installed", help, snapshots_installed);
}

/// An empty registry that labels every sample with the region and the node.
pub(crate) fn registry(identity: &Identity) -> Registry {
    let labels = [("region", identity.region.to_string()), ("node", identity.node_id.to_string())];
    let labels = labels.into_iter().map(|(name, value)| (name.into(), value.into()));
    Registry::with_prefix_and_labels("pi_region", labels)
}

/// The names of all RPCs, as `package.Service/Method`.
fn methods() -> Vec<String> {
    let set = prost_types::FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET)
        .expect("the descriptors were encoded by our own build");
    let mut methods = Vec::new();
    for file in &set.file {
        for service in &file.service {
            let names = service.method.iter();
            methods.extend(
                names.map(|method| format!("{}.{}/{}", file.package(), service.name(), method.name())),
            );
        }
    }
    methods
}
