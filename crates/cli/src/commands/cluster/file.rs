//! What the commands with a cluster file share: its regions and machines, and a session for each
//! region.

mod accepted;
pub(super) mod apply;
mod certificates;
mod credentials;
pub(super) mod deploy;
mod dial;
pub(super) mod form;
mod gateways;
mod installer;
mod order;
mod pi_region;
mod record;
mod region;
pub(super) mod restart;
pub(super) mod restore;
pub(super) mod rollout;
mod routes;
mod ssh;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pi_client::settings::Side;
use pi_cluster_file::layout::{CONFIG, KeyPaths};
use pi_cluster_file::{Cluster, Host, Region};
use pi_types::terminal::shell_word;

use self::ssh::{GATEWAY, Machine, NODE};
use super::wait::RetryDeadline;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// A cluster file, and the options of the command that reads it.
#[derive(Clone)]
pub(super) struct ClusterFile<'a> {
    path: &'a Path,
    /// Has only the regions that the command acts in.
    cluster: Cluster,
    /// The names of all regions in the file.
    all_regions: Vec<String>,
    has_several_regions: bool,
    /// Whether the command also installs the machines' files.
    installs: bool,
    /// How long the command waits without progress.
    wait: Duration,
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

        cluster.regions.retain(|name, _| chosen.is_empty() || chosen.contains(&name.as_str()));
        let has_several_regions = cluster.regions.len() > 1;
        Ok(Self { path, cluster, all_regions: names, has_several_regions, installs: false, wait })
    }

    /// Like [`Self::load`], for a command that reaches the servers with `ssh`.
    fn load_for_machines(path: &'a Path, wait: Duration, cx: &Context) -> Result<Self> {
        let file = Self::load(path, wait, cx)?;
        if file.cluster.is_in_kubernetes() {
            return Err(Failure::usage(format!(
                "{} describes a region in Kubernetes, and this command is for machines. Use the Helm chart's \
                 commands: /usr/share/doc/pi-secrets/operating/kubernetes.md",
                path.display()
            )));
        }
        Ok(Self { installs: true, ..file })
    }

    /// A copy with only the chosen regions.
    fn only(&self, is_chosen: impl Fn(&Region) -> bool) -> Self {
        let mut file = self.clone();
        file.cluster.regions.retain(|_, region| is_chosen(region));
        file
    }

    /// The path of a generated file or directory.
    fn beside(&self, name: &str) -> PathBuf {
        self.path.with_file_name("").join(name)
    }

    /// The paths in the directory `keys`.
    fn keys(&self) -> KeyPaths {
        KeyPaths::beside(self.path)
    }

    /// Whether the files show that the region was formed.
    fn is_formed(&self, region: &Region) -> bool {
        region.formed_record(self.path).exists() || !region.removed.is_empty()
    }

    fn machine<'h>(&self, host: &'h Host) -> Machine<'h>
    where
        'a: 'h,
    {
        Machine { host, file: self.path, wait: self.wait }
    }

    /// Every server, as its machine and its systemd unit.
    fn servers(&self) -> impl Iterator<Item = (&Host, &'static str)> {
        let nodes = self.cluster.regions.values().flat_map(|region| region.nodes.values());
        let gateways = self.cluster.gateways.iter().map(|gateway| (&gateway.host, GATEWAY));
        nodes.map(|node| (&node.host, NODE)).chain(gateways)
    }

    /// The machines of all servers, each once.
    fn machines(&self) -> Vec<Machine<'_>> {
        let hosts: BTreeSet<_> = self.servers().map(|(host, _)| host).collect();
        hosts.into_iter().map(|host| self.machine(host)).collect()
    }

    /// The systemd units of one machine's servers.
    fn units(&self, host: &Host) -> Vec<&'static str> {
        self.servers().filter(|(of, _)| *of == host).map(|(_, unit)| unit).collect()
    }

    /// Uses the `config` that `pi-region generate` wrote, unless the user chose a configuration.
    fn operator_context(&self, cx: &Context) -> Context {
        let generated = self.beside(CONFIG);
        let has_chosen = cx.global.config.is_some() || cx.global.context.is_some();
        if has_chosen || cx.var("PI_CONFIG").is_some() || !generated.exists() {
            return cx.clone();
        }
        cx.with_config(generated)
    }

    /// Whether the configuration of `pi` exists. A new clone has none before `pi-region generate`.
    fn is_configured(cx: &Context) -> bool {
        let chosen = cx.global.config.as_deref().or(cx.var("PI_CONFIG").map(Path::new));
        chosen.map_or(cx.global.context.is_some(), Path::exists)
    }

    /// The prefix for this region's output lines, if any.
    fn label<'r>(&self, region: &'r Region) -> Option<&'r str> {
        self.has_several_regions.then(|| region.name.as_str())
    }

    /// The file's path as a word of a suggested command.
    fn word(&self) -> String {
        shell_word(&self.path.display().to_string()).to_string()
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
    async fn open(&self, region: &Region, cx: &Context) -> Result<Session> {
        let cx = &cx.in_regions(vec![region.name.to_string()]);
        let mut retry = RetryDeadline::new(self.wait);
        let session = loop {
            match Session::open_as(Side::Operator, cx).await {
                Ok(session) => break session,
                Err(Failure::Local(text)) => return Err(Failure::Local(text + &self.config_hint(cx))),
                Err(failure) => retry.wait_after(failure, cx).await?,
            }
        };

        // The configured name is empty only without TLS.
        let (name, configured) = (self.cluster.name.as_str(), &session.cluster_name);
        if !configured.is_empty() && configured != name {
            return Err(Failure::OtherCluster(format!(
                "{} describes the cluster {name:?}, but `pi` is configured for the cluster {configured:?}. \
                 Set PI_CONFIG to the file `config` that `pi-region generate` wrote",
                self.path.display()
            )));
        }
        Ok(session)
    }
}

/// The advice for a region that has had data, although its nodes have none.
const RESTORE: &str = "If other nodes still have their disks, start them. If all disks are lost, restore a backup \
     with `pi cluster restore -f FILE -r REGION BACKUP`, or in Kubernetes with `pi-region restore` \
     (/usr/share/doc/pi-secrets/operating/backups.md)";
