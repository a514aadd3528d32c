//! The root of the command tree, and the parsing of a whole command line.
//!
//! This module imports every command, so no command imports it. The options that commands share
//! are in [`crate::args`].

mod meant;
mod parse;
mod slips;
mod target;
mod unused;

use std::collections::BTreeSet;

use clap::Parser;

use self::target::Target;
use crate::args::{DryRun, GlobalArgs};
use crate::commands::Command;

pub(crate) use meant::meant_command;
pub(crate) use parse::{better_message, parse};

/// The end of `pi options`, and of the man page of `pi`.
const ENVIRONMENT_AND_EXIT_CODES: &str = "\
Options override environment variables, which override the configuration file (~/.pi/config, or the \
file in --config or PI_CONFIG). The variables are PI_SERVER, PI_REGION, PI_NAMESPACE, PI_USER, \
PI_CONTEXT, PI_TOKEN, PI_ACCESS_KEY, PI_SECRET_KEY, PI_CLUSTER_NAME, PI_CERTIFICATE_AUTHORITY, \
PI_INSECURE_PLAINTEXT and PI_PROXY.

Exit codes:
  0  success
  1  error; nothing was changed
  2  invalid usage
  3  partial success: the command failed for some regions or objects
  4  `pi cluster status` found a failure alarm, or `audit` a damaged trail
  5  outcome unknown; the error message shows how to complete the change
  6  `pi cluster status` or `audit` found only warnings
  7  `pi diff`, `pi secret compare` or `pi secret outdated` found differences";

/// Manage registry pull secrets and pods in the regions of a Pi cluster
#[derive(Debug, Parser)]
#[command(
    name = "pi",
    version,
    max_term_width = 110,
    after_help = ENVIRONMENT_AND_EXIT_CODES
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
    /// The command's `--dry-run`. [`parse()`] sets it, so that no command can overlook it.
    #[arg(skip)]
    pub dry_run: DryRun,
    /// The given options that have no effect on the command.
    #[arg(skip)]
    pub unused: BTreeSet<&'static str>,
    /// The settings that must not be empty.
    #[arg(skip)]
    pub target: Target,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_tree_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn no_secret_option_shows_in_a_suggested_command() {
        let shown = |option: &str| {
            let words = ["create", option, "canary"].map(str::to_owned);
            crate::hint::CommandLine::new(&words, &Cli::command()).command
        };
        for option in ["-k", "--secret-key", "--docker-password"] {
            assert_eq!(shown(option).as_deref(), Some("pi create"), "{option}");
        }
        for option in ["--token", "--env", "--overrides", "--from-literal", "--exec-arg", "--exec-env"] {
            assert_eq!(shown(option), None, "{option}");
        }
        assert_eq!(shown("--docker-username").as_deref(), Some("pi create --docker-username canary"));
    }

    #[test]
    fn secret_options_do_not_show_in_debug() {
        let cli =
            Cli::parse_from(["pi", "-k", "canary", "secret", "create", "x", "--docker-password=canary"]);
        assert!(!format!("{cli:?}").contains("canary"));
    }
}
