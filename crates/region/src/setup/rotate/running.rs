//! Asks a region which keys its servers have loaded. It calls with the operator credential that
//! `pi-region generate` has made.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use pi_client::admin::{GetRotationRequest, InspectRegionRequest, Loaded, Member, SealingSeed};
use pi_client::settings::{Options, Settings, Side};
use pi_client::{CallOptions, Client, ConfigFile};
use pi_cluster_file::layout::CONFIG;
use pi_cluster_file::{Cluster, Region};
use pi_runtime::errln;
use pi_types::RegionName;

use super::Rotation;

const POLL_EVERY: Duration = Duration::from_secs(1);
/// How long `generate`, which also works offline, waits for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const IF_OUTDATED: &str = "If `keys` is an outdated copy, install nothing, and get the latest one. If \
     there is none: /usr/share/doc/pi-secrets/operating/emergencies.md";
const FORCE: &str = "To continue although servers that lack the previous step will fail, add `--force`";

/// The servers use a key that the directory `keys` does not expect, so `keys` may be an old copy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Outdated(pub String);

/// A region in which every node answered.
#[derive(Default)]
pub(super) struct Running {
    /// What each node has loaded, by node id.
    pub nodes: BTreeMap<u64, Loaded>,
    /// The ids of the seal keys that each node has loaded, the active one first. A seal key is a
    /// key from the file `seal.keys`, and encrypts the seeds.
    pub seal_keys: BTreeMap<u64, Vec<String>>,
    /// Describes the region's seeds: the secrets from which the payloads' keys are derived.
    pub seeds: Vec<SealingSeed>,
    gateways: BTreeMap<String, Vec<Loaded>>,
}

impl Running {
    /// What each node and each gateway has loaded.
    pub(super) fn servers(&self) -> impl Iterator<Item = &Loaded> {
        self.nodes.values().chain(self.gateways.values().flatten())
    }

    /// The reports of the gateways with this name: at least one.
    pub(super) fn gateway(&self, name: &str) -> Result<&Vec<Loaded>> {
        self.gateways.get(name).with_context(|| format!("gateway {name} is down, or older than 0.5.0"))
    }
}

/// Why a region has not passed a check in the time of `--wait`.
#[derive(Debug, thiserror::Error)]
#[error("region {region}: {cause}")]
pub(super) struct Unready {
    region: RegionName,
    cause: anyhow::Error,
    has_answered: bool,
}

/// Like [`poll`], before a step. Its error says how to continue.
pub(super) fn wait_until(
    rotation: &Rotation<'_>,
    name: &RegionName,
    check: impl Fn(&Running) -> Result<()>,
) -> Result<Running> {
    poll(rotation, name, check)?.map_err(|unready| {
        let advice = if unready.cause.is::<Outdated>() {
            format!("{IF_OUTDATED}. If it is the latest, `pi cluster status -r {name}` shows how to repair the node")
        } else if unready.has_answered {
            format!("{}Then repeat the command. {FORCE}", rotation.install())
        } else {
            format!("{IF_OUTDATED}. Otherwise repeat the command when all servers answer. {FORCE}")
        };
        anyhow!("this step is not safe yet, so nothing was changed: {unready}\n{advice}")
    })
}

/// Asks a region until `check` passes, or the time of `--wait` is up. Returns the last answer,
/// which is empty with `--force`.
pub(super) fn poll(
    rotation: &Rotation<'_>,
    name: &RegionName,
    check: impl Fn(&Running) -> Result<()>,
) -> Result<Result<Running, Unready>> {
    let Some(limit) = rotation.options.wait else { return Ok(Ok(Running::default())) };
    let region = &rotation.directory.cluster.regions[name];

    pi_runtime::build(Some(1))?.block_on(async {
        let client = connect(rotation.directory.file, &rotation.directory.cluster, name)
            .context("cannot ask the servers whether this step is safe")?;
        let started = Instant::now();
        let mut noted = String::new();
        loop {
            let answer = ask(&client, region).await;
            let has_answered = answer.is_ok();
            let unready = match answer.and_then(|running| check(&running).map(|()| running)) {
                Ok(running) => return Ok(Ok(running)),
                Err(cause) => Unready { region: name.clone(), cause, has_answered },
            };
            if started.elapsed() >= limit {
                return Ok(Err(unready));
            }

            if unready.to_string() != noted {
                noted = unready.to_string();
                errln!("waiting: {noted}");
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    })
}

/// Asks a region once for its members.
pub(in crate::setup) fn members(file: &Path, cluster: &Cluster, region: &RegionName) -> Result<Vec<Member>> {
    let request = InspectRegionRequest { region: region.to_string() };
    let inspect = async |client: Client| client.inspect_region(request, briefly()).await;
    let nodes = ask_once(file, cluster, region, inspect)?.nodes;
    Ok(nodes.into_iter().filter_map(|node| node.member).collect())
}

/// Runs `calls` with an operator's client for the region.
pub(in crate::setup) fn ask_once<T>(
    file: &Path,
    cluster: &Cluster,
    region: &RegionName,
    calls: impl AsyncFnOnce(Client) -> Result<T, pi_client::Error>,
) -> Result<T> {
    pi_runtime::build(Some(1))?.block_on(async { Ok(calls(connect(file, cluster, region)?).await?) })
}

/// The options of a call whose region may be down.
pub(in crate::setup) fn briefly() -> CallOptions {
    CallOptions { deadline: Some(ANSWER_WITHIN), ..CallOptions::default() }
}

/// The operator's configuration and settings. Uses the variables of `pi`, such as `PI_SERVER`.
/// Without a generated `config`, it also uses the configuration of `pi`.
pub(in crate::setup) fn settings(file: &Path, region: &RegionName) -> Result<(ConfigFile, Settings)> {
    let var = |name: &str| std::env::var(name).ok();
    let generated = file.with_file_name(CONFIG);
    let path = if generated.exists() { generated } else { pi_client::config::path(&var)? };

    let options = Options { region: vec![region.to_string()], ..Options::default() };
    let config = ConfigFile::load(&path, |_| None)?.resolved(&path);
    let settings = config.settings(&options, &var, Side::Operator)?;
    Ok((config, settings))
}

fn connect(file: &Path, cluster: &Cluster, region: &RegionName) -> Result<Client> {
    let (_, settings) = settings(file, region)?;
    let credential = settings.credential(cluster.name.as_str())?;
    Ok(settings.client()?.credential(credential).connect_lazy()?)
}

async fn ask(client: &Client, region: &Region) -> Result<Running> {
    let request = InspectRegionRequest { region: region.name.to_string() };
    let mut running = Running::default();
    for node in client.inspect_region(request, CallOptions::default()).await?.nodes {
        let id = node.member.unwrap_or_default().id;
        let status =
            node.status.with_context(|| format!("node {id} does not answer. Start or replace it"))?;
        let loaded = status.loaded.with_context(|| format!("node {id} is older than 0.5.0. Upgrade it"))?;

        running.nodes.insert(id, loaded);
        running.seal_keys.insert(id, status.seal.unwrap_or_default().key_ids);
        for report in status.gateways {
            running.gateways.entry(report.name).or_default().push(report.loaded.unwrap_or_default());
        }
    }
    ensure!(
        running.nodes.keys().eq(region.nodes.keys()),
        "it has the nodes {:?}, but the cluster file has {:?}. Finish that change first",
        running.nodes.keys(),
        region.nodes.keys()
    );

    let request = GetRotationRequest { region: region.name.to_string() };
    running.seeds = client.get_rotation(request, CallOptions::default()).await?.seeds;
    Ok(running)
}
