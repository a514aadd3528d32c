//! `pi-region recover`: restarts a region from one node after its majority is permanently lost.
//!
//! That node must have the latest log of all survivors: its last entry has the highest term, and
//! then the highest index. Only the operator knows which nodes survived. The command prints a
//! one-line summary on each ([`Survivor`]), and the operator passes these to the chosen node.
//! Recovery is refused if another log is later, or if the survivors are a majority.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use pi_cluster_file::reports::Survey;
use pi_health::quorum::QuorumState;
use pi_node::config::Checked;
use pi_raft::store::Store as _;
use pi_raft::types::{LogId, Membership};
use pi_raft::{Member, NodeId, rebootstrap};
use pi_storage::marker::{Marker, Rebootstrap};
use pi_storage::rocks::{Options, RocksStore};
use serde::{Deserialize, Serialize};

use super::restore::new_group;
use super::{RELEASE_HOLD, check_owner, is_in_held_pod};

/// The steps that bring a recovered region back to its full size, unless the Helm chart does.
const STEPS_ON_MACHINES: [&str; 3] = [
    "Start this node: `pi-region serve`",
    "Save the audit trails of the other nodes, then empty their data directories. Do not start those nodes with \
     their old data.",
    "Add them as new nodes: `pi cluster deploy -f FILE`, or without a cluster file `pi cluster add-node`",
];

/// A summary of a surviving node's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Survivor {
    region: String,
    group: String,
    node: NodeId,
    /// The term and index of the last log entry.
    term: u64,
    index: u64,
    /// The highest index that the node knows to be committed.
    committed: u64,
    /// Two sets during joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
    /// The time of the last write by a user, in milliseconds since the Unix epoch, or 0.
    last_ms: i64,
}

impl Survivor {
    /// Parses another node's summary. `text` is the summary itself or the path of a file with it.
    pub(crate) fn read(text: &str) -> Result<Self, String> {
        let from_file = pi_runtime::files::read_text(Path::new(text));
        if let Err(error) = &from_file
            && Path::new(text).exists()
        {
            return Err(format!("cannot read {text}: {error}"));
        }

        // The command's complete output is accepted too.
        let output = from_file.as_deref().unwrap_or(text);
        let line = output.lines().find(|line| line.starts_with('{')).unwrap_or(output);
        serde_json::from_str(line).map_err(|error| {
            format!(
                "cannot parse the other node's recovery report: {error}{}. Pass the JSON line that `pi-region \
                 recover` printed on that node, or a file that contains the line",
                pi_types::text::paste_hint(line)
            )
        })
    }

    fn log(&self) -> (u64, u64) {
        (self.term, self.index)
    }

    fn last_written(&self) -> String {
        match Timestamp::from_millisecond(self.last_ms) {
            Ok(time) if self.last_ms > 0 => time.to_string(),
            Ok(_) | Err(_) => "an unknown time".to_owned(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Only print this node's summary.
    DryRun,
    /// Recover, although acknowledged writes may be lost.
    AcceptLoss,
}

/// Runs the command and returns its output.
pub(crate) fn recover(config: &Checked, others: &[Survivor], mode: Mode) -> anyhow::Result<String> {
    let marker = Marker::check(&config.plain.data_dir, &config.expected_marker())?;

    // An interrupted recovery has already passed the checks, so only finish it.
    if marker.rebootstrap == Some(Rebootstrap::Recover) {
        ensure!(
            mode == Mode::AcceptLoss,
            "an earlier recovery on this node was interrupted; rerun `pi-region recover` with --accept-loss"
        );
        return rebootstrap_alone(config, &Membership::default(), others);
    }

    check_owner(&config.plain.data_dir)?;
    let (me, members) = read_survivor(config)?;
    check_survivors(&me, others)?;

    let Survivor { node, region, group, term, index, committed, .. } = &me;
    let found = format!(
        "node {node} of region {region} (Raft group {group}): the Raft log ends at index {index} (term \
         {term}). Entries up to index {committed} are known to be committed. The last user write was at \
         {}\n",
        me.last_written()
    );
    if mode == Mode::AcceptLoss {
        return Ok(found + &rebootstrap_alone(config, &members, others)?);
    }

    // A dry run prints the line that the operator passes to the chosen node.
    let line = serde_json::to_string(&me).context("cannot encode this node's recovery report as JSON")?;
    Ok(format!(
        "{found}{line}\n\
         nothing was changed. If you recover from this node, writes that reached only other nodes are \
         lost. The voters are {:?}.\n\
         next:\n\
         1. Run `pi-region recover` on every surviving node. Each node prints a JSON line.\n\
         2. Choose the node with the highest term. If several have it, choose the one with the highest index.\n\
         3. On that node, run `pi-region recover` again with --accept-loss. Add one --survivor option for \
         each other node's JSON line.\n",
        me.voters
    ))
}

/// What the node's data shows, whether or not the region needs a recovery.
pub(crate) fn survey(config: &Checked) -> anyhow::Result<Survey> {
    let marker = Marker::check(&config.plain.data_dir, &config.expected_marker())?;
    if marker.rebootstrap == Some(Rebootstrap::Recover) {
        return Ok(Survey { voters: Vec::new(), is_interrupted: true });
    }

    check_owner(&config.plain.data_dir)?;
    Ok(Survey { voters: read_survivor(config)?.0.voters, is_interrupted: false })
}

fn read_survivor(config: &Checked) -> anyhow::Result<(Survivor, Membership)> {
    let store = RocksStore::open(&config.plain.data_dir, &config.expected_marker(), Options::default())
        .with_context(|| {
            format!("cannot open data_dir {} (the node must be stopped)", config.plain.data_dir.display())
        })?;
    let survey = rebootstrap::survey(&store).context("cannot read the Raft log")?;
    let LogId { leader_id, index } =
        survey.last.context("cannot recover from this node: its Raft log is empty")?;

    let me = Survivor {
        region: config.identity.region.to_string(),
        group: store.group().get().to_string(),
        node: config.identity.node_id,
        term: *leader_id,
        index,
        committed: survey.committed,
        voters: survey.membership.get_joint_config().clone(),
        last_ms: survey.last_ms,
    };
    Ok((me, survey.membership))
}

/// Fails unless recovery is necessary and this node is the right one for it.
fn check_survivors(me: &Survivor, others: &[Survivor]) -> anyhow::Result<()> {
    // Logs are comparable only within one Raft group.
    for Survivor { node, region, group, .. } in others {
        ensure!(
            *region == me.region && *group == me.group,
            "invalid --survivor: node {node} belongs to region {region} (Raft group {group}), but this node \
             belongs to region {} (Raft group {})",
            me.region,
            me.group
        );
        ensure!(
            *node != me.node,
            "invalid --survivor: the value is this node's own output. Pass only what `pi-region recover` \
             printed on the other nodes"
        );
    }

    // A majority can continue by itself, without losing writes.
    let left: BTreeSet<_> = others.iter().chain([me]).map(|survivor| survivor.node).collect();
    let continue_steps = if is_in_held_pod() {
        RELEASE_HOLD
    } else {
        "1. If node addresses have changed, list the new ones in `raft.moved` on each node \
         (/usr/share/doc/pi-secrets/operating/scaling.md).\n\
         2. Start the surviving nodes: `pi-region serve`\n\
         3. Replace the lost nodes: in the cluster file, or without one with `pi cluster replace-node`"
    };
    ensure!(
        QuorumState::of(&me.voters, &left).missing > 0,
        "recovery is not needed, and nothing is lost: the surviving nodes {left:?} are a majority of the \
         voters {:?}.\n{continue_steps}",
        me.voters
    );

    // Recovery keeps only this node's log, so it must be the latest.
    let latest = others.iter().max_by_key(|other| other.log());
    let Some(later) = latest.filter(|other| other.log() > me.log()) else { return Ok(()) };
    let Survivor { node, term, index, .. } = later;
    bail!(
        "recovering from this node would lose writes, because node {node} has a later Raft log: a \
         higher term, or the same term and a higher index. Run the recovery on node {node} instead.\n\
         Last log entry on node {node}: index {index}, term {term} (last write at {})\n\
         Last log entry on this node: index {}, term {} (last write at {})",
        later.last_written(),
        me.index,
        me.term,
        me.last_written()
    )
}

fn rebootstrap_alone(config: &Checked, members: &Membership, others: &[Survivor]) -> anyhow::Result<String> {
    super::check_new_group(config, members.nodes())?;

    // This marks the directory, so that no node starts on it until the new Raft group is complete.
    let store = RocksStore::begin_rebootstrap(
        &config.plain.data_dir,
        &config.expected_marker(),
        new_group(),
        Rebootstrap::Recover,
    )?;
    let own = Member { store: store.id(), ..config.member.clone() };
    let store = Arc::new(store);
    let group =
        rebootstrap::run(store.clone(), config.identity.node_id, [(config.identity.node_id, own)].into())
            .context("cannot create the region's new Raft group")?;
    store.finish_rebootstrap()?;

    let mut text = format!(
        "recovered: node {} is now the region's only member, at Raft log entry {}\nnext:\n",
        config.identity.node_id, group.at.index
    );
    for (number, step) in (1..).zip(next_steps(config, others)) {
        writeln!(text, "{number}. {step}")?;
    }
    Ok(text)
}

/// What the operator does after a recovery. `others` are the survivors that were not chosen.
fn next_steps(config: &Checked, others: &[Survivor]) -> Vec<String> {
    let mut steps = Vec::new();
    if is_in_held_pod() {
        if !others.is_empty() {
            let (node_id, region) = (config.identity.node_id, &config.identity.region);
            let ids = Vec::from_iter(others.iter().map(|other| other.node));
            steps.push(format!(
                "The other survivors {ids:?} must not start again. Move them to the cluster file's `removed`, add \
                 new ids, and hold only this node: `pi cluster deploy -f cluster.toml -r {region} --hold {node_id}`"
            ));
        }
        steps.push(RELEASE_HOLD.to_owned());
    } else {
        steps.extend(STEPS_ON_MACHINES.map(str::to_owned));
    }

    steps.push(
        "The lost writes may include revocations and purges. Review the credentials: `pi credential list`"
            .to_owned(),
    );
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: NodeId, term: u64, index: u64) -> Survivor {
        Survivor {
            region: "eu".into(),
            group: "g".into(),
            node: id,
            term,
            index,
            committed: 0,
            voters: vec![[1, 2, 3, 4, 5].into()],
            last_ms: 0,
        }
    }

    #[test]
    fn recovery_requires_the_highest_term_then_index_and_a_lost_majority() {
        let refused =
            |me, others: &[Survivor]| check_survivors(&me, others).err().map(|error| error.to_string());
        assert_eq!(refused(node(1, 5, 9), &[]), None);
        assert_eq!(refused(node(1, 5, 9), &[node(2, 5, 9)]), None);
        assert_eq!(refused(node(1, 5, 9), &[node(2, 4, 90)]), None, "a later term outweighs more entries");
        let longer = refused(node(1, 5, 9), &[node(2, 5, 10)]).unwrap();
        assert!(longer.contains("Run the recovery on node"), "{longer}");
        let shorter = refused(node(1, 4, 90), &[node(9, 4, 91), node(2, 5, 9)]).unwrap();
        assert!(shorter.contains("Run the recovery on node 2 "), "{shorter}");
        let most = refused(node(1, 5, 9), &[node(2, 5, 8), node(3, 5, 8)]).unwrap();
        assert!(most.contains("nothing is lost"), "{most}");
        // Learners and duplicates do not count towards a majority.
        assert_eq!(refused(node(1, 5, 9), &[node(2, 5, 8), node(2, 5, 8), node(9, 5, 8)]), None);
        let former = Survivor { group: "h".into(), ..node(2, 5, 8) };
        assert!(refused(node(1, 5, 9), &[former]).unwrap().contains("but this node belongs to"));
    }

    #[test]
    fn a_survivors_line_is_read_back() {
        let line = serde_json::to_string(&node(2, 5, 8)).unwrap();
        assert_eq!(
            Survivor::read(&format!("node 2 of region eu: …\n{line}\nnothing was changed\n")),
            Ok(node(2, 5, 8))
        );
        assert!(Survivor::read("node 2").is_err());
    }
}
