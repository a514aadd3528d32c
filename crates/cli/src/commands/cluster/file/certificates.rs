//! Reads the certificates beside a cluster file, which identify its cluster and its gateways. A
//! missing file counts as empty: `restart` and `apply` work without the directory `keys`.

use std::path::Path;

use pi_auth::pki::Description;
use pi_client::admin::InspectRegionResponse;
use pi_cluster_file::{Gateway, layout};
use pi_types::terminal::shell_path;

use super::ClusterFile;
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};

impl ClusterFile<'_> {
    /// The CAs that the cluster's servers trust, in PEM.
    pub(super) fn cas(&self) -> String {
        read(&self.keys().ca().certificate)
    }

    /// A gateway's certificate from the cluster's CA, in PEM.
    pub(super) fn own_certificate(&self, gateway: &Gateway) -> String {
        read(&self.keys().gateway(&gateway.host).certificate)
    }

    /// The value of a gateway's `tls.user_certificate`.
    pub(super) fn user_certificate_path<'s>(&'s self, gateway: &'s Gateway) -> Option<&'s str> {
        let settings = [&gateway.settings, &self.cluster.gateway_settings];
        settings.into_iter().find_map(|settings| settings.get("tls")?.get("user_certificate")?.as_str())
    }

    /// That certificate with its chain, in PEM. Empty if it lies only on the gateway's machine.
    pub(super) fn user_certificate(&self, gateway: &Gateway) -> String {
        let path = self.user_certificate_path(gateway).filter(|path| Path::new(path).is_relative());
        path.map(|path| read(&self.beside(path))).unwrap_or_default()
    }

    /// The name under which a gateway reports to the nodes.
    pub(super) fn gateway_name(&self, gateway: &Gateway) -> String {
        let names = Description::first(&self.own_certificate(gateway)).map(|it| it.names).unwrap_or_default();
        layout::gateway_name(&self.cluster.name, &gateway.host, &names)
    }

    /// Refuses a region whose nodes trust none of the present or earlier CAs in `keys`. The CA in
    /// the configuration of `pi` proves nothing, because it may be a public one.
    pub(super) fn check_same_cluster(&self, status: &InspectRegionResponse, cx: &Context) -> Result {
        let paths = self.keys().ca_dir().read_dir().into_iter().flatten().flatten().map(|it| it.path());
        let pem: String =
            paths.filter(|it| it.extension() == Some("crt".as_ref())).map(|it| read(&it) + "\n").collect();
        let known = Vec::from_iter(Description::all(&pem).map(|ca| ca.ca_id()));

        let loaded = status.nodes.iter().filter_map(|node| node.status.as_ref()?.loaded.as_ref());
        let trusted = Vec::from_iter(loaded.flat_map(|loaded| &loaded.trusted_cas));
        if known.is_empty() || trusted.is_empty() || trusted.iter().any(|ca| known.contains(ca)) {
            return Ok(());
        }

        let is_from_variable = cx.global.config.is_none() && cx.var("PI_CONFIG").is_some();
        Err(Failure::OtherCluster(format!(
            "{}{}{} leads to another cluster than {} describes: the nodes of its region {} trust no CA of {}. To use \
             the file's cluster: `export PI_CONFIG={}`. If it is the right cluster, `keys` is outdated: get the \
             latest copy, or see /usr/share/doc/pi-secrets/operating/emergencies.md",
            if is_from_variable { "PI_CONFIG=" } else { "the configuration " },
            config::path(cx).unwrap_or_default().display(),
            cx.var("PI_SERVER").map(|server| format!(" with PI_SERVER={server}")).unwrap_or_default(),
            self.path.display(),
            status.region,
            self.keys().dir.display(),
            shell_path(&std::path::absolute(self.beside(layout::CONFIG)).unwrap_or_default())
        )))
    }
}

/// The text of a certificate's file. Empty if it cannot be read.
pub(super) fn read(path: &Path) -> String {
    pi_runtime::files::read_text(path).unwrap_or_default()
}
