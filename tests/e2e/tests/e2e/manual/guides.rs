//! Runs the command blocks of the README and of guides in `bash`, and compares their output.
//!
//! - Blocks that build, test or install the project are not run, nor those marked `sh skip`.
//! - Every command must succeed, unless its line has the comment `# exits with N`.
//! - A `text` block directly after a `sh` block shows its standard output and standard error. `…`
//!   stands for any text, or alone for any lines. Ages, ids and ports are ignored.
//! - A `console` block has commands after `$`, each with its output.
//! - A block that is marked `sh retry` waits for an event. It is repeated until its output matches.
//! - After a guide has finished, its blocks run a second time, and must lose nothing (`again.rs`).
//! - The tutorial's directory and ports are replaced by those of the test.
//!
//! The tutorial's reader has every role. `roles.rs` follows six guides with only the rights that
//! each block names, and also runs their blocks that are marked `sh skip`.
//!
//! `UPDATE_GOLDENFILES=1` corrects the output that the pages show.

mod again;
mod company;
mod homes;
mod keyless;
mod leak;
mod manual;
mod moving;
mod output;
mod page;
mod personal;
mod regions;
mod roles;
mod rotation;
mod runner;
mod shell;

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use pi_dev::{Cluster, bin_dir};
use pi_e2e::files::root;
use pi_e2e::{PATIENCE, Registry, Reservation, eventually};

use self::page::Step;
use self::shell::{Ran, Shell};

/// Lets `pi` wait for a busy machine.
const BE_PATIENT: &str = r#"pi() { command pi "$@" --request-timeout=2m; }"#;

#[tokio::test]
async fn the_commands_of_the_readme_work() {
    let home = tempfile::tempdir().unwrap();
    let cluster = Reservation::new(&home.path().join(".pi-dev")).await.unwrap();
    let mut shell = Shell::start(home.path());

    // `cargo xtask dev` leaves the programs in `target/debug`, and a running cluster.
    fs::create_dir(home.path().join("target")).unwrap();
    std::os::unix::fs::symlink(bin_dir().unwrap(), home.path().join("target/debug")).unwrap();
    shell.must_run(&format!("target/debug/pi-dev up --detach --port {}", cluster.base_port()));

    let too_early = shell.run("target/debug/pi-dev registry --new-password");
    assert!(
        too_early.failures == [1] && too_early.output.contains("no registry is running"),
        "{}",
        too_early.output
    );

    shell.must_run("export XDG_RUNTIME_DIR=$HOME");
    shell.must_run(BE_PATIENT);
    follow("README.md", &mut shell);

    assert!(home.path().join(".pi-dev/app/manifest.json").exists(), "the last pull has stored the image");
    assert!(!home.path().join(".config").exists(), "the reader's own configuration stays as it is");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_commands_of_the_tutorial_and_the_guides_work_on_one_cluster() {
    if pi_test_report::lacks(&["curl", "openssl"]) {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("tour");
    let ports = Reservation::new(&dir).await.unwrap();
    let registry = Registry::start(&[("bob", manual::PASSWORD)]).await.unwrap();
    registry.push("team/app", "v1", 1_000).await.unwrap();

    let mut shell = shell_in(home.path());
    shell.substitute("/tmp/tour", dir.to_str().unwrap());
    shell.substitute("--port 0", &format!("--port {}", ports.base_port()));
    shell.substitute("registry.example.com", registry.address());

    let cleans_up = |step: &Step| step.commands.starts_with("pi-dev down");
    follow_some("docs/tutorial.md", &mut shell, |step| !cleans_up(step));
    again::assert_sees_every_kind(&mut shell);
    manual::follow_guides(&mut shell, home.path(), &Cluster::open(&dir).unwrap(), &registry);
    follow_some("docs/tutorial.md", &mut shell, cleans_up);

    // The last step leaves nothing behind.
    assert!(!dir.exists());
    let address = shell.must_run("printf %s \"$REGISTRY\"");
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    let has_stopped = || async { TcpStream::connect(&address).is_err().then_some(()) };
    eventually("the tutorial's registry stops with the cluster", has_stopped).await.unwrap();
}

/// A shell that has the programs.
fn shell_in(home: &Path) -> Shell {
    let mut shell = Shell::start(home);
    shell.must_run(&format!("PATH='{}':$PATH", bin_dir().unwrap().display()));
    shell
}

/// Runs the steps of a page in order, and panics at the first one whose result differs.
fn follow(name: &str, shell: &mut Shell) {
    follow_some(name, shell, |_| true);
}

/// Like [`follow`], with only the chosen steps.
fn follow_some(name: &str, shell: &mut Shell, is_chosen: impl Fn(&Step) -> bool) {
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
fn run(step: &Step, shell: &mut Shell) -> Ran {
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
