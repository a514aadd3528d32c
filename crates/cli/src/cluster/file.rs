//! The steps that bring a cluster into the state of its *cluster file*: a TOML file without
//! secrets, in which the operator lists the gateways, the regions and their nodes. The crate
//! `pi-cluster-file` parses that file. [`ClusterFile`] opens a session for each of its regions.
//! `machines`, `kubernetes` and `rollout`, beside this module, build their commands from these
//! steps.
//!
//! A cluster runs either on *machines*, as systemd units, or in Kubernetes, as one Helm release for
//! each region. In both cases the operator has a directory with the cluster file and these entries:
//!
//! - `keys`: the cluster's CA, certificates and keys. `pi-region generate` writes them.
//! - `config`: a generated configuration of `pi`, with an operator's credential.
//! - `hosts`: for machines, one generated file each, which `pi-region install` applies there.
//! - `formed`: a record of each region that was *formed*, which means that its Raft group was
//!   created.
//!
//! | module | job |
//! |---|---|
//! | `form`, `routes`, `credentials` | form regions, check the gateways, create first credentials |
//! | `apply`, `region` | change a region's members until they match the file |
//! | `certificates` | read the certificates in the directory, and judge a public one |
//! | `issuers`, `losses` | refuse to remove an issuer, a name, a region or backups in use |
//! | `versions` | refuse to upgrade servers that are older than the previous release |
//! | `order` | choose the next node to restart, for machines and pods |
//! | `record`, `same_cluster` | remember a formed region, and recognise another cluster's |

pub(super) mod apply;
pub(super) mod certificates;
mod credentials;
pub(super) mod form;
pub(super) mod issuers;
pub(super) mod losses;
pub(super) mod order;
pub(super) mod record;
pub(super) mod region;
mod routes;
mod same_cluster;
pub(super) mod versions;

use std::path::{Path, PathBuf};
use std::time::Duration;

use pi_client::settings::Side;
use pi_cluster_file::layout::{CONFIG, KeyPaths};
use pi_cluster_file::{Cluster, Host, Region};
use pi_types::terminal::shell_word;

use super::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Cause, Failure, Result};
use crate::session::Session;

/// A cluster file, and the options of the command that reads it.
#[derive(Clone)]
pub(super) struct ClusterFile<'a> {
    pub path: &'a Path,
    /// Has only the regions that the command acts in.
    pub cluster: Cluster,
    /// The names of all regions in the file.
    pub all_regions: Vec<String>,
    /// The machines of all those regions' nodes.
    pub all_node_hosts: Vec<Host>,
    /// Whether the command acts in several regions. Its output lines then name their region.
    pub has_several_regions: bool,
    /// Whether this is a command for machines (`deploy`, `restart` or `restore`). It only selects
    /// the advice in messages.
    pub manages_machines: bool,
    /// How long the command waits without progress.
    pub wait: Duration,
}

impl<'a> ClusterFile<'a> {
    /// Reads the file. Only `-r` narrows its regions: a context's default region would silently
    /// leave the others out.
    pub(super) fn load(path: &'a Path, wait: Duration, cx: &Context) -> Result<Self> {
        let unusable = |error| Failure::local(pi_runtime::causes::text(&error));
        let mut cluster = Cluster::load(path).map_err(unusable)?;

        let names: Vec<_> = cluster.regions.keys().map(ToString::to_string).collect();
        let chosen: Vec<_> = cx.global.region.iter().map(|name| name.trim()).collect();
        if let Some(unknown) = chosen.iter().find(|chosen| !names.iter().any(|name| name == *chosen)) {
            return Err(Failure::usage(format!(
                "{} has no region {unknown:?}. Its regions are: {}",
                path.display(),
                names.join(", ")
            )));
        }

        let all_nodes = cluster.regions.values().flat_map(|region| region.nodes.values());
        let all_node_hosts = all_nodes.map(|node| node.host.clone()).collect();

        cluster.regions.retain(|name, _| chosen.is_empty() || chosen.contains(&name.as_str()));
        let has_several_regions = cluster.regions.len() > 1;
        Ok(Self {
            path,
            cluster,
            all_regions: names,
            all_node_hosts,
            has_several_regions,
            manages_machines: false,
            wait,
        })
    }

    /// A copy with only the chosen regions.
    pub(super) fn only(&self, is_chosen: impl Fn(&Region) -> bool) -> Self {
        let mut file = self.clone();
        file.cluster.regions.retain(|_, region| is_chosen(region));
        file
    }

    /// The path of `name` in the cluster file's directory.
    pub(super) fn beside(&self, name: &str) -> PathBuf {
        self.path.with_file_name("").join(name)
    }

    /// The paths in the directory `keys`.
    pub(super) fn keys(&self) -> KeyPaths {
        KeyPaths::beside(self.path)
    }

    /// Whether the region was formed, judging only by local files: it has a record in `formed`, or
    /// the cluster file lists nodes that were removed from it.
    pub(super) fn is_formed(&self, region: &Region) -> bool {
        region.formed_record(self.path).exists() || !region.removed.is_empty()
    }

    /// The prefix for this region's output lines, if any.
    pub(super) fn label<'r>(&self, region: &'r Region) -> Option<&'r str> {
        self.has_several_regions.then(|| region.name.as_str())
    }

    /// The file's path, quoted for the shell, for a command that a message suggests.
    pub(super) fn quoted_path(&self) -> String {
        shell_word(&self.path.display().to_string()).to_string()
    }

    /// Uses the `config` that `pi-region generate` wrote, unless the user chose a configuration.
    pub(super) fn operator_context(&self, cx: &Context) -> Context {
        let generated = self.beside(CONFIG);
        let has_chosen = cx.global.config.is_some() || cx.global.context.is_some();
        if has_chosen || cx.var("PI_CONFIG").is_some() || !generated.exists() {
            return cx.clone();
        }
        cx.with_config(generated)
    }

    /// Whether the configuration of `pi` exists. A new Git clone of the cluster file's directory
    /// has none until `pi-region generate` has run. Without a chosen path, a chosen `--context`
    /// counts as a configuration.
    pub(super) fn is_configured(cx: &Context) -> bool {
        let chosen = cx.global.config.as_deref().or(cx.var("PI_CONFIG").map(Path::new));
        chosen.map_or(cx.global.context.is_some(), Path::exists)
    }

    /// Advice to use the `config` that `pi-region generate` wrote, unless the user chose another.
    fn config_hint(&self, cx: &Context) -> String {
        let generated = self.beside(CONFIG);
        if cx.global.config.is_some() || cx.var("PI_CONFIG").is_some() || !generated.exists() {
            return String::new();
        }
        let path = generated.display().to_string();
        format!(
            "\nTo use the configuration that `pi-region generate` wrote, add --config {}",
            shell_word(&path)
        )
    }

    /// Opens an operator's session for one region, and checks that it is for the file's cluster.
    pub(super) async fn open(&self, region: &Region, cx: &Context) -> Result<Session> {
        self.open_within(self.wait, region, cx).await
    }

    /// Like [`Self::open`], but retries for `limit` instead of `--wait`.
    async fn open_within(&self, limit: Duration, region: &Region, cx: &Context) -> Result<Session> {
        let cx = &cx.in_regions(vec![region.name.to_string()]);
        let mut retry = RetryDeadline::new(limit);
        let session = loop {
            match Session::open_as(Side::Operator, cx).await {
                Ok(session) => break session,
                Err(failure) if matches!(failure.cause, Cause::Local(_)) => {
                    return Err(failure.advise(self.config_hint(cx)));
                }
                Err(failure) => retry.wait_after(failure, cx).await?,
            }
        };

        // The configured name is empty only without TLS.
        let (name, configured) = (self.cluster.name.as_str(), &session.cluster_name);
        if !configured.is_empty() && configured != name {
            return Err(Failure::other_cluster(format!(
                "{} describes the cluster {name:?}, but `pi` is configured for the cluster {configured:?}",
                self.path.display()
            ))
            .advise("Set PI_CONFIG to the file `config` that `pi-region generate` wrote"));
        }
        Ok(session)
    }
}

/// The text of a certificate's file. Empty if it cannot be read.
pub(super) fn read_pem(path: &Path) -> String {
    pi_auth::pem::read(path).unwrap_or_default()
}

/// The advice for a region that has had data, although its nodes have none.
const RESTORE: &str = "If other nodes still have their disks, start them. If all disks are lost, restore a backup \
     with `pi cluster restore -f FILE -r REGION BACKUP` (/usr/share/doc/pi-secrets/operating/backups.md)";
