//! Options of the commands of `pi cluster …` that are about a region's nodes.

use std::str::FromStr;

use clap::Args;

use super::{Format, formats};

/// `pi cluster status`.
#[derive(Debug, Args)]
pub struct ClusterStatusArgs {
    /// Output format: json or yaml
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
    pub output: Option<Format>,
    /// Exit with 0 instead of 6 if all alarms are warnings; for loops that wait for a region
    #[arg(long)]
    pub ignore_warnings: bool,
}

/// `pi cluster form`.
#[derive(Debug, Args)]
pub struct FormArgs {
    /// A first node: its id, raft_address and client_address; repeat it for each, 3 are usual
    #[arg(long = "node", value_name = "ID=RAFT,CLIENT", required = true)]
    pub nodes: Vec<FirstNode>,
}

/// One of the nodes that a region is formed of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstNode {
    /// Its id.
    pub id: u64,
    /// Where the other nodes reach it.
    pub raft_address: String,
    /// Where gateways reach it.
    pub client_address: String,
}

impl FromStr for FirstNode {
    type Err = String;

    fn from_str(text: &str) -> Result<FirstNode, String> {
        let expected = || {
            "expected ID=RAFT_ADDRESS,CLIENT_ADDRESS, such as 1=node1.example.com:7102,node1.example.com:7101"
                .to_owned()
        };
        let (id, addresses) = text.split_once('=').ok_or_else(expected)?;
        let (raft, client) = addresses.split_once(',').ok_or_else(expected)?;
        let id = id.parse().map_err(|_| expected())?;
        Ok(FirstNode { id, raft_address: raft.to_owned(), client_address: client.to_owned() })
    }
}

/// `pi cluster add-node`.
#[derive(Debug, Args)]
pub struct AddNodeArgs {
    /// The new node's id, once it has one
    #[arg(value_name = "ID")]
    pub node: Option<u64>,
    /// Where the region's other nodes reach it: its raft_address, host:port
    #[arg(long, value_name = "ADDRESS", requires = "node")]
    pub address: Option<String>,
    /// Check what comes next, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster replace-node`.
#[derive(Debug, Args)]
pub struct ReplaceNodeArgs {
    /// The node that goes
    #[arg(value_name = "ID")]
    pub old: u64,
    /// The new node's id, once it has one
    #[arg(long = "with", value_name = "NEW")]
    pub new: Option<u64>,
    /// Where the region's other nodes reach the new one: its raft_address, host:port
    #[arg(long, value_name = "ADDRESS", requires = "new")]
    pub address: Option<String>,
    /// Check what comes next, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster remove-node`.
#[derive(Debug, Args)]
pub struct RemoveNodeArgs {
    /// The node that goes
    #[arg(value_name = "ID")]
    pub node: u64,
    /// Check what comes next, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster move-node`.
#[derive(Debug, Args)]
pub struct MoveNodeArgs {
    /// The node that has moved
    #[arg(value_name = "ID")]
    pub node: u64,
    /// Where the region's other nodes reach it: its raft_address, host:port
    #[arg(long, value_name = "ADDRESS")]
    pub address: String,
    /// Check that the node is there, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster transfer-leader`.
#[derive(Debug, Args)]
pub struct TransferLeaderArgs {
    /// The node that shall lead; by default the one whose log is the longest
    #[arg(long, value_name = "ID")]
    pub to: Option<u64>,
    /// Show who would lead, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `pi cluster drain`.
#[derive(Debug, Args)]
pub struct DrainArgs {
    /// The node that is about to be stopped
    #[arg(value_name = "ID")]
    pub node: u64,
    /// Check whether the region goes on without it, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_node_is_an_id_and_two_addresses() {
        let node = "2=n2:7102,[::1]:7101".parse::<FirstNode>().unwrap();
        assert_eq!((node.id, &*node.raft_address, &*node.client_address), (2, "n2:7102", "[::1]:7101"));
        for wrong in ["", "2", "n2:7102,n2:7101", "2=n2:7102", "two=n2:7102,n2:7101"] {
            assert!(wrong.parse::<FirstNode>().is_err(), "{wrong}");
        }
    }
}
