//! Parses the command line into a [`Cli`]. Also accepts kubectl's syntax, and replaces clap's error
//! messages where they would mislead or reveal a secret.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::target::Target;
use super::{Cli, slips, unused};
use crate::args::{DryRun, InvalidDryRun, help};

/// Maximum edit distance between an unknown option and a suggested one.
const EDIT_DISTANCE_MAX: usize = 2;

/// Parses a command line. As in kubectl, a flag may have a value: `--ignore-not-found=true`.
pub(crate) fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let is_help = |error: &clap::Error| {
        matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
    };

    // Laying out the help pages is slow, so it happens only if the first parse asks for help.
    match parse_with(Cli::command, &args) {
        Err(error) if is_help(&error) => parse_with(|| help::with_pages(Cli::command()), &args),
        parsed => parsed,
    }
}

fn parse_with(definition: fn() -> Command, args: &[OsString]) -> Result<Cli, clap::Error> {
    match (try_parse(definition, args), with_kind(args)) {
        (Err(error), Some(args)) if error.kind() == ErrorKind::InvalidSubcommand => {
            try_parse(definition, &args)
        }
        (parsed, _) => parsed,
    }
}

fn try_parse(definition: fn() -> Command, args: &[OsString]) -> Result<Cli, clap::Error> {
    let mut command = definition();
    let mut matches = match command.try_get_matches_from_mut(args) {
        Err(error) if error.kind() == ErrorKind::TooManyValues => {
            command = allow_flag_values(definition());
            command.try_get_matches_from_mut(args)?
        }
        matches => matches?,
    };

    pi_runtime::misplaced::check_arguments(&command, &matches)?;
    slips::check(definition, args, &matches)?;

    let dry_run = dry_run(&matches);
    let unused = unused::options(&matches);
    let target = Target::of(&matches);
    let mut cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut definition()))?;

    // The user is warned that `--region` has no effect, so no command may obey it.
    if cli.global.all_regions && unused.contains("region") {
        cli.global.region.clear();
    }
    Ok(Cli { dry_run, unused, target, ..cli })
}

/// The most cautious `--dry-run` of a command and its subcommands.
fn dry_run(matches: &ArgMatches) -> DryRun {
    let own = match (matches.try_get_one::<DryRun>("dry_run"), matches.try_get_one::<bool>("dry_run")) {
        (Ok(Some(&mode)), _) => mode,
        (_, Ok(Some(true))) => DryRun::Client,
        _ => DryRun::None,
    };
    matches.subcommand().map_or(own, |(_, inner)| own.max(dry_run(inner)))
}

/// Lets every flag take an optional boolean value. This is only a fallback, because the values
/// would clutter the help.
fn allow_flag_values(command: Command) -> Command {
    let command = command.mut_args(|arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .value_parser(boolean)
            .default_value("false")
            .default_missing_value("true"),
        _ => arg,
    });
    command.mut_subcommands(allow_flag_values)
}

/// Accepts the same values as Go's `ParseBool`, which kubectl uses.
fn boolean(text: &str) -> Result<bool, InvalidBool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(InvalidBool),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected true or false")]
struct InvalidBool;

/// Returns a replacement for clap's message if that would quote a possible password
/// (`--docker-password-stdin=…`) or suggest an unrelated option.
pub(crate) fn better_message(error: &clap::Error) -> Option<String> {
    let source = std::error::Error::source(error);
    let arg = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(arg)) => arg.split(['[', ' ', '=']).next().unwrap_or_default(),
        _ => "",
    };

    // clap quotes invalid values, and a misplaced secret key must never be printed.
    if error.to_string().contains("pisk_") {
        return Some(
            "unexpected secret key (not shown) in the arguments. Commands take a credential's name or its \
             access key (PIAK…), which is next to the secret key in the credential file. To list both: `pi \
             credential list`. To log in with a secret key, set PI_ACCESS_KEY and PI_SECRET_KEY"
                .to_owned(),
        );
    }

    match error.kind() {
        ErrorKind::TooManyValues if !arg.is_empty() => Some(format!("{arg} takes no value; see --help")),
        _ if source.is_some_and(|cause| cause.is::<InvalidBool>()) => {
            Some(format!("{arg} takes no value; see --help"))
        }
        ErrorKind::UnknownArgument if arg == "--insecure-skip-tls-verify" => Some(
            "TLS verification cannot be disabled. To trust a CA, use --certificate-authority FILE".to_owned(),
        ),
        ErrorKind::UnknownArgument if arg == "--kubeconfig" => Some(
            "unknown option --kubeconfig: that file is for Kubernetes. For Pi's configuration, use --config FILE"
                .to_owned(),
        ),
        // No pod is ever `Running`, so the common `status.phase!=Running` would delete every pod.
        ErrorKind::UnknownArgument if arg == "--field-selector" => Some(
            "unknown option --field-selector: only the verb get selects by field. Specify names, or select \
             by label with -l"
                .to_owned(),
        ),
        ErrorKind::MissingRequiredArgument if mentions(error, "--filename") && is_of_cluster(error) => {
            Some("-f is required: specify the cluster file, as in -f cluster.toml".to_owned())
        }
        // A kubectl user may have typed `-k DIR`, which `pi` reads as `--secret-key`.
        ErrorKind::MissingRequiredArgument if mentions(error, "--filename") => Some(
            "-f is required: specify a file, a directory, or \"-\" for standard input. For a \
             kustomization, run `kubectl kustomize DIR | pi apply -f -`"
                .to_owned(),
        ),
        ErrorKind::UnknownArgument => {
            let name = arg.strip_prefix('-')?.trim_start_matches('-');
            let docker_options = ["username", "password", "password-stdin", "password-file", "email"];
            let guess = match error.get(ContextKind::SuggestedArg) {
                _ if docker_options.contains(&name) => format!(": did you mean --docker-{name}?"),
                // clap also suggests options with the same prefix, such as --all-regions for --all.
                Some(ContextValue::String(guess))
                    if strsim::osa_distance(arg, guess) <= EDIT_DISTANCE_MAX =>
                {
                    format!(": did you mean {guess}?")
                }
                _ => "; see --help".to_owned(),
            };
            Some(format!("unknown option {arg}{guess}"))
        }
        _ => source?.downcast_ref::<InvalidDryRun>().map(ToString::to_string),
    }
}

fn mentions(error: &clap::Error, option: &str) -> bool {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::Strings(args)) => args.iter().any(|arg| arg.starts_with(option)),
        _ => false,
    }
}

/// Whether the error is about a subcommand of `pi cluster`.
fn is_of_cluster(error: &clap::Error) -> bool {
    error.get(ContextKind::Usage).is_some_and(|usage| usage.to_string().contains(" cluster "))
}

/// Rewrites `create secret NAME` to `create secret docker-registry NAME`. Users mix up the two
/// documented forms of this command.
fn with_kind(args: &[OsString]) -> Option<Vec<OsString>> {
    let is_secret = |word: &OsString| word == "secret" || word == "secrets";
    let is_kindless =
        |words: &[OsString]| words[0] == "create" && is_secret(&words[1]) && words[2] != "docker-registry";
    let verb = args.windows(3).position(is_kindless)?;
    let mut args = args.to_vec();
    args.insert(verb + 2, "docker-registry".into());
    Some(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Cli, clap::Error> {
        parse(line.split(' ').map(Into::into).collect())
    }

    #[test]
    fn errors_do_not_quote_a_possible_password() {
        let error = parsed("pi secret create x --docker-password-stdin=canary").unwrap_err();
        assert_eq!(better_message(&error).unwrap(), "--docker-password-stdin takes no value; see --help");
    }

    #[test]
    fn flags_accept_boolean_values() {
        let ignores = |line: &str| match parsed(line).unwrap().command {
            crate::commands::Command::Delete { delete, .. } => delete.ignore_not_found,
            _ => panic!("{line}"),
        };
        assert!(ignores("pi delete secret x --ignore-not-found"));
        assert!(ignores("pi delete secret x --ignore-not-found=true"));
        assert!(!ignores("pi delete secret x --ignore-not-found=false"));
        assert!(
            parsed("pi get secrets --all-regions=True --no-headers=true -n a").unwrap().global.all_regions
        );
    }

    #[test]
    fn create_secret_defaults_to_docker_registry() {
        for line in ["pi create secrets x --docker-username=a", "pi --all-regions=true create secret x"] {
            assert!(parsed(line).is_ok(), "{line}");
        }
        assert!(parsed("pi -n create secret create x --docker-username=a").is_ok());
        assert!(parsed("pi create secret --wrong").is_err() && parsed("pi create secret x --wrong").is_err());
    }

    #[test]
    fn only_similar_options_are_suggested() {
        let message = |line: &str| better_message(&parsed(line).unwrap_err()).unwrap_or_default();
        assert_eq!(
            message("pi get secrets --all-namespace"),
            "unknown option --all-namespace: did you mean --all-namespaces?"
        );
        assert_eq!(message("pi secret list --all"), "unknown option --all; see --help");
        assert!(!message("pi credential disable pisk_canary").contains("canary"));
    }

    #[test]
    fn apply_k_suggests_kubectl_kustomize() {
        let message = better_message(&parsed("pi apply -k dir").unwrap_err()).unwrap_or_default();
        assert!(message.contains("kubectl kustomize DIR | pi apply -f -"), "{message}");
    }

    #[test]
    fn a_cluster_command_asks_for_the_cluster_file() {
        for verb in ["deploy", "form", "apply", "restart", "restore BACKUP"] {
            let message = better_message(&parsed(&format!("pi cluster {verb}")).unwrap_err());
            assert_eq!(message.unwrap(), "-f is required: specify the cluster file, as in -f cluster.toml");
        }
    }

    #[test]
    fn a_missing_docker_prefix_is_suggested() {
        let message = |line: &str| better_message(&parsed(line).unwrap_err()).unwrap_or_default();
        assert_eq!(
            message("pi secret create x --username=canary"),
            "unknown option --username: did you mean --docker-username?"
        );
    }
}
