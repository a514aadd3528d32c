//! A region's nodes as the commands see them: requests of `pi.admin.v1.Members`, and what they answer.

use pi_client::admin;
use pi_types::RegionName;

use super::{Completion, Service};
use crate::args::FirstNode;
use crate::failure::Failure;

/// How a region is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionView {
    /// Its name.
    pub region: RegionName,
    /// The node that answered, and asked the others.
    pub answered_by: u64,
    /// 0 when no node that answers leads.
    pub leader: u64,
    /// The leader's term.
    pub term: u64,
    /// How many voters more may fail.
    pub failure_tolerance: u32,
    /// How many must come back before it serves.
    pub voters_missing: u32,
    /// Every member.
    pub nodes: Vec<NodeView>,
    /// What is not as it should be.
    pub alarms: Vec<AlarmView>,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    /// Its id.
    pub id: u64,
    /// Where the other nodes reach it.
    pub raft_address: String,
    /// Where gateways reach it.
    pub client_address: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// What it says of itself, or why it says nothing.
    pub said: Result<NodeStatus, String>,
}

/// What a node says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its software.
    pub version: String,
    /// `leader`, `follower`, `candidate`, `learner` or `shutdown`.
    pub role: String,
    /// The term it is in.
    pub term: u64,
    /// The last entry in its log.
    pub last: u64,
    /// The last one it has applied.
    pub applied: u64,
    /// The last one that its snapshot covers.
    pub snapshot: u64,
    /// Free bytes on its data directory's disk.
    pub disk_free_bytes: u64,
    /// When its first certificate ends, milliseconds since the Unix epoch; `None` in plaintext.
    pub certificate_end_ms: Option<i64>,
    /// `off`, `working` or `failing`.
    pub audit: String,
    /// `healthy`, `failing`, `read-only` or `stopped`.
    pub seal: String,
    /// Whether it waits for being restarted.
    pub drained: bool,
}

/// Something to do something about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmView {
    /// For programs.
    pub name: String,
    /// 0 for the region as a whole.
    pub node: u64,
    /// What is wrong.
    pub text: String,
    /// What to do next.
    pub remedy: String,
    /// Whether it can wait.
    pub warning: bool,
}

/// How far a change of members is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeView {
    /// Whether nothing is left to do.
    pub done: bool,
    /// What was done, or would be.
    pub step: String,
    /// Log entries that the new node lacks.
    pub behind: u64,
    /// Who votes now.
    pub voters: Vec<u64>,
    /// How many of them may fail.
    pub failure_tolerance: u32,
}

/// Whether a request is carried out, or only checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Do it.
    Do,
    /// Have the region decide, and change nothing.
    Check,
}

impl Mode {
    /// `--dry-run` or not.
    pub fn of(dry_run: &bool) -> Mode {
        if *dry_run { Mode::Check } else { Mode::Do }
    }

    fn validate_only(self) -> bool {
        self == Mode::Check
    }
}

/// What the region is asked about one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// It shall have a vote.
    Add {
        /// Its id.
        node: u64,
        /// Where the others reach it; may be empty once it is a member.
        address: String,
        /// The member that shall go.
        replaces: Option<u64>,
    },
    /// It shall be no member.
    Remove {
        /// Its id.
        node: u64,
    },
}

impl Service {
    /// How a region is.
    pub async fn inspect(&self, region: &RegionName) -> Result<RegionView, Failure> {
        let request = admin::InspectRegionRequest { region: region.to_string() };
        let answer = self.client.inspect_region(request, self.read(region)).await?;
        Ok(RegionView {
            region: region.clone(),
            answered_by: answer.answered_by,
            leader: answer.leader_id,
            term: answer.term,
            failure_tolerance: answer.failure_tolerance,
            voters_missing: answer.voters_missing,
            nodes: answer.nodes.into_iter().map(node).collect(),
            alarms: answer.alarms.into_iter().map(alarm).collect(),
        })
    }

    /// Has a region give out the id of a new node, or tell the one it would.
    pub async fn reserve_node(&self, region: &RegionName, mode: Mode) -> Result<u64, Failure> {
        let validate_only = mode.validate_only();
        let request = admin::ReserveNodeRequest { region: region.to_string(), validate_only };
        Ok(self
            .change(region, Completion::Typed, |options| self.client.reserve_node(request, options))
            .await?
            .node_id)
    }

    /// Has a region take the next step towards a wish.
    pub async fn step(&self, region: &RegionName, wish: &Wish, mode: Mode) -> Result<ChangeView, Failure> {
        let (region, validate_only) = (region.to_string(), mode.validate_only());
        // Each step is a request of its own.
        let options = pi_client::CallOptions::default();
        let change = match wish.clone() {
            Wish::Add { node: node_id, address: raft_address, replaces } => {
                let replaces = replaces.unwrap_or_default();
                let request =
                    admin::AddNodeRequest { region, node_id, raft_address, replaces, validate_only };
                self.client.add_node(request, options).await?.change
            }
            Wish::Remove { node: node_id } => {
                let request = admin::RemoveNodeRequest { region, node_id, validate_only };
                self.client.remove_node(request, options).await?.change
            }
        };
        let change = change.unwrap_or_default();
        Ok(ChangeView {
            done: change.done,
            step: change.step,
            behind: change.behind,
            voters: change.voters,
            failure_tolerance: change.failure_tolerance,
        })
    }

    /// Hands leadership to a node, or to the best one. Returns who leads.
    pub async fn transfer_leader(
        &self,
        region: &RegionName,
        to: Option<u64>,
        mode: Mode,
    ) -> Result<u64, Failure> {
        let request = admin::TransferLeaderRequest {
            region: region.to_string(),
            node_id: to.unwrap_or_default(),
            validate_only: mode.validate_only(),
        };
        Ok(self
            .change(region, Completion::Typed, |options| self.client.transfer_leader(request, options))
            .await?
            .leader_id)
    }

    /// Forms a region of its first nodes.
    pub async fn form(&self, region: &RegionName, nodes: &[FirstNode]) -> Result<(), Failure> {
        let member = |node: &FirstNode| admin::Member {
            id: node.id,
            raft_address: node.raft_address.clone(),
            client_address: node.client_address.clone(),
        };
        let members = nodes.iter().map(member).collect();
        let request = admin::BootstrapRequest { region: region.to_string(), members };
        self.change(region, Completion::Typed, |options| self.client.bootstrap(request, options)).await?;
        Ok(())
    }

    /// Ends an upgrade. Returns the latest format that the region's log may hold.
    pub async fn finalize_upgrade(&self, region: &RegionName, mode: Mode) -> Result<u32, Failure> {
        let validate_only = mode.validate_only();
        let request = admin::FinalizeUpgradeRequest { region: region.to_string(), validate_only };
        Ok(self
            .change(region, Completion::Typed, |options| self.client.finalize_upgrade(request, options))
            .await?
            .log_format)
    }

    /// Records a node's new addresses. Returns the one for clients.
    pub async fn move_node(
        &self,
        region: &RegionName,
        node_id: u64,
        address: &str,
        mode: Mode,
    ) -> Result<String, Failure> {
        let (raft_address, validate_only) = (address.to_owned(), mode.validate_only());
        let request =
            admin::MoveNodeRequest { region: region.to_string(), node_id, raft_address, validate_only };
        let moved = self.change(region, Completion::Typed, |options| self.client.move_node(request, options));
        Ok(moved.await?.member.unwrap_or_default().client_address)
    }

    /// Puts a drained node back into service.
    pub async fn undrain_node(&self, region: &RegionName, node_id: u64) -> Result<(), Failure> {
        let request = admin::UndrainNodeRequest { region: region.to_string(), node_id };
        self.change(region, Completion::Typed, |options| self.client.undrain_node(request, options)).await?;
        Ok(())
    }

    /// Makes a node ready to be stopped. Returns who leads.
    pub async fn drain_node(&self, region: &RegionName, node_id: u64, mode: Mode) -> Result<u64, Failure> {
        let request = admin::DrainNodeRequest {
            region: region.to_string(),
            node_id,
            validate_only: mode.validate_only(),
        };
        Ok(self
            .change(region, Completion::Typed, |options| self.client.drain_node(request, options))
            .await?
            .leader_id)
    }
}

fn node(report: admin::NodeReport) -> NodeView {
    let member = report.member.unwrap_or_default();
    NodeView {
        id: member.id,
        raft_address: member.raft_address,
        client_address: member.client_address,
        voter: report.voter,
        said: report.status.map(status).ok_or(report.silence),
    }
}

fn status(status: admin::StatusResponse) -> NodeStatus {
    NodeStatus {
        version: status.version,
        role: status.role,
        term: status.term,
        last: status.last_log_index,
        applied: status.applied_index,
        snapshot: status.snapshot_index,
        disk_free_bytes: status.disk_free_bytes,
        certificate_end_ms: (status.certificate_end_ms != 0).then_some(status.certificate_end_ms),
        audit: status.audit.unwrap_or_default().state,
        seal: status.seal.unwrap_or_default().state,
        drained: status.drained,
    }
}

fn alarm(alarm: admin::Alarm) -> AlarmView {
    AlarmView {
        name: alarm.name,
        node: alarm.node_id,
        text: alarm.text,
        remedy: alarm.remedy,
        warning: alarm.warning,
    }
}
