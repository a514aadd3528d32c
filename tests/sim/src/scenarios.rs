//! Short scripted runs that measure the times which the documents promise. Time is simulated, so
//! the results do not depend on the machine or its load.
//!
//! A scenario fails if a step goes wrong. The bounds on its times are in `tests/sim.rs`.

mod certificates;
mod deadline;
mod down;
mod kubelet;
mod outage;
mod revocation;
mod slow;
mod stage;
mod sync;
mod writes;

use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;

use crate::kubelet::payload;
use stage::Stage;

/// What each step of a scenario did, and the simulated time that it measured.
pub type Times = Vec<(String, Duration)>;

/// A script for one region of three nodes and a gateway. One script has a second region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// How long writes wait when the leader's process is killed.
    KilledLeader,
    /// How long writes wait when the leader stops responding.
    FrozenLeader,
    /// How long writes wait during a transfer of leadership and orderly restarts.
    RollingRestart,
    /// How long writes wait while nodes are added, removed and replaced.
    ChangedMembers,
    /// The time to add a node whose first join was lost with the leader.
    LostJoin,
    /// How long writes wait while all certificates and the CA are replaced.
    ReplacedCertificates,
    /// The time from a secret's creation to the pull of the pod that waits for it.
    WaitingPod,
    /// The time from a change in Pi until `pi sync` has written it to Kubernetes.
    SyncedSecret,
    /// The time from a credential's revocation to the end of its watches.
    RevokedCredential,
    /// The time until a region serves again that has missed a revocation during an outage.
    ReturnedRegion,
    /// How long a gateway with `limits.deadline_max_ms = 300` waits for a watch's first message.
    UnansweredWatch,
    /// How long before their deadlines changes end in a region that is down and 100 ms away.
    DownRegion,
    /// The time until another node serves when the leader's disks hang or are very slow.
    HangingLeader,
    /// How long requests take while a follower's disks hang.
    HangingFollower,
    /// The time until a killed leader is replaced while all disks are slow.
    SlowDisks,
    /// How long requests take with 300 ms of round trip between the nodes.
    SlowLinks,
    /// How long writes wait for a new leader with a full log and 300 ms between the nodes.
    FullLog,
    /// The time until another node serves when only the leader's links are slow.
    FarLeader,
    /// The time until another node serves when the leader's links are slow and lose large packets.
    LossyLeader,
    /// How long the region's status takes while no node reaches another.
    IsolatedNodes,
    /// How long requests take while all nodes run a fifth of the time.
    StarvedNodes,
    /// How long requests take through a gateway that is 500 ms from the region.
    FarGateway,
    /// How long requests take through a good gateway while another one has bad links.
    BadGateway,
}

impl Scenario {
    /// Runs the scenario. Call it once per process, because time and randomness are global.
    ///
    /// # Errors
    /// A step failed or did not finish.
    pub fn run(self, seed: u64) -> Result<Times> {
        stage::run(self, seed)
    }

    async fn script(self, stage: &Stage) -> Result<Times> {
        match self {
            Self::KilledLeader => writes::kill_leaders(stage).await,
            Self::FrozenLeader => writes::freeze_leaders(stage).await,
            Self::RollingRestart => writes::restart_nodes(stage).await,
            Self::ChangedMembers => writes::change_members(stage).await,
            Self::LostJoin => writes::lose_join(stage).await,
            Self::ReplacedCertificates => certificates::replace(stage).await,
            Self::WaitingPod => kubelet::create_secrets_late(stage).await,
            Self::SyncedSecret => sync::update_secret(stage).await,
            Self::RevokedCredential => revocation::revoke_credentials(stage).await,
            Self::ReturnedRegion => outage::revoke_during_outages(stage).await,
            Self::UnansweredWatch => deadline::watch_frozen_region(stage).await,
            Self::DownRegion => down::change_until_deadline(stage).await,
            Self::HangingLeader => slow::stall_leaders(stage).await,
            Self::HangingFollower => slow::stall_follower(stage).await,
            Self::SlowDisks => slow::kill_leaders_on_slow_disks(stage).await,
            Self::SlowLinks => slow::separate_nodes(stage).await,
            Self::FullLog => slow::replace_leaders_of_full_log(stage).await,
            Self::FarLeader => slow::separate_leader(stage).await,
            Self::LossyLeader => slow::lose_packets_of_far_leader(stage).await,
            Self::IsolatedNodes => slow::isolate_nodes(stage).await,
            Self::StarvedNodes => slow::starve_nodes(stage).await,
            Self::FarGateway => slow::move_gateway_away(stage).await,
            Self::BadGateway => slow::cut_one_gateway(stage).await,
        }
    }

    /// Whether the scenario is long, and measures no time that a few milliseconds would change.
    fn is_coarse(self) -> bool {
        use Scenario::*;
        matches!(
            self,
            HangingLeader
                | HangingFollower
                | SlowDisks
                | SlowLinks
                | FullLog
                | FarLeader
                | LossyLeader
                | IsolatedNodes
                | StarvedNodes
                | FarGateway
                | BadGateway
                | DownRegion
                | ReturnedRegion
        )
    }
}
