//! Lays out the help pages. `pi --help` lists the commands by who uses them. Every other page has
//! the command's description, examples and own options, and refers to `pi options` for the rest.
//!
//! Only help uses [`with_pages`]. Parsing, shell completion and the man pages use the plain
//! definition, in which the global options are visible.

use clap::Command;

use super::examples;

/// A title and the names of its commands.
type Section = (&'static str, &'static [&'static str]);

/// The sections of `pi --help`. Each top-level command is in exactly one.
const GROUPS: [Section; 4] = [
    (
        "Commands for users",
        &[
            "secret", "pod", "get", "describe", "create", "apply", "replace", "delete", "label", "run",
            "wait", "info", "region", "auth",
        ],
    ),
    ("Commands for administrators of Docker hosts and Kubernetes", &["integrate", "sync"]),
    ("Commands for operators of Pi", &["cluster", "machine", "credential", "diff"]),
    ("Commands for everyone", &["config", "completion", "options", "version"]),
];

/// The sections of `pi cluster --help`.
const CLUSTER_TASKS: [Section; 5] = [
    ("Commands for setting up and checking regions", &["status", "deploy", "form", "apply", "audit"]),
    ("Commands for tenants", &["set-quota", "history", "logins"]),
    ("Commands for backups and keys", &["backup", "restore", "keys", "rotate-key"]),
    ("Commands for restarts and upgrades", &["restart", "drain", "undrain", "transfer-leader", "upgrade"]),
    ("Commands for single nodes", &["add-node", "replace-node", "remove-node", "move-node"]),
];

/// Commands that only Helm's Jobs and kubectl-style scripts use. `--help` omits them.
const UNLISTED: [&str; 2] = ["cluster rollout", "create secret generic"];

/// The last line of every page.
const SEE_OPTIONS: &str = "Use `pi options` for the global options, such as -r REGION and -n NAMESPACE.";

/// Adds the layout of all help pages to the definition of the command line.
pub(crate) fn with_pages(root: Command) -> Command {
    let overview = overview(&root);

    root.help_template(overview)
        .mut_args(|global| global.hide(true))
        .mut_subcommands(|child| with_page(child, ""))
}

/// The text of `pi options`.
pub(crate) fn global_options(root: Command) -> String {
    let layout = "These options can be passed to any command, in any position:\n\n{options}{after-help}";
    root.help_template(layout).render_help().to_string()
}

/// The template of `pi --help`.
fn overview(root: &Command) -> String {
    format!(
        "{{about}}\n\n{{usage-heading}} pi <COMMAND> [OPTIONS]\n\n{}\n\n\
         Use `pi <COMMAND> --help` for a command's examples and options.\n{SEE_OPTIONS}",
        list(root, &GROUPS)
    )
}

/// Lists the subcommands of `parent` in sections.
fn list(parent: &Command, sections: &[Section]) -> String {
    let header = parent.get_styles().get_header();
    let literal = parent.get_styles().get_literal();
    let width = sections.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);

    let mut text = String::new();
    for (title, names) in sections {
        text += &format!("\n{header}{title}:{header:#}\n");
        for command in names.iter().filter_map(|name| parent.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            text += &format!("  {literal}{:<width$}{literal:#}  {about}\n", command.get_name());
        }
    }
    text.trim().to_owned()
}

/// Sets the layout of a command's page and of its subcommands' pages.
fn with_page(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name()).trim().to_owned();

    // The examples go into the template, because clap would wrap their lines anywhere else.
    let header = command.get_styles().get_header();
    let examples = examples::commands(&path).join("\n").replace('\n', "\n  ");
    let body = if path == "cluster" { &list(&command, &CLUSTER_TASKS) } else { "{all-args}" };
    let template = format!(
        "{{before-help}}{header}Examples:{header:#}\n  {examples}\n\n\
         {{usage-heading}} {{usage}}\n\n{body}\n\n{SEE_OPTIONS}"
    );

    // A long description or a list of values makes clap spread each option over three lines. So the
    // description goes before the page, and the text of each option lists its values.
    let description = command.get_long_about().or(command.get_about()).cloned().unwrap_or_default();
    let is_hidden = command.is_hide_set() || UNLISTED.contains(&path.as_str());
    command
        .hide(is_hidden)
        .before_help(description)
        .long_about(None)
        .help_template(template)
        .mut_args(|arg| {
            let takes_values = arg.get_action().takes_values();
            arg.hide_possible_values(takes_values)
        })
        .mut_subcommands(|child| with_page(child, &path))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::root::{Cli, parse};

    /// A full-height terminal.
    const ROWS_MAX: usize = 60;
    const COLUMNS: usize = 100;

    /// Calls `check` with the path and definition of each visible command below `parent`.
    fn for_each_command(parent: &Command, parent_path: &str, check: &mut impl FnMut(&str, &Command)) {
        for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
            let path = format!("{parent_path} {}", command.get_name()).trim().to_owned();
            check(&path, command);
            for_each_command(command, &path, check);
        }
    }

    fn page(path: &str) -> String {
        let line = format!("pi {path} --help");
        with_pages(Cli::command())
            .term_width(COLUMNS)
            .try_get_matches_from(line.split_whitespace())
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn the_overview_lists_each_command_once_and_fits_a_screen() {
        let root = with_pages(Cli::command());
        for (parent, sections) in
            [(&root, &GROUPS[..]), (root.find_subcommand("cluster").unwrap(), &CLUSTER_TASKS)]
        {
            let visible = parent.get_subcommands().filter(|command| !command.is_hide_set());
            let mut defined: Vec<&str> = visible.map(Command::get_name).collect();
            let mut listed: Vec<&str> =
                sections.iter().flat_map(|(_, names)| names.iter().copied()).collect();
            defined.sort_unstable();
            listed.sort_unstable();
            assert_eq!(listed, defined);
        }

        let page = page("");
        assert!(page.lines().count() <= 38, "{page}");
        assert!(page.lines().all(|line| line.len() <= 80), "{page}");
    }

    #[test]
    fn every_page_begins_with_description_and_examples_and_refers_to_the_global_options() {
        let root = Cli::command();
        let globals: Vec<&str> = root.get_arguments().filter_map(clap::Arg::get_long).collect();

        for_each_command(&root, "", &mut |path, command| {
            let page = page(path);
            let (introduction, options) = page.split_once("\nUsage: ").unwrap();
            let (description, examples) = introduction.split_once("\nExamples:\n").unwrap();
            assert!(description.starts_with(&command.get_about().unwrap().to_string()), "{page}");
            assert!(examples.contains(&format!("pi {path}")), "{page}");
            // clap reads the braces in an example as tags of its template.
            assert!(examples::commands(path).join("\n").lines().all(|it| examples.contains(it)), "{page}");
            assert!(examples.lines().all(|line| line.chars().count() <= 80), "{page}");

            for global in &globals {
                let is_listed =
                    |line: &str| line.get(6..).is_some_and(|rest| rest.starts_with(&format!("--{global} ")));
                assert!(!options.lines().any(is_listed), "--{global} in {page}");
            }
            assert_eq!(page.lines().last(), Some(SEE_OPTIONS));
            assert!(page.lines().count() <= ROWS_MAX, "{page}");
        });
    }

    #[test]
    fn the_text_of_each_option_lists_its_values() {
        for_each_command(&Cli::command(), "", &mut |path, command| {
            for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
                let text = arg.get_help().unwrap().to_string();
                for value in arg.get_possible_values() {
                    assert!(
                        text.contains(value.get_name()),
                        "pi {path}: {} is not in {text:?}",
                        value.get_name()
                    );
                }
            }
        });
    }

    #[test]
    fn every_example_is_a_valid_command_line() {
        let (access_key, _) = pi_auth::credential::generate().unwrap();

        for_each_command(&Cli::command(), "", &mut |path, _| {
            for example in examples::commands(path) {
                // Keep only the call of `pi`, without the shell's syntax around it.
                let line = example.replace("PIAK…", access_key.as_str()).replace(['\\', '\'', ')'], "");
                let call = line[line.find("pi ").unwrap()..].split(['<', '>']).next().unwrap();

                let parsed = parse(call.split_whitespace().map(Into::into).collect());
                assert!(parsed.is_ok(), "{example}: {parsed:?}");
            }
        });
    }

    #[test]
    fn pi_options_lists_every_global_option() {
        let text = global_options(Cli::command());
        for global in Cli::command().get_arguments().filter_map(clap::Arg::get_long) {
            assert!(text.contains(&format!(" --{global} ")), "--{global} is not in {text}");
        }
    }
}
