//! Runs the scripts in `tests/scripts` against [`judge`]. To record their results after a change,
//! set `UPDATE_GOLDENFILES=1`. A list of ids is written like `"1,2,3"`.
//!
//! - `deployed IDS` gives these nodes a StatefulSet, a volume and a pod that serves. The keys
//!   `region`, `cas`, `storage`, `class`, `seal` and `stages` change the StatefulSets.
//! - `down IDS` and `held IDS` change those pods. `uninstalled IDS` leaves only the volumes.
//! - `leader IDS` reports these voters, which are up if their pods serve. `leader` alone is down.
//! - `cluster NAME` names the cluster of the namespace's credential.
//! - `judge IDS removed=IDS CHART_NAME=VALUE…` judges a release, and prints the first sentence of
//!   each refusal. It is midnight on 1 January 2030.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use goldenscript::{ArgumentConsumer, Command, Context};
use pi_cluster_file::Cluster;
use pi_cluster_file::plan::Member;
use serde_json::{Value, json};

use super::*;

type Outcome<T> = Result<T, Box<dyn Error>>;

const NOW: &str = "2030-01-01T00:00:00Z";

/// A namespace of the region `eu`.
#[derive(Default)]
struct Script {
    listed: Listed,
    voters: Vec<u64>,
    cluster_name: Option<String>,
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut args = command.consume_args();
        let first = args.next_pos().unwrap_or_default();
        let Listed { stateful_sets, pods, claims } = &mut self.listed;
        match command.name.as_str() {
            "deployed" => {
                let set = stateful_set(&mut args);
                for id in ids(first)? {
                    stateful_sets.insert(id, set.clone());
                    pods.insert(id, pod("node", "True"));
                    claims.insert(id, json!({}));
                }
            }
            "down" => pods.extend(ids(first)?.into_iter().map(|id| (id, pod("node", "False")))),
            "held" => pods.extend(ids(first)?.into_iter().map(|id| (id, pod("held", "True")))),
            "uninstalled" => {
                ids(first)?.iter().for_each(|id| _ = (stateful_sets.remove(id), pods.remove(id)))
            }
            "leader" => self.voters = ids(first)?,
            "cluster" => self.cluster_name = Some(first.to_owned()),
            "judge" => return self.judge(first, &mut args),
            name => return Err(format!("unknown command {name}").into()),
        }
        args.reject_next()?;
        Ok(String::new())
    }
}

impl Script {
    fn judge(&self, nodes: &str, args: &mut ArgumentConsumer<'_>) -> Outcome<String> {
        let file = cluster_file(&format!(
            "nodes = [{nodes}]\nremoved = [{}]",
            args.take_key("removed").unwrap_or_default()
        ))?;
        let variables = BTreeMap::from_iter(std::iter::from_fn(|| args.next_key()));
        let values = Values::from_variables(|name| variables.get(name).map(|value| (*value).to_owned()));

        let (deployed, now) = (self.deployed()?, NOW.parse()?);
        let values = values.map_err(|refusal| vec![refusal]);
        Ok(match values.and_then(|values| judge(&file, region_of(&file), &values, &deployed, now)) {
            Ok(Verdict::Pass(reason)) => format!("pass: {reason}"),
            Ok(Verdict::Shrink(region)) => {
                format!("first shrink to {:?}", Vec::from_iter(region.nodes.keys()))
            }
            Ok(Verdict::StartAgain) => "stop the other nodes, and start again".to_owned(),
            Err(refusals) => Vec::from_iter(refusals.iter().map(first_sentence)).join("\n"),
        })
    }

    fn deployed(&self) -> Outcome<Deployed> {
        let deployed = Deployed { cluster_name: self.cluster_name.clone(), ..Deployed::new(&self.listed) };
        let Some(highest) = self.voters.iter().max() else { return Ok(deployed) };

        let file = cluster_file(&format!("nodes = {:?}", self.voters))?;
        let members = region_of(&file).nodes.iter().map(|(id, node)| {
            let (raft_address, client_address) = (node.raft_address(), node.client_address());
            (*id, Member { raft_address, client_address, is_voter: true, is_up: deployed.serves(*id) })
        });
        let seen = Observed { members: members.collect(), next_id: highest + 1, ..Observed::default() };
        Ok(Deployed { leader: Ok(seen), ..deployed })
    }
}

fn first_sentence(refusal: &Failure) -> String {
    let refusal = refusal.to_string();
    let sentence = refusal.lines().next().and_then(|line| line.split(". ").next());
    format!("refused: {}", sentence.unwrap_or_default())
}

fn ids(list: &str) -> Outcome<Vec<u64>> {
    Ok(serde_json::from_str(&format!("[{list}]"))?)
}

fn cluster_file(lines: &str) -> Outcome<ClusterFile<'static>> {
    let path = Path::new("cluster.toml");
    Ok(ClusterFile {
        path,
        cluster: Cluster::parse(path, &format!("name = 'pi'\ngateways = ['a']\n[regions.eu]\n{lines}"))?,
        all_regions: vec!["eu".to_owned()],
        all_node_hosts: Vec::new(),
        has_several_regions: false,
        manages_machines: false,
        wait: Duration::ZERO,
    })
}

fn region_of<'a>(file: &'a ClusterFile<'_>) -> &'a Region {
    file.cluster.regions.values().next().expect("it has one region")
}

fn stateful_set(args: &mut ArgumentConsumer<'_>) -> Value {
    let annotations = json!({
        "secrets.pi/ca-ids": args.take_key("cas"),
        "secrets.pi/seal-secret": args.take_key("seal"),
        "secrets.pi/seal-stages": args.take_key("stages"),
    });
    let claim = json!({
        "storageClassName": args.take_key("class"),
        "resources": {"requests": {"storage": args.take_key("storage")}},
    });
    json!({
        "metadata": {"labels": {"region": args.take_key("region").unwrap_or("eu")}, "annotations": annotations},
        "spec": {
            "volumeClaimTemplates": [{"spec": claim}],
        },
    })
}

fn pod(container: &str, is_ready: &str) -> Value {
    json!({
        "spec": {"containers": [{"name": container}]},
        "status": {"conditions": [{"type": "Ready", "status": is_ready}]},
    })
}

#[test]
fn releases_are_judged_as_recorded() {
    let dir =
        Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("tests/scripts");
    let paths = Vec::from_iter(dir.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    assert!(paths.len() >= 5, "scripts are missing");
    for path in paths {
        goldenscript::run(&mut Script::default(), &path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
