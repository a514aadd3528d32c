//! Options of `pi cluster …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{
    AddNodeArgs, ClusterStatusArgs, DrainArgs, FormArgs, Format, MoveNodeArgs, RemoveNodeArgs,
    ReplaceNodeArgs, SetQuotaArgs, TransferLeaderArgs, formats,
};

/// `pi cluster …`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show every node of a region, how many failures it survives, and what to do about what is wrong
    ///
    /// Works while most nodes are down, too. Exit code 4 if an alarm is a failure, 6 if all alarms are
    /// warnings; /usr/share/doc/pi-secrets/reference/alarms.md explains each.
    Status(ClusterStatusArgs),
    /// Form a new region of its first nodes, once
    ///
    /// All of them must run, each with a disk that 'pi-region init' has formatted. A region that was formed before stays as it is: nodes
    /// are added and replaced with the commands below.
    Form(FormArgs),
    /// Add a node to a region
    ///
    /// First without ID: gives out the id that the node's certificate must name, and says what to do on its machine. Then with ID
    /// and --address: the node receives the log, and gets a vote once it has caught up. Interrupted, the same command goes on.
    AddNode(AddNodeArgs),
    /// Put a new node in the place of another one, which may be dead
    ///
    /// As 'add-node', first without --with. The old one goes when the new one has caught up, never before.
    ReplaceNode(ReplaceNodeArgs),
    /// Remove a node from a region
    RemoveNode(RemoveNodeArgs),
    /// Record the new addresses of a node, which keeps its id and its data
    ///
    /// First restart the node with the new addresses in its configuration. Move one node at a time; for
    /// a region whose nodes have all moved, see /usr/share/doc/pi-secrets/operating/scaling.md.
    MoveNode(MoveNodeArgs),
    /// Hand leadership of a region to another node, without an election
    TransferLeader(TransferLeaderArgs),
    /// Make a node ready to be restarted: it gives up leadership and takes none until its process was restarted
    Drain(DrainArgs),
    /// Put a drained node back into service without a restart
    Undrain {
        /// The drained node
        #[arg(value_name = "ID")]
        node: u64,
    },
    /// Upgrade a region's nodes
    ///
    /// Node by node: 'drain', restart it with the new version, wait for 'status'. Then 'finalize'.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Write a backup of a region to a file, payloads sealed
    ///
    /// Writes go on meanwhile. A region is restored from it on the machine of one of its nodes: 'pi-region restore'.
    Backup(BackupArgs),
    /// Show the seeds that payloads are sealed with, and how far a rotation is
    Keys(ClusterKeysArgs),
    /// Seal with a new seed, and seal anew what another one sealed
    ///
    /// The region goes on by itself, also when this command is interrupted, nodes stop or the leader changes; 'pi cluster keys'
    /// shows how far it is. Users see no change. Do it after a KMS key or a key file may have been seen by someone, behind the
    /// change of that key; and from time to time.
    RotateKey(RotateKeyArgs),
    /// Set how many secrets or pods a tenant may have in a region
    ///
    /// Below what the tenant has, nothing is deleted, and nothing more can be created.
    SetQuota(SetQuotaArgs),
}

/// `pi cluster upgrade …`.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Let regions use what the version before could not read
    ///
    /// There is no way back to that version afterwards. Refused while a node still runs it, or does not answer.
    Finalize(FinalizeArgs),
}

/// `pi cluster upgrade finalize`.
#[derive(Debug, Args)]
pub struct FinalizeArgs {
    /// Check whether it can be done, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// Where it is written; a file of that name is replaced once the backup is complete
    #[arg(long, value_name = "FILE")]
    pub output: PathBuf,
}

/// `pi cluster keys`.
#[derive(Debug, Args)]
pub struct ClusterKeysArgs {
    /// Output format: json or yaml
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
    pub output: Option<Format>,
}

/// `pi cluster rotate-key`.
#[derive(Debug, Args)]
pub struct RotateKeyArgs {
    /// Return once the new seed seals, not when the last payload is sealed anew
    #[arg(long)]
    pub no_wait: bool,
}
