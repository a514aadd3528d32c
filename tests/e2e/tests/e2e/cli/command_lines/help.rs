//! Collects the help pages of a program. Subcommands come from the pages themselves, so a new one
//! appears in the snapshot without a change here.

use pi_e2e::shell::Shell;
use pi_e2e::{CommandOutput, Exit};

use super::render;

/// The whole results of `--help` for `program` and all of its subcommands.
pub fn all_pages(shell: &Shell, program: &str) -> String {
    let whole = |(command, ran)| format!("===== {command} --help\n{}", render(&ran));
    pages(shell, program).into_iter().map(whole).collect()
}

/// What `docs/reference/cli.md` lacks of each page: its usage, headings and default values.
pub fn outlines(shell: &Shell, program: &str) -> String {
    pages(shell, program).iter().map(|(_, ran)| outline(ran)).collect()
}

fn outline(ran: &CommandOutput) -> String {
    assert_eq!(ran.err, "", "{}", ran.out);
    let (usage, rest) = ran.out.split_once("\nUsage: ").unwrap().1.split_once('\n').unwrap();
    let headings = rest.lines().filter(|line| !line.starts_with(' ')).filter_map(|it| it.strip_suffix(':'));

    let unwrapped = Vec::from_iter(rest.split_whitespace()).join(" ");
    let defaults = unwrapped.split("[default: ").skip(1).filter_map(|text| text.split(']').next());
    let parts = headings.map(str::to_owned).chain(defaults.map(|value| format!("default {value}")));
    format!("{usage}\n    {}\n", Vec::from_iter(parts).join(", "))
}

/// Each command with the result of its `--help`, depth first.
fn pages(shell: &Shell, program: &str) -> Vec<(String, CommandOutput)> {
    let mut pages = Vec::new();
    let mut pending = vec![program.to_owned()];

    while let Some(command) = pending.pop() {
        let ran = shell.execute(&format!("{command} --help"));
        assert_eq!(ran.code, Exit::Success, "{command} --help: {ran:#?}");
        pending.extend(subcommands(&ran.out).iter().rev().map(|name| format!("{command} {name}")));
        pages.push((command, ran));
    }
    pages
}

/// The names in a page's sections `Commands:` and `Commands for …:`, without `help`.
fn subcommands(page: &str) -> Vec<&str> {
    let sections = page.split("\n\n").filter(|section| section.starts_with("Commands"));
    let entries = sections.flat_map(str::lines).filter_map(|line| line.strip_prefix("  "));

    // The continuation of a wrapped description is indented further, so its first word is empty.
    let names = entries.filter_map(|entry| entry.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).collect()
}
