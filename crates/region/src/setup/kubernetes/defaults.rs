//! The settings that servers need in pods, and that the cluster file therefore need not name.

use pi_cluster_file::{Cluster, Gateway};
use toml::{Table, toml};

use crate::setup::servers;

/// Adds the settings that servers need in pods. The operator's settings win.
///
/// A listener on `[::]` serves IPv4 and IPv6, so the values fit every cluster.
pub(in crate::setup) fn adapt(cluster: &mut Cluster) {
    if !cluster.is_in_kubernetes() {
        return;
    }

    // `stop_delay_ms`: a load balancer keeps sending connections for some seconds after SIGTERM.
    let gateway = toml! {
        listen = "[::]:7100"
        monitor_listen = "[::]:7104"
        limits.stop_delay_ms = 10_000
        log.format = "json"
    };
    add_defaults(&mut cluster.gateway_settings, gateway);

    // New gateways that cannot reach their own region must not replace working ones. They do not
    // wait for another region, which may be gone.
    if cluster.has_several_releases() {
        for Gateway { region, settings, .. } in &mut cluster.gateways {
            let region = region.as_ref().expect("a gateway in Kubernetes has a region");
            add_defaults(settings, toml! { nodes.own_region = (region.as_str()) });
        }
    } else {
        add_defaults(&mut cluster.gateway_settings, toml! { nodes.ready_needs = "every-region" });
    }

    // A pod has no volume for scheduled backups, unless the operator adds one.
    for region in cluster.regions.values_mut() {
        let node = toml! {
            client_listen = "[::]:7101"
            raft_listen = "[::]:7102"
            monitor_listen = "[::]:7103"
            backup.dir = ""
            log.format = "json"
        };
        add_defaults(&mut region.settings, node);
    }
}

fn add_defaults(settings: &mut Table, mut defaults: Table) {
    servers::merge(&mut defaults, settings);
    *settings = defaults;
}
