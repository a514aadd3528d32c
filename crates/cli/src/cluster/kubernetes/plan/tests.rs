//! The plan's lines about images.

use serde_json::json;

use super::*;
use crate::cluster::kubernetes::checks::HelmChange;
use crate::cluster::kubernetes::fixture::{cluster_file, printed, release, stateful_set};
use crate::cluster::kubernetes::objects::{DEPLOYMENT, GATEWAY};

/// The workloads of node 1 and of the gateways.
fn servers(image: &str) -> Objects {
    let template = |name| json!({"template": {"spec": {"containers": [{"name": name, "image": image}]}}});
    let mut node = stateful_set(1, "node");
    node["spec"] = template("node");
    Objects(vec![
        node,
        json!({"kind": DEPLOYMENT, "metadata": {"name": GATEWAY}, "spec": template("gateway")}),
    ])
}

#[test]
fn an_image_that_a_webhook_has_pinned_counts_as_the_one_that_helm_has_applied() {
    let kept = "- the nodes keep the image pi:1\n- the gateways keep the image pi:1\n- no server restarts";
    let changed = |old, new| {
        format!(
            "- the nodes will change from the image {old} to {new}\n\
             - the gateways will change from the image {old} to {new}\n\
             - node 1 will restart\n- the gateways will restart, one at a time"
        )
    };
    let file = cluster_file("nodes = [1]");

    for (applied, present, wanted, expected) in [
        ("pi:1", "pi:1", "pi:1", kept.to_owned()),
        ("pi:1", "pi@sha256:1", "pi:1", kept.to_owned()),
        ("pi:1", "pi@sha256:1", "pi:2", changed("pi:1", "pi:2")),
        ("pi:1", "pi:edited", "pi:2", changed("pi:edited", "pi:2")),
        ("pi@sha256:1", "pi@sha256:2", "pi:2", changed("pi@sha256:2", "pi:2")),
    ] {
        let previous = servers(applied);
        let helm = HelmChange { previous, previous_values: None, values: Value::Null, is_accepted: true };
        let plan = Plan {
            release: release(&file, servers(present).0),
            checked: Checked { rendered: servers(wanted), by_helm: Some(helm), forgets_seal_keys: false },
            secrets: Vec::new(),
            new_pods: BTreeSet::new(),
        };
        assert_eq!(printed(|cx| plan.print(cx)), format!("The plan for region eu in PLACE:\n{expected}\n"));
    }
}
