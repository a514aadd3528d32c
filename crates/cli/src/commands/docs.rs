//! Generates `docs/reference/cli.md` from the clap definition. A test checks that the file is up to
//! date. To regenerate it: `pi internal-docs > docs/reference/cli.md`.

use std::collections::BTreeMap;

use clap::{Arg, Command};

use crate::args::examples;

/// The width of Markdown prose in this project.
const COLUMNS_MAX: usize = 100;

const INTRODUCTION: &str = include_str!("docs_introduction.txt");

/// The option rows that the page already has, each with the first command that lists it.
type Described = BTreeMap<String, String>;

pub(super) fn reference(root: &Command) -> String {
    let mut page = String::from(INTRODUCTION);
    page.push_str("\n## Global options\n\n");
    page.push_str(&table(root.get_arguments().filter(|argument| argument.is_global_set())));

    let mut described = Described::new();
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
        section(command, "", &mut described, &mut page);
    }
    page
}

/// Appends the sections of a command and of its subcommands.
fn section(command: &Command, parent: &str, described: &mut Described, page: &mut String) {
    let path = format!("{parent} {}", command.get_name()).trim().to_owned();
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    page.push_str(&format!("\n## `pi {path}`\n\n{}", wrapped(&about)));

    let aliases: Vec<&str> = command.get_all_aliases().collect();
    if !aliases.is_empty() {
        page.push_str(&format!("\nAlias: `{}`\n", aliases.join("`, `")));
    }

    if let Some(session) = examples::session(&path) {
        page.push_str(&format!("\n```console\n{session}\n```\n"));
    }

    page.push_str(&options(command, &path, described));

    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        section(child, &path, described, page);
    }
}

/// Breaks each paragraph into lines of at most [`COLUMNS_MAX`] characters.
fn wrapped(text: &str) -> String {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if line.chars().count() + word.chars().count() > COLUMNS_MAX {
                lines.push(std::mem::take(&mut line));
            }
            line.push_str(word);
            line.push(' ');
        }
        lines.push(line);
    }

    lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// A command's options. One that an earlier command has, with the same help, gets a link to it.
fn options(command: &Command, path: &str, described: &mut Described) -> String {
    let mut own = Vec::new();
    let mut shared = BTreeMap::<String, Vec<String>>::new();
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        let first = described.entry(row(argument)).or_insert_with(|| path.to_owned());
        match argument.get_long() {
            Some(name) if first != path => {
                shared.entry(first.clone()).or_default().push(format!("`--{name}`"))
            }
            _ => own.push(argument),
        }
    }

    let mut text = String::new();
    if !own.is_empty() {
        text.push('\n');
        text.push_str(&table(own.into_iter()));
    }
    for (first, names) in shared {
        let anchor = first.replace(' ', "-");
        text.push('\n');
        text.push_str(&wrapped(&format!("As in [`{first}`](#pi-{anchor}): {}", names.join(", "))));
    }
    text
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments.map(row).collect();
    format!("| Option | Meaning |\n|---|---|\n{rows}")
}

fn row(argument: &Arg) -> String {
    let value_names = if takes_value(argument) { argument.get_value_names() } else { None };
    let value = value_names.map(|names| names.join(" "));
    let mut spelled: Vec<String> = Vec::new();
    spelled.extend(argument.get_short().map(|letter| format!("-{letter}")));
    spelled.extend(argument.get_long().map(|name| format!("--{name}")));
    let spelled = match (spelled.is_empty(), value) {
        (true, value) => value.unwrap_or_else(|| argument.get_id().as_str().to_uppercase()),
        (false, Some(value)) if argument.is_require_equals_set() => {
            format!("{}[={value}]", spelled.join(", "))
        }
        (false, Some(value)) => format!("{} {value}", spelled.join(", ")),
        (false, None) => spelled.join(", "),
    };

    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    format!("| `{}` | {} |\n", spelled.replace('|', "\\|"), help.replace('|', "\\|").replace('\n', " "))
}

fn takes_value(argument: &Arg) -> bool {
    argument.get_action().takes_values()
}
