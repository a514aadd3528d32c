//! Collects the help pages of a program. Subcommands come from the pages themselves, so a new one
//! appears in the snapshot without a change here.

use std::fmt::Write as _;

use super::{Shell, render};

/// The heading of the section that all pages of `pi` repeat.
const GLOBAL_OPTIONS: &str = "Global options:\n";

/// The results of `--help` for `program` and all of its subcommands, depth first.
pub fn all_pages(shell: &Shell, program: &str) -> String {
    let mut text = String::new();
    let mut pending = vec![program.to_owned()];
    // Each distinct section of global options, with the first command that printed it.
    let mut sections: Vec<(String, String)> = Vec::new();

    while let Some(command) = pending.pop() {
        let mut ran = shell.execute(&format!("{command} --help"));
        assert_eq!(ran.code, 0, "{command} --help: {ran:#?}");
        pending.extend(subcommands(&ran.out).iter().rev().map(|name| format!("{command} {name}")));

        if let Some(section) = global_options(&ran.out) {
            match sections.iter().find(|(known, _)| *known == section) {
                Some((_, first)) => {
                    ran.out = ran.out.replace(&section, &format!("<global options of `{first}`>\n"));
                }
                None => sections.push((section, command.clone())),
            }
        }
        write!(text, "===== {command} --help\n{}", render(&ran)).unwrap();
    }
    text
}

/// The names in a page's section `Commands:`, without `help`.
fn subcommands(page: &str) -> Vec<&str> {
    let section = page.lines().skip_while(|line| *line != "Commands:").skip(1);
    let entries = section.map_while(|line| line.strip_prefix("  "));

    // The continuation of a wrapped description is indented further, so its first word is empty.
    let names = entries.filter_map(|entry| entry.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).collect()
}

/// A page's section of global options, with its heading.
fn global_options(page: &str) -> Option<String> {
    let (_, rest) = page.split_once(GLOBAL_OPTIONS)?;
    let lines = rest.split_inclusive('\n').take_while(|line| line.starts_with([' ', '\n']));
    Some(format!("{GLOBAL_OPTIONS}{}\n", lines.collect::<String>().trim_end()))
}
