//! Refuses command lines that clap accepts, but that would make another change than the user meant.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};

use super::unused;
use crate::hint;

/// The command lines that change nothing in a region, as patterns for [`unused::is_one_of`].
pub(super) const READS: &str = "get, list, describe, watch, history !on !off, verify, compare, outdated, readers, diff, \
     info, export, auth, status, keys, backup, upgrade !finalize, config, integrate, completion, version, \
     options, wait";
/// The command lines that delete or purge something.
const DELETIONS: &str =
    "delete, replace --force, --purge, history off, remove-node, replace-node, restore, --again";
/// The changes that cover all namespaces, although a user may expect `-n` to limit them.
const IN_ALL_NAMESPACES: &str = "delete --all-namespaces, history off, set-quota, set-roles";

/// The command lines that configure the plugins, and so take a list of namespaces.
const FOR_PLUGINS: &str = "integrate, config set-context";

/// `definition` builds the command tree that has parsed `args` into `matches`.
pub(super) fn check(
    definition: fn() -> Command,
    args: &[OsString],
    matches: &ArgMatches,
) -> Result<(), clap::Error> {
    // The message does not repeat the word after `--docker-password`. That word looks like an
    // option, but may really be the password.
    if has_option_as_password(definition, args, matches) {
        return Err(clap::Error::raw(
            ErrorKind::InvalidValue,
            "--docker-password is followed by another option, so the password is missing. Check the \
             variable or command that supplies it. For a password that looks like an option, write \
             --docker-password=PASSWORD\n",
        ));
    }

    // kubectl takes the last value, so a deletion could hit a namesake in the wrong namespace.
    let mut namespaces = matches.get_many::<String>("namespace").into_iter().flatten();
    if let Some(first) = namespaces.next()
        && let Some(other) = namespaces.find(|other| *other != first)
    {
        return Err(clap::Error::raw(
            ErrorKind::ArgumentConflict,
            format!(
                "--namespace (-n) cannot be used multiple times with different values ({first:?} and \
                 {other:?}). Run one command for each namespace\n"
            ),
        ));
    }

    // A user would expect a deletion in each namespace, as with a list of regions.
    if let Some(list) =
        matches.get_many::<String>("namespace").into_iter().flatten().find(|it| it.contains(','))
        && !unused::is_one_of(FOR_PLUGINS, matches)
    {
        let remedy = if unused::is_one_of("sync, credential create", matches) {
            "Use --namespaces"
        } else {
            "Run one command for each namespace"
        };
        return Err(clap::Error::raw(
            ErrorKind::InvalidValue,
            format!("--namespace (-n) takes one namespace here, not the list {list:?}. {remedy}\n"),
        ));
    }

    if unused::is_one_of("--namespace", matches) && unused::is_one_of(IN_ALL_NAMESPACES, matches) {
        let remedy = if unused::is_one_of("--all-namespaces", matches) { "-n or -A" } else { "-n" };
        return Err(clap::Error::raw(
            ErrorKind::ArgumentConflict,
            format!(
                "--namespace (-n) cannot limit this command, which applies to all namespaces. \
                 Remove {remedy}\n"
            ),
        ));
    }

    // clap finds this conflict only if no subcommand is between the two options.
    if unused::is_one_of("--all-regions --region", matches) && !may_ignore_region(definition, args, matches) {
        return Err(clap::Error::raw(
            ErrorKind::ArgumentConflict,
            "--all-regions cannot be used with --region (-r). Remove one of the two options\n",
        ));
    }
    Ok(())
}

/// Whether `--all-regions` overrides `-r`. A wrapper puts its `-r` before the user's words, so a
/// later `--all-regions` is the user's choice. For a deletion, a wrong guess would cost too much.
fn may_ignore_region(definition: fn() -> Command, args: &[OsString], matches: &ArgMatches) -> bool {
    if unused::is_one_of(READS, matches) {
        return true;
    }

    let words = Vec::from_iter(args.iter().map(|arg| arg.to_string_lossy().into_owned()));
    hint::is_all_regions_last(&words, &definition()) && !unused::is_one_of(DELETIONS, matches)
}

/// Finds `--docker-password $TOKEN --verify` with an empty variable. clap takes `--verify` for the
/// password there: unlike other options, `--docker-password` accepts a value that begins with a
/// dash, because a password may begin with one.
fn has_option_as_password(definition: fn() -> Command, args: &[OsString], matches: &ArgMatches) -> bool {
    let levels = Vec::from_iter(std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1)));
    let password = levels.iter().find_map(|it| it.try_get_raw("docker_password").ok()??.next()?.to_str());
    let Some(word) = password.filter(|word| word.starts_with('-')) else { return false };
    if !args.windows(2).any(|pair| pair[0] == "--docker-password" && pair[1] == word) {
        return false;
    }

    // Building the tree gives each command the global options and --help.
    let mut root = definition();
    root.build();
    let mut names = levels.iter().filter_map(|it| it.subcommand_name());
    let command = names.try_fold(&root, |parent, name| parent.find_subcommand(name));
    word == "--" || command.is_some_and(|it| it.get_arguments().any(|option| spells(word, option)))
}

/// Whether `word` is `option`, alone or with a value.
fn spells(word: &str, option: &Arg) -> bool {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    if let Some(long) = name.strip_prefix("--") {
        return option.get_long() == Some(long)
            || option.get_all_aliases().is_some_and(|it| it.contains(&long));
    }

    // `-nprod` is an option, but a random password such as `-nX7q` is not, because the names of
    // namespaces and regions have no capital letters.
    let is_of_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.,:/".contains(c);
    let attached = option.get_short().and_then(|short| name.strip_prefix('-')?.strip_prefix(short));
    attached
        .is_some_and(|it| it.is_empty() || (option.get_action().takes_values() && it.chars().all(is_of_name)))
}
