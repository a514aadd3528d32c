//! A region in Kubernetes: the addresses that the chart `deploy/helm/pi-secrets` gives its servers,
//! and what such a cluster file cannot have.

use pi_runtime::config::{Problem, Problems};
use pi_types::Namespace;
use serde::{Deserialize, Serialize};

use crate::ports::GATEWAY_MONITOR_PORT;
use crate::{Cluster, Host, Region};

/// The section `[regions.NAME.kubernetes]`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kubernetes {
    namespace: Option<Namespace>,
}

impl Kubernetes {
    /// The label that has a node's id, on all objects of that node.
    pub const NODE_LABEL: &str = "secrets.pi/node";

    /// The namespace of the Helm release.
    pub fn namespace(&self) -> &str {
        self.namespace.as_ref().map_or("pi", Namespace::as_str)
    }

    /// The name of a node's Service, StatefulSet and Secret.
    pub fn node_name(id: u64) -> String {
        format!("pi-node-{id}")
    }

    /// The name of the gateways inside the Kubernetes cluster.
    pub fn gateway_host(&self) -> Host {
        self.service_host("pi-gateway")
    }

    pub(crate) fn node_host(&self, id: u64) -> Host {
        self.service_host(&Self::node_name(id))
    }

    fn service_host(&self, service: &str) -> Host {
        format!("{service}.{}.svc", self.namespace()).parse().expect("both names are DNS labels")
    }
}

impl Cluster {
    /// The only region, if it runs in Kubernetes.
    pub fn in_kubernetes(&self) -> Option<(&Region, &Kubernetes)> {
        self.regions.values().find_map(|region| Some((region, region.kubernetes.as_ref()?)))
    }
}

/// Reports what the chart cannot run.
pub(crate) fn check(cluster: &Cluster, problems: &mut Problems) {
    let Some((region, _)) = cluster.in_kubernetes() else { return };

    if cluster.regions.len() > 1 {
        let reason = format!(
            "region {} runs in Kubernetes, where only its own gateways reach it. It needs a cluster file of \
             its own, in another directory",
            region.name
        );
        problems.push(Problem::new("regions", reason));
    }

    if cluster.gateways.len() > 1 {
        let reason = "in Kubernetes, all gateways share one Service. List only its name, and put further \
                      names into `gateway_names`";
        problems.push(Problem::new("gateways", reason));
    }
    if let Some(gateway) = cluster.gateways.iter().find(|it| it.monitor_port != GATEWAY_MONITOR_PORT) {
        let expected = format!("{GATEWAY_MONITOR_PORT} in Kubernetes");
        problems.push(Problem::found("gateways.monitor_port", gateway.monitor_port, expected));
    }
}
