//! Runs the command blocks of a page in `bash`, and compares their output with the page's.
//!
//! - Blocks that build, test or install the project are not run, nor those marked `sh skip`.
//! - Every command must succeed, unless its line has the comment `# exits with N`.
//! - A `text` block directly after a `sh` block shows its standard output and standard error. `…`
//!   stands for any text, or alone for any lines. Ages, ids and ports are ignored.
//! - A `console` block has commands after `$`, each with its output.
//! - A block that is marked `sh retry` waits for an event. It is repeated until its output matches.
//!
//! `UPDATE_GOLDENFILES=1` corrects the output that the pages show.

pub mod output;
pub mod page;
pub mod shell;
#[cfg(test)]
mod tests;

use std::fs;
use std::time::{Duration, Instant};

use pi_e2e::PATIENCE;
use pi_e2e::files::root;

use self::page::Step;
use self::shell::{Ran, Shell};

/// Lets `pi` wait for a busy machine.
pub const BE_PATIENT: &str = r#"pi() { command pi "$@" --request-timeout=2m; }"#;

/// Runs the steps of a page in order, and panics at the first one whose result differs.
pub fn follow(name: &str, shell: &mut Shell) {
    follow_some(name, shell, |_| true);
}

/// Like [`follow`], with only the chosen steps.
pub fn follow_some(name: &str, shell: &mut Shell, is_chosen: impl Fn(&Step) -> bool) {
    let path = root().join(name);
    let text = fs::read_to_string(&path).unwrap();
    let steps: Vec<_> = page::steps(&text).into_iter().filter(is_chosen).collect();
    let started = Instant::now();

    let may_update = std::env::var_os("UPDATE_GOLDENFILES").is_some_and(|value| value == "1");
    let mut corrections = Vec::new();
    for step in &steps {
        assert!(
            !shell.names_system_files(&step.commands),
            "{name}:{}: this block would use the machine's own files; mark it `sh skip`",
            step.line
        );
        let ran = run(step, shell);
        let report = format!("{name}:{}:\n{}\nprinted:\n{}", step.line, step.commands, ran.output);
        assert_eq!(ran.failures, step.expected_failures(), "unexpected exit codes at {report}");

        if let Some(shown) = &step.shown
            && !output::matches(&shown.text, &ran.output)
        {
            assert!(
                may_update,
                "{report}\nThe page shows (UPDATE_GOLDENFILES=1 corrects it):\n{}",
                shown.text
            );
            corrections.push((shown.range.clone(), output::corrected(&shown.text, &ran.output)));
        }
    }
    println!("{name}: {} steps in {:.1?}", steps.len(), started.elapsed());

    if !corrections.is_empty() {
        // Later ranges first, so that the earlier ones stay valid.
        let mut updated = text;
        for (range, correction) in corrections.into_iter().rev() {
            updated.replace_range(range, &correction);
        }
        fs::write(path, updated).unwrap();
    }
}

/// Runs a step. Repeats a `retry` step until its result is as documented, for up to [`PATIENCE`].
pub fn run(step: &Step, shell: &mut Shell) -> Ran {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let ran = shell.run(&step.commands);
        let is_as_shown = step.shown.as_ref().is_none_or(|shown| output::matches(&shown.text, &ran.output));
        let is_as_documented = is_as_shown && ran.failures == step.expected_failures();
        if is_as_documented || !step.may_retry || Instant::now() > deadline {
            return ran;
        }
        std::thread::sleep(Duration::from_millis(250));
    }
}
