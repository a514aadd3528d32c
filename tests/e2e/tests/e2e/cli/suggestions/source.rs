//! Finds the commands of `pi` and `pi-region` in a program's output, and in the source of messages.

use std::collections::BTreeMap;
use std::fs;

use pi_e2e::files::{paths_below, root};

/// A valid value for each placeholder that cannot be a number.
const SAMPLES: &[(&str, &str)] = &[
    ("--hold ID", "--hold 1"),
    ("--node ID{hosts}", "--node 1"),
    ("--node ID", "--node 1"),
    ("--host {host}", "--host 10.0.0.1"),
    ("cluster {verb} -r {self}", "cluster add-node"),
    ("rotate {} {} {}", "rotate ca add FILE"),
    ("pi {path}", "pi version"),
    ("{noun}", "secret"),
    ("{kind}", "secret"),
    ("{verb}", "update"),
    ("{key}", "PIAKAAAAAAAAAAAAAAAAAAAA"),
    ("credential delete {}", "credential delete PIAKAAAAAAAAAAAAAAAAAAAA"),
    ("ACCESS_KEY", "PIAKAAAAAAAAAAAAAAAAAAAA"),
    ("{roles}", "read"),
    ("apply {options}", "apply -f FILE"),
    (" {options}", ""),
    ("{work}", "restore"),
    ("pi … -f", "pi apply -f"),
    ("<COMMAND>", "secret"),
    ("PROGRAM", "docker"),
    ("TENANT:NAME", "acme:ci"),
    ("CREDENTIAL", "acme:ci"),
    ("TENANT", "acme"),
    ("ISSUER", "github"),
    ("OTHER", "other"),
    ("...", ""),
    ("…", ""),
];

/// The texts in backticks that contain one of our commands.
pub fn quoted(text: &str) -> impl Iterator<Item = &str> {
    let quoted = text.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    quoted.filter(|line| own_commands(line).next().is_some())
}

/// Our commands in a line of the shell, without variables and redirections.
pub fn own_commands(line: &str) -> impl Iterator<Item = &str> {
    line.split(['|', '&', ';']).filter_map(|part| {
        let part = part.split(" >").next()?.trim().trim_start_matches("{unset}");
        let part =
            part.strip_prefix("PI_CONFIG=").and_then(|rest| rest.split_once(' ')).map_or(part, |it| it.1);
        (part.starts_with("pi ") || part.starts_with("pi-region ")).then_some(part)
    })
}

/// Every command in a message of the crates, with a file that contains it.
pub fn commands() -> BTreeMap<String, String> {
    let crates = root().join("crates");

    let mut commands = BTreeMap::new();
    for path in paths_below(&crates) {
        let name = path.strip_prefix(&crates).unwrap().to_str().unwrap();
        let is_product = name.contains("/src/") && !name.contains("tests") && name.ends_with(".rs");
        if !is_product {
            continue;
        }

        let code = code(&fs::read_to_string(&path).unwrap());
        for command in quoted(&code).flat_map(own_commands) {
            commands.insert(command.to_owned(), name.to_owned());
        }
    }
    commands
}

/// Replaces the placeholders of a command from the source by valid values.
pub fn with_samples(command: &str) -> String {
    let mut command = SAMPLES.iter().fold(command.to_owned(), |text, (from, to)| text.replace(from, to));
    while let Some((start, end)) = command.find('{').zip(command.find('}')) {
        command.replace_range(start..=end, "1");
    }
    command
}

/// A file without comments and tests, and with each string literal on one line.
fn code(source: &str) -> String {
    let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = product.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    lines.collect::<Vec<_>>().join("\n").replace("\\\n", "")
}
