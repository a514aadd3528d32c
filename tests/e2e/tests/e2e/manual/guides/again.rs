//! Runs the blocks of a finished page a second time, as a reader does from the shell's history.
//! Commands may be refused, but no secret, credential or key may be lost.

mod failures;

use std::collections::BTreeSet;

use pi_e2e::files::read;

use super::follow_some;
use super::page::{self, Step};
use super::shell::Shell;

/// Prints a line for each payload, credential and key that the reader can see. A reader who lacks a
/// role sees fewer.
const POSSESSIONS: &str = r#"{
    pi secret get -A --all-regions --reveal -o json | grep -E '"(uid|.dockerconfigjson)"' | tr -d ,
    pi credential list --no-headers | awk '$5 == "enabled" {print $1}'
    pi config view --raw | grep secret-key
    find ~ -type f \( -name '*.key' -o -name '*.keys' -o -name '*.token' -o -name operator.toml \) -exec cksum {} +
    grep -rH --include='*.yaml' pisk_ ~
} 2>/dev/null || true"#;

/// How often the reader runs a page's blocks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Passes {
    One,
    Two,
}

impl Passes {
    /// Follows a page, and in a second pass repeats it.
    pub fn follow(self, name: &str, shell: &mut Shell) {
        self.follow_some(name, shell, |_| true);
    }

    /// Like [`Self::follow`], with only the chosen steps.
    pub fn follow_some(self, name: &str, shell: &mut Shell, is_chosen: impl Fn(&Step) -> bool) {
        follow_some(name, shell, &is_chosen);
        if self == Self::Two {
            repeat_some(name, shell, &is_chosen);
        }
    }
}

/// Repeats the chosen steps of a page, and panics if the reader has less than before.
pub fn repeat_some(name: &str, shell: &mut Shell, is_chosen: impl Fn(&Step) -> bool) {
    let text = read(name);
    let steps: Vec<_> = page::steps(&text).into_iter().filter(is_chosen).collect();
    if steps.is_empty() {
        return;
    }

    let started = std::time::Instant::now();
    let before = possessions(shell);
    let output: String = steps.iter().map(|step| shell.run(&step.commands).output).collect();
    let after = possessions(shell);

    let lost: Vec<_> = before.difference(&after).collect();
    assert!(lost.is_empty(), "a second run of {name} lost {lost:#?}. It printed:\n{output}");
    println!("{name}: {} possessions kept by a second run, in {:.1?}", before.len(), started.elapsed());
}

/// Checks that a reader with all roles sees each kind of possession, so that its loss is noticed.
pub fn assert_sees_every_kind(shell: &mut Shell) {
    let lines = possessions(shell);
    for start in ["\"uid\"", "\".dockerconfigjson\"", "PIAK", "secret-key"] {
        assert!(lines.iter().any(|line| line.trim().starts_with(start)), "no line starts with {start}");
    }
    assert!(lines.iter().any(|line| line.ends_with(".key")), "no key file is listed");
}

fn possessions(shell: &mut Shell) -> BTreeSet<String> {
    let lines: BTreeSet<_> = shell.must_run(POSSESSIONS).lines().map(str::to_owned).collect();
    assert!(!lines.is_empty(), "the reader has nothing to lose");
    lines
}
