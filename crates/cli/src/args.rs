//! The global options, and what the options of all commands share. A command's own options are in
//! the file that implements it. [`crate::config`] merges the global options with the environment
//! and the configuration file.
//!
//! Doc comments on commands and options become `--help` and `docs/reference/cli.md`. [`examples`]
//! has the examples of both, and [`help`] lays out the help pages.

pub(crate) mod examples;
mod fields;
mod format;
pub(crate) mod help;
mod ignored;
mod moment;
mod options;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use pi_client::Hidden;
use pi_types::duration::{self, NotADuration};

pub(crate) use fields::FieldSelector;
pub(crate) use format::{Format, formats, object_formats, output_file, secret_formats};
pub(crate) use ignored::{IgnoredInChanges, IgnoredInDeletions, IgnoredInReads};
pub(crate) use moment::Moment;
pub(crate) use options::{
    ChangeOptions, ChangeOutput, DataOutput, DeleteOptions, DryRun, InvalidDryRun, ManifestFiles, Prune,
    SelectArgs, ServerDryRun,
};

/// Options that every command takes.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Configuration file, or a credential file from `pi credential create`
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Access key of an API credential
    #[arg(short = 'e', long, global = true, value_name = "KEY")]
    pub access_key: Option<String>,
    /// Secret key of an API credential. It is visible in the process list, so prefer the
    /// configuration file or PI_SECRET_KEY
    #[arg(short = 'k', long, global = true, value_name = "KEY")]
    pub secret_key: Option<Hidden>,
    /// Region to use, or several separated by commas. Each region is handled independently and in
    /// parallel
    #[arg(short = 'r', long, global = true, value_name = "REGION", value_delimiter = ',')]
    pub region: Vec<String>,
    /// Use all regions of the cluster
    #[arg(long, global = true, conflicts_with = "region")]
    pub all_regions: bool,
    /// Gateway address (host:port). If you list several, separated by commas, pi uses the first
    /// that responds
    #[arg(short = 's', long, global = true, value_name = "ADDRESS")]
    pub server: Option<String>,
    /// Cluster name to put in authentication tokens. Default: the name that the gateway reports
    #[arg(long, global = true, value_name = "NAME")]
    pub cluster_name: Option<String>,
    /// CA certificates (PEM) for verifying the gateway's certificate
    #[arg(long, global = true, value_name = "FILE")]
    pub certificate_authority: Option<PathBuf>,
    /// Connect without TLS; allowed only for a gateway on this machine
    #[arg(long, global = true, conflicts_with = "certificate_authority")]
    pub insecure_plaintext: bool,
    /// Name of the user entry to use from the configuration file
    #[arg(short = 'u', long, global = true, value_name = "NAME")]
    pub user: Option<String>,
    /// Namespace to use
    // xargs may repeat the option. `root::slips` refuses different values.
    #[arg(short = 'n', long, global = true, value_name = "NAMESPACE", action = ArgAction::Append)]
    pub namespace: Option<String>,
    /// Name of the context to use from the configuration file
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Request timeout, such as 500ms or 1m30s. Default: 5s for reads, 15s for writes. Pass 0 for
    /// the maximum (1h)
    #[arg(long, global = true, value_name = "TIME", value_parser = timeout)]
    pub request_timeout: Option<Duration>,
    /// Retry a change whose outcome is unknown, using the request id from the error message
    #[arg(long, global = true, value_name = "ID")]
    pub request_id: Option<pi_types::RequestId>,
}

/// Parses `--request-timeout` as kubectl does: a duration, or a number of seconds. Every request
/// has a deadline, so kubectl's 0 for "none" gives the longest.
pub(crate) fn timeout(text: &str) -> Result<Duration, NotADuration> {
    const SHORTEST: Duration = Duration::from_millis(1);
    const LONGEST: Duration = Duration::from_secs(3_600);

    let timeout = text.parse().map(Duration::from_secs).or_else(|_| duration::parse(text))?;
    Ok(if timeout.is_zero() { LONGEST } else { timeout.clamp(SHORTEST, LONGEST) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_and_bounded() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("1m30s", 90_000),
            ("7", 7_000),
            ("1ns", 1),
            ("0", 3_600_000),
            ("2h", 3_600_000),
        ] {
            assert_eq!(timeout(text).unwrap().as_millis(), ms);
        }
        for text in ["", "1.5", "x", "-1s", "99999999999999999999s"] {
            assert!(timeout(text).is_err(), "{text}");
        }
    }
}
