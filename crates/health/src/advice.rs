//! The parts of an alarm's advice that depend on how the region was set up.

use std::fmt;

use pi_raft::NodeId;

/// How the operator manages a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Setup {
    /// With configuration files that a person writes, and one `pi cluster` command for each change.
    #[default]
    SingleCommands,
    /// With a cluster file, which lists all regions and nodes, and `pi-region install`.
    ClusterFile,
    /// With a cluster file and Helm.
    Chart,
}

impl Setup {
    /// How changed settings or keys reach the servers.
    pub(crate) const fn deliver(self) -> &'static str {
        match self {
            Self::SingleCommands => {
                "reload the changed servers (`systemctl reload pi-region`, or `pi-gateway`)"
            }
            Self::ClusterFile => "run `pi cluster deploy -f FILE`",
            Self::Chart => {
                "run `pi cluster deploy -f FILE`, or generate and apply the files for your own `helm upgrade`"
            }
        }
    }

    /// A sentence to append to the remedy for a node that gateways do not reach, if there is one.
    pub(crate) const fn if_out_of_reach(self) -> &'static str {
        match self {
            Self::Chart => {
                ". For the gateways of other regions, check the node's DNS record and load balancer"
            }
            Self::SingleCommands | Self::ClusterFile => "",
        }
    }

    /// The command that starts or restarts a node. `verb` is that of `systemctl`.
    pub(crate) fn service(self, verb: &str, id: NodeId) -> String {
        match self {
            Self::Chart => format!(
                "`kubectl -n NAMESPACE delete pod pi-node-{id}-0`, unless the Helm value `hold` lists the node"
            ),
            Self::SingleCommands | Self::ClusterFile => format!("`systemctl {verb} pi-region`"),
        }
    }

    /// How to change the members: with `command`, or with `edit` of the cluster file.
    pub(crate) fn change(self, command: &str, edit: &str) -> String {
        match self {
            Self::SingleCommands => format!("run {command}"),
            Self::ClusterFile | Self::Chart => format!("{edit} in the cluster file, then {}", self.deliver()),
        }
    }

    /// How to remove a member.
    pub(crate) fn remove(self, id: NodeId) -> String {
        self.change(&format!("`pi cluster remove-node {id}`"), &format!("move {id} to `removed`"))
    }
}

/// The region that a remedy is for. Displays its name.
#[derive(Clone, Copy)]
pub(crate) struct Region<'a> {
    pub name: &'a str,
    pub setup: Setup,
    /// Without a majority of the voters, no member can be added, replaced or moved.
    pub has_majority: bool,
}

impl Region<'_> {
    /// How to change the members: with `verb` of `pi cluster`, or with `edit` of the cluster file.
    pub(crate) fn change(self, verb: &str, edit: &str) -> String {
        if !self.has_majority {
            return "follow the advice for NO_QUORUM, because the members cannot change without a majority"
                .to_owned();
        }
        self.setup.change(&format!("`pi cluster {verb} -r {self}`"), edit)
    }

    /// How to replace a node.
    pub(crate) fn replace(self, id: NodeId) -> String {
        self.change(&format!("replace-node {id}"), &format!("move {id} to `removed` and add a new id"))
    }

    /// A sentence to append to the remedy for a silent node. A pod's name never changes.
    pub(crate) fn if_moved(self, id: NodeId) -> String {
        let step = match self.setup {
            Setup::SingleCommands => &format!("run `pi cluster move-node {id} --address ADDRESS -r {self}`"),
            Setup::ClusterFile => "follow /usr/share/doc/pi-secrets/operating/scaling.md#move-a-node",
            Setup::Chart => return String::new(),
        };
        format!(". If the node has a new address, {step}")
    }

    /// How to start the region again from one surviving disk.
    pub(crate) fn recover(self) -> String {
        let guide = "/usr/share/doc/pi-secrets/operating/backups.md#a-majority-is-lost-for-good";
        match self.setup {
            Setup::Chart => format!(
                "replace the lost ids in the cluster file, and hold a surviving node for a recovery: `pi \
                 cluster deploy -f FILE -r {self} --hold ID` ({guide})"
            ),
            Setup::SingleCommands | Setup::ClusterFile => format!("use `pi-region recover` ({guide})"),
        }
    }
}

impl fmt::Display for Region<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
