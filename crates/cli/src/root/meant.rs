//! Finds the command that the user meant, if a command line has the right words in the wrong order,
//! lacks the first word, or uses another tool's verb. clap suggests only similar spellings.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory};

use super::Cli;
use crate::unsupported::{self, NAMESPACE_WORDS, SERVICE_ACCOUNT_WORDS};

/// Verbs of other tools, and our verbs for the same work. The first that a group has is suggested.
const SYNONYMS: [(&[&str], &[&str]); 6] = [
    (&["show", "view", "inspect", "get", "describe"], &["describe", "view", "list", "status"]),
    (&["add", "new", "put"], &["create"]),
    (&["edit", "set", "change", "rotate", "patch"], &["update"]),
    (&["remove", "del", "rm"], &["delete"]),
    (&["revoke"], &["disable"]),
    (&["undo", "restore", "undelete"], &["rollback"]),
];

/// Things that users try to create or manage although they have no command, each with its advice.
const WITHOUT_COMMAND: [(&[&str], &str); 3] = [
    (
        &["tenant", "tenants"],
        "a tenant exists as soon as a credential names it. An operator creates that credential with `pi \
         credential create NAME --tenant TENANT --role admin --output FILE`. To list the tenants: `pi get \
         tenants`",
    ),
    (
        NAMESPACE_WORDS,
        "a namespace needs no creation. To create a secret in one, add -n NAMESPACE to `pi secret create`. To \
         list those in use: `pi get namespaces`",
    ),
    // kubectl's `rollout undo` is unrelated to `pi cluster rollout`, which restarts nodes.
    (&["rollout"], "to undo a change of a secret, use `pi secret rollback NAME`"),
];

/// The error for an unknown command, if the command line shows which one was meant. It quotes only
/// names of commands and words of this file, because any other may be a password.
pub(crate) fn meant_command(error: &clap::Error, args: &[OsString]) -> Option<String> {
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(unknown))) =
        (error.kind(), error.get(ContextKind::InvalidSubcommand))
    else {
        return None;
    };

    if let Some((_, advice)) = WITHOUT_COMMAND.iter().find(|(nouns, _)| nouns.contains(&unknown.as_str())) {
        return Some(format!("unknown command {unknown:?}: {advice}"));
    }

    let root = Cli::command();
    let words: Vec<&str> = args.iter().skip(1).filter_map(|arg| arg.to_str()).collect();
    let at = words.iter().position(|word| word == unknown)?;
    let named = |word: &&str| root.find_subcommand(word);
    let before = words[..at].iter().rev().find_map(|word| Some((named(word)?, *word)));

    if before.is_none_or(|(group, _)| ["pod", "create"].contains(&group.get_name()))
        && let Some(advice) = instead_of_kubectl(unknown, &words[at..])
    {
        return Some(format!("unknown command {unknown:?}: {advice}"));
    }

    let meant: Vec<String> = match (before, words.get(at + 1).and_then(named)) {
        // `pi secret show`, or else `pi create credential`.
        (Some((first, verb)), _) => {
            vec![in_group(first, unknown).or_else(|| in_group(root.find_subcommand(unknown)?, verb))?]
        }
        // `pi list secrets`.
        (None, Some(group)) if let Some(command) = in_group(group, unknown) => vec![command],
        // `pi whoami`.
        (None, _) => root
            .get_subcommands()
            .filter(|group| group.find_subcommand(unknown).is_some())
            .filter_map(|group| in_group(group, unknown))
            .collect(),
    };

    // Also suggest kubectl's form of the command.
    let kubectl = match meant.as_slice() {
        [] => return None,
        [only] if only == "`pi secret list`" => " or `pi get secrets`",
        [only] if only == "`pi pod list`" => " or `pi get pods`",
        _ => "",
    };
    Some(format!("unknown command {unknown:?}: did you mean {}{kubectl}?", meant.join(" or ")))
}

/// The advice for a command of kubectl that `pi` lacks. `words` begin with that command.
fn instead_of_kubectl(command: &str, words: &[&str]) -> Option<&'static str> {
    let mut types = words.iter().filter_map(|word| word.split('/').next());
    let names_account = types.any(|word| SERVICE_ACCOUNT_WORDS.contains(&word));

    Some(match command {
        "exec" | "logs" | "attach" | "cp" | "port-forward" => unsupported::CONTAINERS,
        "events" => "to list the events of pods, use `pi get events`",
        "patch" | "annotate" | "edit" if names_account => unsupported::SERVICE_ACCOUNTS,
        "patch" | "annotate" => {
            "update a secret's logins, labels or annotations with --merge, as in `pi secret update --merge NAME \
             --annotation KEY=VALUE`. A pod can only be created again: `pi replace --force -f FILE`"
        }
        _ if SERVICE_ACCOUNT_WORDS.contains(&command) => unsupported::SERVICE_ACCOUNTS,
        _ => return None,
    })
}

/// The command of `group` that `verb` or one of its synonyms names, in backticks.
fn in_group(group: &Command, verb: &str) -> Option<String> {
    let synonyms = SYNONYMS.iter().filter(|(others, _)| others.contains(&verb)).flat_map(|(_, ours)| *ours);
    let command = [&verb].into_iter().chain(synonyms).find_map(|name| group.find_subcommand(name))?;
    Some(pi_types::terminal::in_backticks(&["pi", group.get_name(), command.get_name()].join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::root::parse;

    fn meant(line: &str) -> Option<String> {
        let args: Vec<OsString> = line.split(' ').map(Into::into).collect();
        let text = meant_command(&parse(args.clone()).unwrap_err(), &args)?;
        Some(text.split_once("did you mean ").unwrap().1.replace(['`', '?'], ""))
    }

    #[test]
    fn swapped_words_missing_words_and_synonyms_lead_to_the_command() {
        for (line, expected) in [
            ("pi list secrets", Some("pi secret list or pi get secrets")),
            ("pi -r eu ls credentials", Some("pi credential list")),
            ("pi update secret app", Some("pi secret update")),
            ("pi edit secret app", Some("pi secret update")),
            ("pi create credential ci", Some("pi credential create")),
            ("pi secret show app", Some("pi secret describe")),
            ("pi credential revoke KEY", Some("pi credential disable")),
            ("pi whoami", Some("pi auth whoami")),
            ("pi secrte list", None),
            ("pi secret lsit", None),
            ("pi secret canary", None),
        ] {
            assert_eq!(meant(line).as_deref(), expected, "{line}");
        }
    }
}
