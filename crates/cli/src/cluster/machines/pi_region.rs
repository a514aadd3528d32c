//! Parses what the program `pi-region` prints on a cluster's machines. Besides being the node's
//! server, it has the subcommands that handle keys and data on disk: `install`, `describe` and
//! `restore`. `pi cluster deploy` and `restore` are built on them.
//!
//! The machines may have other releases than `pi`, so the parsers look only for JSON and for
//! [`pi_cluster_file::phrases`].

use pi_cluster_file::phrases::{
    CHANGES_BACKUP_DIR, GATEWAY_NAME, KEEPS_SEAL_KEY, KEY_NOT_CHECKED, NEEDS_RESTART, UNTIL_RESTART,
};
use pi_cluster_file::restore::InstalledNode;

use super::ssh::{Machine, NODE};
use crate::cluster::pi_region::description;
use crate::cluster::program::Printed;
use crate::failure::Result;

/// The configuration of an installed node.
pub(super) const NODE_CONFIG: &str = "/etc/pi-region.toml";
/// The command that prints a machine's [`InstalledNode`].
pub(super) const DESCRIBE_NODE: [&str; 5] = [NODE, "describe", "node", "--config", NODE_CONFIG];

/// What `pi-region install` has reported.
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Installed {
    /// Whether a server of the machine needs a restart for a new setting.
    pub needs_restart: bool,
    /// Whether the machine's gateway needs such a restart.
    pub gateway_needs_restart: bool,
    /// Whether its gateway serves a region that has left the file.
    pub drops_region: bool,
    /// Whether its node still has a seal key that the file has retired.
    pub keeps_seal_key: bool,
    /// In a dry run, whether its node would lose its directory for backups.
    pub changes_backup_dir: bool,
}

impl Installed {
    pub(super) fn parse(printed: &Printed) -> Self {
        Self {
            needs_restart: printed.all().contains(NEEDS_RESTART),
            gateway_needs_restart: printed.out.contains(&format!("{GATEWAY_NAME} {NEEDS_RESTART}")),
            drops_region: printed.all().contains(UNTIL_RESTART),
            keeps_seal_key: KEEPS_SEAL_KEY.iter().any(|phrase| printed.all().contains(phrase)),
            changes_backup_dir: printed.out.contains(CHANGES_BACKUP_DIR),
        }
    }
}

/// Whether a successful `pi-region restore` has checked that the node's key opens the backup. It
/// skips that check if the key file or the KMS is unavailable.
pub(super) fn has_checked_key(printed: &Printed) -> bool {
    !printed.err.contains(KEY_NOT_CHECKED)
}

/// Asks a machine which node it has.
pub(super) async fn installed_node(machine: Machine<'_>) -> Result<Option<InstalledNode>> {
    description(&machine.run(&DESCRIBE_NODE, None).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(out: &str, err: &str) -> Printed {
        Printed { out: out.to_owned(), err: err.to_owned() }
    }

    #[test]
    fn only_the_gateways_own_line_shows_that_it_waits_for_a_restart() {
        let parse = |out, err| Installed::parse(&printed(out, err));
        let restarts = Installed { needs_restart: true, ..Installed::default() };

        assert_eq!(parse("a: gateway: installed, reloaded\n", ""), Installed::default());
        assert_eq!(parse("a: gateway: unchanged\na: node 1 of eu needs a restart for x.\n", ""), restarts);
        assert_eq!(
            parse("a: gateway needs a restart for listen.\n", ""),
            Installed { gateway_needs_restart: true, ..restarts }
        );
        assert!(parse("", "warning: it serves eu until its next restart\n").drops_region);
    }

    #[test]
    fn a_description_is_found_among_the_lines_of_a_login_script() {
        let parse = |out| description::<Option<InstalledNode>>(&printed(out, ""));
        assert_eq!(parse("Welcome\nnull\nGoodbye\n").unwrap(), None);
        assert!(parse("Please log in as admin\n").unwrap_err().to_string().contains("as admin"));
    }
}
