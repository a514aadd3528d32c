//! Asks the program `pi-region` on a cluster's machines about their nodes. Besides being the node's
//! server, it has the subcommands that handle keys and data on disk: `install`, `describe` and
//! `restore`. `pi cluster deploy` and `restore` are built on them.

use pi_cluster_file::restore::InstalledNode;

use super::ssh::{Machine, NODE};
use crate::cluster::pi_region::description;
use crate::failure::Result;

/// The configuration of an installed node.
pub(super) const NODE_CONFIG: &str = "/etc/pi-region.toml";
/// The command that prints a machine's [`InstalledNode`].
pub(super) const DESCRIBE_NODE: [&str; 5] = [NODE, "describe", "node", "--config", NODE_CONFIG];

/// Asks a machine which node it has.
pub(super) async fn installed_node(machine: Machine<'_>) -> Result<Option<InstalledNode>> {
    description(&machine.run(&DESCRIBE_NODE, None).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::program::Printed;

    fn printed(out: &str, err: &str) -> Printed {
        Printed { out: out.to_owned(), err: err.to_owned() }
    }

    #[test]
    fn a_description_is_found_among_the_lines_of_a_login_script() {
        let parse = |out| description::<Option<InstalledNode>>(&printed(out, ""));
        assert_eq!(parse("Welcome\nnull\nGoodbye\n").unwrap(), None);
        assert!(parse("Please log in as admin\n").unwrap_err().to_string().contains("as admin"));
    }
}
