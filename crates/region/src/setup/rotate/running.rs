//! Asks a running region's servers, on behalf of the commands that work on a cluster file.
//!
//! - [`Running`] holds the keys that the servers have loaded.
//! - [`wait_until`] and [`Poller`] repeat that question until a step of a rotation is safe.
//! - [`ask_once`] and [`members`] make single calls, for commands that also work offline.
//!
//! The calls use the operator credential that `pi-region generate` has created ([`settings`]).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use pi_client::admin::{
    GetRotationRequest, InspectRegionRequest, InspectRegionResponse, Loaded, Member, SealingSeed,
};
use pi_client::settings::{Options, Settings, Side};
use pi_client::{CallOptions, Client, ConfigFile};
use pi_cluster_file::layout::CONFIG;
use pi_cluster_file::{Cluster, Region};
use pi_runtime::errln;
use pi_types::RegionName;
use pi_types::phrases::NO_CHANGE_CLAUSE;
use tokio::runtime::Runtime;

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
    /// Describes the region's seeds.
    pub seeds: Vec<SealingSeed>,
    gateways: BTreeMap<String, Vec<Loaded>>,
}

impl Running {
    /// Fails unless exactly the nodes of the cluster file have reported their keys. Has no seeds.
    fn read(inspected: InspectRegionResponse, region: &Region) -> Result<Self> {
        let mut running = Self::default();
        for node in inspected.nodes {
            let id = node.member.unwrap_or_default().id;
            let status =
                node.status.with_context(|| format!("node {id} does not answer. Start or replace it"))?;
            let loaded =
                status.loaded.with_context(|| format!("node {id} is older than 0.5.0. Upgrade it"))?;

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
        Ok(running)
    }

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
    /// Whether all nodes answered, so that `cause` comes from the check.
    has_answered: bool,
}

impl Unready {
    /// How to continue. `how_to_install` says how the servers get the previous step.
    fn advice(&self, how_to_install: &str) -> String {
        let name = &self.region;
        if self.cause.is::<Outdated>() {
            format!(
                "{IF_OUTDATED}. If it is the latest, `pi cluster status -r {name}` shows how to repair the node"
            )
        } else if self.has_answered {
            format!("{how_to_install}Then repeat the command. {FORCE}")
        } else {
            format!("{IF_OUTDATED}. Otherwise repeat the command when all servers answer. {FORCE}")
        }
    }
}

/// Accepts a region's answer if it passes `check`.
fn check_answer(
    region: &RegionName,
    answer: Result<Running>,
    check: impl Fn(&Running) -> Result<()>,
) -> Result<Running, Unready> {
    let running = match answer {
        Ok(running) => running,
        Err(cause) => return Err(Unready { region: region.clone(), cause, has_answered: false }),
    };
    match check(&running) {
        Ok(()) => Ok(running),
        Err(cause) => Err(Unready { region: region.clone(), cause, has_answered: true }),
    }
}

/// Waits before a step until a region passes `check`. `None` with `--force`, which does not ask.
pub(super) fn wait_until(
    rotation: &Rotation<'_>,
    name: &RegionName,
    check: impl Fn(&Running) -> Result<()>,
) -> Result<Option<Running>> {
    let Some(limit) = rotation.options.wait else { return Ok(None) };

    let running = Poller::new(rotation, name)?.poll(limit, check).map_err(|unready| {
        let advice = unready.advice(&rotation.how_to_install());
        anyhow!("this step is not safe yet, so {NO_CHANGE_CLAUSE}: {unready}\n{advice}")
    })?;
    Ok(Some(running))
}

/// Asks one region repeatedly.
pub(super) struct Poller<'a> {
    region: &'a Region,
    client: Client,
    runtime: Runtime,
}

impl<'a> Poller<'a> {
    pub(super) fn new(rotation: &'a Rotation<'_>, name: &RegionName) -> Result<Self> {
        let directory = &rotation.directory;
        let runtime = pi_runtime::build(Some(1))?;
        let client = runtime
            .block_on(async { connect(directory.file, &directory.cluster, name) })
            .context("cannot ask the servers whether this step is safe")?;
        Ok(Self { region: &directory.cluster.regions[name], client, runtime })
    }

    /// Asks until an answer passes `check`, or for `limit`. Prints each new cause of the wait.
    pub(super) fn poll(
        &self,
        limit: Duration,
        check: impl Fn(&Running) -> Result<()>,
    ) -> Result<Running, Unready> {
        self.runtime.block_on(async {
            let started = Instant::now();
            let mut noted = String::new();
            loop {
                let answer = ask(&self.client, self.region).await;
                let cause = match check_answer(&self.region.name, answer, &check) {
                    Err(unready) if started.elapsed() < limit => unready.to_string(),
                    result => return result,
                };

                if cause != noted {
                    errln!("waiting: {cause}");
                    noted = cause;
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        })
    }
}

/// Asks a region once for its members.
pub(in crate::setup) fn members(file: &Path, cluster: &Cluster, region: &RegionName) -> Result<Vec<Member>> {
    let request = InspectRegionRequest { region: region.to_string() };
    let inspect = async |client: Client| client.inspect_region(request, short_deadline()).await;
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
pub(in crate::setup) fn short_deadline() -> CallOptions {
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
    let inspected = client.inspect_region(request, CallOptions::default()).await?;
    let mut running = Running::read(inspected, region)?;

    let request = GetRotationRequest { region: region.name.to_string() };
    running.seeds = client.get_rotation(request, CallOptions::default()).await?.seeds;
    Ok(running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_that_answer_with_known_keys_are_advised_to_get_the_previous_step() {
        let advice = |answer, check: fn(&Running) -> Result<()>| {
            check_answer(&"eu".parse().unwrap(), answer, check)
                .err()
                .map(|unready| unready.advice("Deploy. "))
        };
        let answer = || Ok(Running::default());
        assert_eq!(advice(answer(), |_| Ok(())), None);

        let behind = advice(answer(), |_| Err(anyhow!("node 1 lacks the key"))).unwrap();
        assert!(behind.starts_with("Deploy. ") && behind.ends_with(FORCE), "{behind}");
        let down = advice(Err(anyhow!("no answer")), |_| Ok(())).unwrap();
        assert!(down.starts_with(IF_OUTDATED) && down.ends_with(FORCE), "{down}");
        let outdated = advice(answer(), |_| Err(Outdated(String::new()).into())).unwrap();
        assert!(outdated.starts_with(IF_OUTDATED) && !outdated.contains(FORCE), "{outdated}");
    }
}
