//! Finds the options that a command accepts, but has no use for. They get a warning and no error,
//! because wrappers pass one set of options to many commands. `slips` refuses those that seem to
//! limit a change.
//!
//! `tests/e2e/tests/e2e/cli/options.rs` tries each option of each command, and so checks the rules.

use std::collections::BTreeSet;

use clap::ArgMatches;
use clap::parser::ValueSource;

const CLUSTER: &str = "server cluster-name certificate-authority insecure-plaintext";
const KEYS: &str = "access-key secret-key";
const REGIONS: &str = "region all-regions";
/// The options that have no effect on a command that calls no server.
const OFFLINE: &str = "context request-timeout";

/// The command lines that use `--request-id`, as patterns for [`matches_any`].
const CHANGES: &str = "create, update, delete, rollback, label, apply, diff, secret import, enable, disable, \
     set-roles, set-quota, on, off, --nodes, rotate-key, finalize, drain, undrain, transfer-leader, \
     secret rotate, move-node, add-node !--node, replace-node !--new, run, replace";

/// Patterns of command lines (see [`matches_any`]), each with the options that have no effect.
const RULES: &[(&str, &[&str])] = &[
    ("cluster, machine, auth, info, version, region, credential !create", &["namespace"]),
    ("tenants, quotas, issuers, credentials, --all-namespaces", &["namespace"]),
    ("get namespaces, get namespace, get ns", &["namespace all-namespaces"]),
    ("create namespace", &["namespace request-id"]),
    ("region", &[KEYS, REGIONS, "user cluster-name"]),
    ("version --client, integrate --check", &[CLUSTER, KEYS, REGIONS, OFFLINE, "user config"]),
    ("credential --offline", &[CLUSTER, KEYS, OFFLINE, "user request-id"]),
    ("credential --offline !--set-credentials", &["config"]),
    ("credential --offline !--kubelet", &[REGIONS]),
    ("config", &[OFFLINE, "all-regions"]),
    ("config !set-cluster", &[CLUSTER]),
    ("config !set-credentials", &[KEYS]),
    ("config !set-context", &["user namespace"]),
    ("config !set-context !set-credentials", &["region"]),
    ("set-credentials !--from-file", &["allow-exec"]),
    ("--all-regions !config", &["region"]),
    ("--watch", &["show-labels sort-by"]),
    ("pod delete, pods delete", &["purge"]),
    ("integrate kubelet, integrate kubernetes", &["per-registry"]),
    ("podman !--per-registry !--write", &[CLUSTER, KEYS, REGIONS, OFFLINE, "user config namespace"]),
    ("integrate --registries !kubelet", &["namespace"]),
    ("integrate !kubelet", &["file bin-dir"]),
];

/// The long names of the options on the command line that have no effect.
pub(super) fn options(matches: &ArgMatches) -> BTreeSet<&'static str> {
    let words = words(matches);
    let rules = RULES.iter().filter(|(patterns, _)| matches_any(patterns, &words));
    let unused = rules.flat_map(|(_, groups)| *groups).flat_map(|group| group.split(' '));

    let request_id = (!matches_any(CHANGES, &words)).then_some("request-id");
    unused.chain(request_id).filter(|option| words.contains(&format!("--{option}"))).collect()
}

/// Whether a command line matches one of the `patterns` (see [`matches_any`]).
pub(super) fn is_one_of(patterns: &str, matches: &ArgMatches) -> bool {
    matches_any(patterns, &words(matches))
}

/// Commas separate the patterns. A pattern lists words that must be present, or with `!` absent.
fn matches_any(patterns: &str, words: &BTreeSet<String>) -> bool {
    let holds = |word: &str| words.contains(word.trim_start_matches('!')) != word.starts_with('!');
    patterns.split(',').any(|pattern| pattern.split_whitespace().all(holds))
}

/// What patterns match: subcommands, values such as `docker`, and `--ID` for each given argument.
fn words(matches: &ArgMatches) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for id in matches.ids().map(clap::Id::as_str) {
        let is_off = matches!(matches.try_get_one::<bool>(id), Ok(Some(false)));
        if !is_off && matches.value_source(id) == Some(ValueSource::CommandLine) {
            found.insert(format!("--{}", id.replace('_', "-")));
        }
        if ["resources", "puller", "setting"].contains(&id) {
            let first = matches.get_raw(id).and_then(|mut values| values.next());
            found.extend(first.map(|word| word.to_string_lossy().into_owned()));
        }
    }

    if let Some((name, inner)) = matches.subcommand() {
        found.insert(name.to_owned());
        found.extend(words(inner));
    }
    found
}
