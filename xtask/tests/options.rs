//! The command line of xtask. `PATH` is empty, so a task that tries to install or build fails.

use std::process::Command;

/// The exit code, and both outputs together.
fn xtask(line: &str) -> (i32, String) {
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    xtask.args(line.split_whitespace()).env("PATH", "").env_remove("CARGO");
    let output = xtask.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn every_task_shows_its_own_help_and_does_nothing_else() {
    let (_, overview) = xtask("");
    let tasks = overview.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let tasks = Vec::from_iter(tasks.filter(|task| !task.is_empty()));
    assert!(tasks.contains(&"dev") && tasks.contains(&"setup"), "{overview}");

    for task in tasks {
        let (code, help) = xtask(&format!("{task} --help"));
        assert!(code == 0 && help.starts_with(&format!("Usage: cargo xtask\n  {task} ")), "{help}");
        assert_eq!(help.contains("  setup "), task == "setup", "{help}");
    }
}

#[test]
fn a_value_follows_its_option_after_a_space_or_an_equals_sign() {
    for (line, error) in [
        ("test --seed=x", "cannot parse argument \"x\""),
        ("test -- --seed=x", "cannot parse argument \"x\""),
        ("search --minutes=x", "cannot parse argument \"x\""),
        ("search --busy --seed=x", "cannot parse argument \"x\""),
        ("fuzz --seconds=0", "cannot parse argument \"0\""),
        ("planted --dir=x --unknown", "invalid option '--unknown'"),
        ("package --target=riscv64", "The targets are amd64, arm64 and macos"),
    ] {
        for line in [line.to_owned(), line.replace('=', " ")] {
            let (code, output) = xtask(&line);
            assert!(code == 1 && output.contains(error), "{line}: {output}");
        }
    }
}
