//! The cluster file as a person writes it, and the checks that turn it into a [`Cluster`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::num::NonZeroU16;

use pi_runtime::config::{Problem, Problems, Settings};
use pi_types::limits::REGION_NODES_MAX;
use pi_types::{ClusterName, RegionName};
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqAccessDeserializer};
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use toml::Table;

use crate::ports::{CLIENT_PORT, GATEWAY_MONITOR_PORT, GATEWAY_PORT, NODE_MONITOR_PORT, RAFT_PORT};
use crate::{Cluster, Gateway, Host, Kubernetes, Node, Region, kubernetes};

/// Five years. A short lifetime would gain little: without revocation, a leaked key needs a new CA.
const CERTIFICATE_DAYS: u32 = 1_825;
/// The lifetime of a new CA, which no certificate can exceed.
const CERTIFICATE_DAYS_MAX: u64 = 3_650;

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct File {
    name: ClusterName,
    certificate_days: Option<u32>,
    gateways: Vec<HostOr<WrittenGateway>>,
    #[serde(default)]
    gateway_names: Vec<Host>,
    #[serde(default)]
    gateway_settings: Table,
    regions: BTreeMap<RegionName, WrittenRegion>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenGateway {
    host: Host,
    region: Option<RegionName>,
    port: Option<NonZeroU16>,
    monitor_port: Option<NonZeroU16>,
    #[serde(default)]
    settings: Table,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenRegion {
    nodes: WrittenNodes,
    #[serde(default)]
    removed: BTreeSet<u64>,
    #[serde(default)]
    issuers: Vec<Table>,
    #[serde(default)]
    settings: Table,
    kubernetes: Option<Kubernetes>,
}

#[derive(Clone, Serialize)]
#[serde(untagged)]
enum WrittenNodes {
    /// By id. The keys of a TOML table are always text.
    Machines(BTreeMap<String, HostOr<WrittenNode>>),
    /// Only the ids, which determine the addresses.
    Pods(Vec<u64>),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenNode {
    host: Host,
    client_port: Option<NonZeroU16>,
    raft_port: Option<NonZeroU16>,
    monitor_port: Option<NonZeroU16>,
    #[serde(default)]
    settings: Table,
}

impl Settings for File {
    const EXAMPLE: &'static str = r#"
        name = "pi"
        gateways = ["pi.example.com"]
        [regions.us-central1]
        nodes = { 1 = "node-1.example.com", 2 = "node-2.example.com", 3 = "node-3.example.com" }
    "#;

    fn problems(&self) -> Problems {
        self.clone().check().err().unwrap_or_default()
    }
}

impl File {
    /// Fills in the defaults, and checks the relations between keys.
    pub(crate) fn check(self) -> Result<Cluster, Problems> {
        let mut problems = Problems::default();
        let certificate_days = self.certificate_days.unwrap_or(CERTIFICATE_DAYS);
        problems.within("certificate_days", certificate_days.into(), 1..=CERTIFICATE_DAYS_MAX);
        if self.gateways.is_empty() {
            problems.push(Problem::found("gateways", "none", "at least one: gateways = [\"HOST\"]"));
        }
        if self.regions.is_empty() {
            problems.push(Problem::found("regions", "none", "at least one section [regions.NAME]"));
        }

        let gateways = self.gateways.into_iter().map(|HostOr(gateway)| gateway.with_defaults()).collect();
        let regions = self.regions.into_iter();
        let regions = regions.map(|(name, region)| (name.clone(), region.check(name, &mut problems)));
        let mut cluster = Cluster {
            name: self.name,
            certificate_days,
            gateways,
            gateway_names: self.gateway_names,
            gateway_settings: self.gateway_settings,
            regions: regions.collect(),
        };
        if cluster.is_in_kubernetes() {
            kubernetes::add_defaults(&mut cluster);
            kubernetes::check(&cluster, &mut problems);
        } else {
            check_addresses(&cluster, &mut problems);
            check_no_regions(&cluster.gateways, &mut problems);
        }
        problems.finish().map(|()| cluster)
    }
}

impl WrittenGateway {
    fn with_defaults(self) -> Gateway {
        Gateway {
            host: self.host,
            region: self.region,
            port: self.port.map_or(GATEWAY_PORT, NonZeroU16::get),
            monitor_port: self.monitor_port.map_or(GATEWAY_MONITOR_PORT, NonZeroU16::get),
            settings: self.settings,
        }
    }
}

impl WrittenNode {
    fn at(host: Host) -> Self {
        Self { host, client_port: None, raft_port: None, monitor_port: None, settings: Table::new() }
    }

    fn with_defaults(self) -> Node {
        Node {
            host: self.host,
            client_port: self.client_port.map_or(CLIENT_PORT, NonZeroU16::get),
            raft_port: self.raft_port.map_or(RAFT_PORT, NonZeroU16::get),
            monitor_port: self.monitor_port.map_or(NODE_MONITOR_PORT, NonZeroU16::get),
            settings: self.settings,
        }
    }
}

impl WrittenRegion {
    fn check(self, name: RegionName, problems: &mut Problems) -> Region {
        let key = format!("regions.{name}.nodes");
        let (written, kubernetes): (Vec<_>, _) = match self.nodes {
            WrittenNodes::Machines(nodes) => {
                if self.kubernetes.is_some() {
                    problems.push(Problem::found(&key, "hosts", "only ids in Kubernetes: nodes = [1, 2, 3]"));
                }
                (nodes.into_iter().map(|(id, HostOr(node))| (id, node)).collect(), None)
            }
            WrittenNodes::Pods(ids) => {
                let kubernetes = self.kubernetes.unwrap_or_default();
                let pod = |id: &u64| (id.to_string(), WrittenNode::at(kubernetes.node_host(*id)));
                (ids.iter().map(pod).collect(), Some(kubernetes))
            }
        };
        if !(1..=REGION_NODES_MAX).contains(&written.len()) {
            let expected = format!("1 to {REGION_NODES_MAX} nodes (usually 3)");
            problems.push(Problem::found(&key, written.len(), expected));
        }

        let mut nodes = BTreeMap::new();
        for (text, node) in written {
            match node_id(&text) {
                Some(id) if nodes.contains_key(&id) => {
                    problems.push(Problem::found(&key, format!("the id {id} twice"), "each id once"));
                }
                Some(id) => _ = nodes.insert(id, node.with_defaults()),
                None => {
                    problems.push(Problem::found(
                        &key,
                        format!("the id {text:?}"),
                        "a number from 1 to 2^63-1",
                    ));
                }
            }
        }

        let key = format!("regions.{name}.removed");
        if self.removed.contains(&0) {
            problems.push(Problem::found(&key, 0, "ids from 1 to 2^63-1"));
        }
        for id in self.removed.iter().filter(|id| nodes.contains_key(*id)) {
            let reason = format!(
                "node {id} is also in `nodes`. An id is never used again: delete it from `nodes`, and give \
                 its replacement a new id"
            );
            problems.push(Problem::new(&key, reason));
        }
        Region {
            name,
            nodes,
            removed: self.removed,
            issuers: self.issuers,
            settings: self.settings,
            kubernetes,
        }
    }
}

/// Accepts only the usual spelling, so that `1` and `01` cannot both name a node.
fn node_id(text: &str) -> Option<u64> {
    let id = text.parse::<i64>().ok().filter(|id| *id > 0 && id.to_string() == text)?;
    id.try_into().ok()
}

/// On machines, a gateway belongs to no region.
fn check_no_regions(gateways: &[Gateway], problems: &mut Problems) {
    for (at, _) in gateways.iter().enumerate().filter(|(_, gateway)| gateway.region.is_some()) {
        let reason =
            "this key is only for regions in Kubernetes. Remove it: every gateway serves all regions";
        problems.push(Problem::new(format!("gateways[{at}].region"), reason).against("regions"));
    }
}

/// Reports each server with a listen address that an earlier server, or it itself, already uses.
fn check_addresses(cluster: &Cluster, problems: &mut Problems) {
    let gateways = cluster.gateways.iter().enumerate();
    let gateways =
        gateways.map(|(at, it)| (format!("gateways[{at}]"), vec![it.address(), it.monitor_address()]));
    let nodes = cluster.regions.values().flat_map(|region| {
        region.nodes.iter().map(move |(id, it)| {
            let addresses = vec![it.client_address(), it.raft_address(), it.monitor_address()];
            (format!("regions.{}.nodes.{id}", region.name), addresses)
        })
    });

    let mut users = BTreeMap::new();
    for (key, addresses) in gateways.chain(nodes) {
        for address in addresses {
            if let Some(other) = users.insert(address.clone(), key.clone()) {
                let reason = format!("{address} is already used by `{other}`. Choose another host or port");
                problems.push(Problem::new(&key, reason));
                break;
            }
        }
    }
}

impl<'de> Deserialize<'de> for WrittenNodes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodesVisitor)
    }
}

struct NodesVisitor;

const HOSTS_OR_IDS: &str = "{ 1 = \"HOST\", … } for machines, or [1, 2, 3] for Kubernetes";

impl<'de> Visitor<'de> for NodesVisitor {
    type Value = WrittenNodes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HOSTS_OR_IDS)
    }

    fn visit_map<A: MapAccess<'de>>(self, hosts: A) -> Result<WrittenNodes, A::Error> {
        Deserialize::deserialize(MapAccessDeserializer::new(hosts)).map(WrittenNodes::Machines)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, ids: A) -> Result<WrittenNodes, A::Error> {
        Deserialize::deserialize(SeqAccessDeserializer::new(ids)).map(WrittenNodes::Pods)
    }
}

/// A section with the key `host`, or only that key's value: `"a"` is short for `{ host = "a" }`.
#[derive(Clone, Serialize)]
#[serde(transparent)]
struct HostOr<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for HostOr<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(HostOrVisitor(PhantomData)).map(Self)
    }
}

struct HostOrVisitor<T>(PhantomData<T>);

const HOST_OR_SECTION: &str = "\"HOST\" or { host = \"HOST\", … }";

impl<'de, T: Deserialize<'de>> Visitor<'de> for HostOrVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HOST_OR_SECTION)
    }

    fn visit_str<E: de::Error>(self, host: &str) -> Result<T, E> {
        T::deserialize(MapDeserializer::<_, E>::new(std::iter::once(("host", host))))
    }

    fn visit_map<A: MapAccess<'de>>(self, section: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(section))
    }
}
