//! Regions in Kubernetes: the addresses that the chart `deploy/helm/pi-secrets` gives their
//! servers, and what such a cluster file cannot have.
//!
//! Each region is one Helm release with its own gateways, which dial the nodes of all regions.

use std::collections::BTreeMap;

use pi_runtime::config::{Problem, Problems};
use pi_types::Namespace;
use serde::{Deserialize, Serialize};

use crate::ports::GATEWAY_MONITOR_PORT;
use crate::{Cluster, Gateway, Host, Region};

/// The section `[regions.NAME.kubernetes]`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kubernetes {
    namespace: Option<Namespace>,
    /// The DNS domain in which other regions' gateways find the nodes, instead of their Services.
    pub domain: Option<Host>,
    /// kubectl's context for the region's Kubernetes cluster. `None` for the current one.
    pub context: Option<String>,
    values: Option<Vec<String>>,
    /// Whether a tool such as Argo CD applies the chart, so that `pi` must not run `helm upgrade`.
    #[serde(default)]
    pub gitops: bool,
}

impl Kubernetes {
    /// The label that has a node's id, on all objects of that node.
    pub const NODE_LABEL: &str = "secrets.pi/node";

    /// Prefix of the annotations in which a Secret records each CA's stage in a rotation, by CA id.
    pub const CA_ANNOTATION: &str = "ca.secrets.pi/";

    /// The operator's values files for the chart, relative to the cluster file.
    pub fn values(&self) -> Vec<&str> {
        match &self.values {
            Some(files) => files.iter().map(String::as_str).collect(),
            None => vec!["values.yaml"],
        }
    }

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
    /// The regions that run in Kubernetes: all or none.
    pub fn in_kubernetes(&self) -> impl Iterator<Item = (&Region, &Kubernetes)> {
        self.regions.values().filter_map(|region| Some((region, region.kubernetes.as_ref()?)))
    }

    /// Whether the cluster runs in Kubernetes, and not on machines.
    pub fn is_in_kubernetes(&self) -> bool {
        self.in_kubernetes().next().is_some()
    }

    /// Whether the cluster consists of several Helm releases, each with one entry in `gateways`.
    pub fn has_several_releases(&self) -> bool {
        self.is_in_kubernetes() && self.gateways.len() > 1
    }

    /// The names in a gateway's certificate.
    pub fn names_of(&self, gateway: &Gateway) -> Vec<Host> {
        let mut names = Vec::from_iter([&gateway.host].into_iter().chain(&self.gateway_names).cloned());
        if let Some((_, kubernetes)) = self.in_kubernetes().find(|(region, _)| gateway.runs_in(region)) {
            // The loopback address is for `kubectl port-forward`.
            names.extend([kubernetes.gateway_host(), "127.0.0.1".parse().expect("it is an address")]);
        }
        names
    }
}

impl Gateway {
    /// Whether the gateway belongs to the Helm release of this region.
    pub fn runs_in(&self, region: &Region) -> bool {
        self.region.as_ref() == Some(&region.name)
    }

    /// The domain in which the gateway finds a region's nodes. `None` if it dials their own
    /// addresses.
    pub fn domain_of<'r>(&self, region: &'r Region) -> Option<&'r Host> {
        region.kubernetes.as_ref()?.domain.as_ref().filter(|_| !self.runs_in(region))
    }

    /// The `host:port` at which the gateway dials each node of a region.
    pub fn contacts_of(&self, region: &Region) -> Vec<String> {
        let Some(domain) = self.domain_of(region) else { return region.contacts() };
        let nodes = region.nodes.iter();
        nodes
            .map(|(id, node)| format!("{}.{domain}:{}", Kubernetes::node_name(*id), node.client_port))
            .collect()
    }
}

/// If the file has only one region, its gateway need not name it.
pub(crate) fn add_defaults(cluster: &mut Cluster) {
    if cluster.regions.len() == 1 {
        for gateway in cluster.gateways.iter_mut().filter(|gateway| gateway.region.is_none()) {
            gateway.region = cluster.regions.keys().next().cloned();
        }
    }
}

/// Reports what the chart cannot run. At least one region must be in Kubernetes.
pub(crate) fn check(cluster: &Cluster, problems: &mut Problems) {
    let on_machines = cluster.regions.values().find(|region| region.kubernetes.is_none());
    if let Some(((first, _), other)) = cluster.in_kubernetes().next().zip(on_machines) {
        let reason = format!(
            "region {} runs in Kubernetes, and region {} on machines. A cluster has only one kind, so one of \
             them needs a cluster file of its own, in another directory",
            first.name, other.name
        );
        return problems.push(Problem::new("regions", reason));
    }

    if check_gateways(cluster, problems) {
        cluster.regions.values().for_each(|region| check_one_gateway(cluster, region, problems));
    }
    check_namespaces(cluster, problems);
    check_domains(cluster, problems);
}

/// Returns whether every gateway has a region of the file.
fn check_gateways(cluster: &Cluster, problems: &mut Problems) -> bool {
    let names = Vec::from_iter(cluster.regions.keys().map(ToString::to_string)).join(", ");
    let mut all_have_region = !cluster.gateways.is_empty();
    for (at, gateway) in cluster.gateways.iter().enumerate() {
        let Gateway { host, monitor_port, region, .. } = gateway;
        if !cluster.regions.values().any(|region| gateway.runs_in(region)) {
            let found = region.as_ref().map_or("nothing".to_owned(), |name| format!("\"{name}\""));
            let expected = format!(
                "the region that runs it, one of {names}: {{ host = \"{host}\", region = \"NAME\" }}"
            );
            problems
                .push(Problem::found(format!("gateways[{at}].region"), found, expected).against("regions"));
            all_have_region = false;
        }
        if cluster.gateways[..at].iter().any(|other| other.host == *host && other.region != *region) {
            let reason = format!(
                "{host} is the host of two regions. Give each region its own, and put a name that leads to \
                 all of them into `gateway_names`"
            );
            problems.push(Problem::new("gateways", reason));
        }
        if *monitor_port != GATEWAY_MONITOR_PORT {
            let expected = format!("{GATEWAY_MONITOR_PORT} in Kubernetes");
            problems.push(Problem::found("gateways.monitor_port", monitor_port, expected));
        }
    }
    all_have_region
}

fn check_one_gateway(cluster: &Cluster, region: &Region, problems: &mut Problems) {
    let name = &region.name;
    let reason = match cluster.gateways.iter().filter(|gateway| gateway.runs_in(region)).count() {
        1 => return,
        0 => format!(
            "region {name} has no entry. In Kubernetes, each region runs its own gateways. Add their name: \
             {{ host = \"HOST\", region = \"{name}\" }}"
        ),
        _ => format!(
            "in Kubernetes, all gateways of region {name} share one Service. List only its name, and put \
             further names into `gateway_names`"
        ),
    };
    problems.push(Problem::new("gateways", reason).against("regions"));
}

/// With its own namespace, a region's files replace nothing in another region's Kubernetes cluster.
fn check_namespaces(cluster: &Cluster, problems: &mut Problems) {
    let mut users = BTreeMap::new();
    for (Region { name, .. }, kubernetes) in cluster.in_kubernetes() {
        let namespace = kubernetes.namespace();
        if let Some(other) = users.insert(namespace, name) {
            let reason = format!(
                "the regions {other} and {name} both have the namespace {namespace}. Each needs its own, also in \
                 separate Kubernetes clusters. Set `kubernetes.namespace` for the one that is new"
            );
            problems.push(Problem::new("regions", reason));
        }
    }
}

/// Node ids repeat between regions, so only the domain tells the nodes' names apart.
fn check_domains(cluster: &Cluster, problems: &mut Problems) {
    let services =
        cluster.in_kubernetes().map(|(region, it)| (format!("{}.svc", it.namespace()), &region.name));
    let mut users = BTreeMap::from_iter(services);

    for (Region { name, .. }, kubernetes) in cluster.in_kubernetes() {
        let Some(domain) = &kubernetes.domain else { continue };
        let key = format!("regions.{name}.kubernetes.domain");
        if domain.ip().is_some() {
            problems.push(Problem::found(key, domain, "a DNS domain for the names pi-node-ID.DOMAIN"));
        } else if let Some(other) = users.insert(domain.to_string(), name).filter(|other| *other != name) {
            let reason =
                format!("the nodes of region {other} already have names in {domain}. Choose another domain");
            problems.push(Problem::new(key, reason));
        }
    }
}
