//! The region `eu` and the objects of its namespace, for the unit tests of the checks. Nothing here
//! runs kubectl or Helm.

use std::io::{self, Seek as _};
use std::path::Path;
use std::time::Duration;

use pi_cluster_file::{Cluster, Kubernetes};
use serde_json::{Value, json};

use super::GUIDES;
use super::chart::Chart;
use super::helm::Helm;
use super::kubectl::Kubectl;
use super::objects::{Objects, POD, STATEFUL_SET};
use super::release::{Applier, Release};
use crate::cluster::file::ClusterFile;
use crate::cluster::findings::{Findings, Override};
use crate::cluster::workload::pod_name;
use crate::context::Context;
use crate::printer::Printer;

/// A cluster file with these `lines` in the region's section.
pub(super) fn cluster_file(lines: &str) -> ClusterFile<'static> {
    let path = Path::new("cluster.toml");
    let text = format!("name = 'pi'\ngateways = ['127.0.0.1']\n[regions.eu]\n{lines}");
    ClusterFile {
        path,
        cluster: Cluster::parse(path, &text).expect("the lines are valid"),
        all_regions: vec!["eu".to_owned()],
        all_node_hosts: Vec::new(),
        has_several_regions: false,
        manages_machines: false,
        wait: Duration::ZERO,
    }
}

/// A release that Helm applies, in a namespace with these `objects`. Its leader does not answer.
pub(super) fn release<'a>(file: &'a ClusterFile<'a>, objects: Vec<Value>) -> Release<'a> {
    let kubectl = Kubectl::example();
    Release {
        file,
        region: file.cluster.regions.values().next().expect("the file has a region"),
        chart: Chart::example(&kubectl),
        kubectl,
        applier: Applier::Helm(Helm::new(&[])),
        has_namespace: true,
        objects: Objects(objects),
        leader: Err("no answer".to_owned()),
        has_unknown_ca: false,
    }
}

/// A node's StatefulSet. The `container` is `node` or `held`.
pub(super) fn stateful_set(id: u64, container: &str) -> Value {
    json!({
        "kind": STATEFUL_SET,
        "metadata": {"name": Kubernetes::node_name(id), "labels": {Kubernetes::NODE_LABEL: id.to_string()}},
        "spec": {"template": {"spec": {"containers": [{"name": container}]}}},
    })
}

/// A node's pod that runs and is ready. The `container` is `node` or `held`.
pub(super) fn pod(id: u64, container: &str) -> Value {
    json!({
        "kind": POD,
        "metadata": {"name": pod_name(id), "labels": {Kubernetes::NODE_LABEL: id.to_string()}},
        "spec": {"containers": [{"name": container}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// What a command with this `option` prints for its findings. Empty if it has none.
pub(super) fn report(found: Findings, option: Option<Override>) -> String {
    printed(|cx| {
        if let Err(failure) = found.settle(Ok(()), option.as_slice(), cx) {
            cx.error(None, &failure);
        }
    })
}

/// Both outputs of `print`, with `PLACE` for the namespace's description and `GUIDES` for the
/// guides' directory.
pub(super) fn printed(print: impl FnOnce(&Context)) -> String {
    let capture = || -> io::Result<String> {
        let mut file = tempfile::tempfile()?;
        let printer = Printer::new(Box::new(file.try_clone()?), Box::new(file.try_clone()?));
        print(&Context::with(Box::new(io::empty()), printer));

        file.rewind()?;
        io::read_to_string(file)
    };
    let text = capture().expect("a temporary file can be written");
    text.replace(&Kubectl::example().to_string(), "PLACE").replace(GUIDES, "GUIDES")
}
