//! Keeps a command from applying one cluster's file to another cluster, for example when
//! `PI_CONFIG` still points to production. Clusters and regions can have equal names, so this
//! compares the CAs that the region's nodes trust with those in `keys`, the directory beside the
//! cluster file. Without that directory, nothing is checked.

use pi_auth::pki::Description;
use pi_client::admin::InspectRegionResponse;
use pi_cluster_file::layout;
use pi_types::terminal::shell_path;

use super::{ClusterFile, read_pem};
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};

impl ClusterFile<'_> {
    /// The ids of the present and the earlier CAs in `keys`.
    pub(crate) fn known_cas(&self) -> Vec<u64> {
        let paths = self.keys().ca_dir().read_dir().into_iter().flatten().flatten().map(|it| it.path());
        let pem: String = paths
            .filter(|it| it.extension() == Some("crt".as_ref()))
            .map(|it| read_pem(&it) + "\n")
            .collect();
        Description::all(&pem).map(|ca| ca.ca_id()).collect()
    }

    /// Refuses a region whose nodes trust none of the present or earlier CAs in `keys`. The CA in
    /// the configuration of `pi` proves nothing, because it may be a public one.
    pub(super) fn check_same_cluster(&self, status: &InspectRegionResponse, cx: &Context) -> Result {
        let known = self.known_cas();
        let loaded = status.nodes.iter().filter_map(|node| node.status.as_ref()?.loaded.as_ref());
        let trusted = Vec::from_iter(loaded.flat_map(|loaded| &loaded.trusted_cas));
        // If either list is empty, there is nothing to compare, and the region is accepted.
        if known.is_empty() || trusted.is_empty() || trusted.iter().any(|ca| known.contains(ca)) {
            return Ok(());
        }

        let is_from_variable = cx.global.config.is_none() && cx.var("PI_CONFIG").is_some();
        Err(Failure::other_cluster(format!(
            "{}{}{} leads to another cluster than {} describes: the nodes of its region {} trust no CA of {}",
            if is_from_variable { "PI_CONFIG=" } else { "the configuration " },
            config::path(cx).unwrap_or_default().display(),
            cx.var("PI_SERVER").map(|server| format!(" with PI_SERVER={server}")).unwrap_or_default(),
            self.path.display(),
            status.region,
            self.keys().dir.display()
        ))
        .advise(format!(
            "To use the file's cluster: `export PI_CONFIG={}`. If it is the right cluster, `keys` is \
             outdated: get the latest copy, or see /usr/share/doc/pi-secrets/operating/emergencies.md",
            shell_path(&std::path::absolute(self.beside(layout::CONFIG)).unwrap_or_default())
        )))
    }
}
