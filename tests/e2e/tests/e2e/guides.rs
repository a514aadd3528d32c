//! Runs the command blocks of the README and of guides in `bash`, and compares their output.
//!
//! - Blocks that build, test or install the project are not run.
//! - Every command must succeed, unless its line ends with the comment `# exits with N`.
//! - A `text` block directly after a `sh` block shows its standard output and standard error. `…`
//!   stands for any text, or alone for any lines. Ages, ids and ports are ignored.
//! - A block that is marked `sh retry` changes nothing, and is repeated until its output matches.
//! - The tutorial's directory and ports are replaced by those of the test.
//!
//! `UPDATE_GOLDENFILES=1` corrects the output that the pages show.

mod keyless;
mod output;
mod page;
mod shell;

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pi_dev::bin_dir;
use pi_e2e::{PATIENCE, Reservation, eventually};

use self::page::Step;
use self::shell::{Ran, Shell};
use crate::command_lines::with_cluster;

#[tokio::test]
async fn the_commands_of_the_readme_work() {
    let home = tempfile::tempdir().unwrap();
    let cluster = Reservation::new(&home.path().join(".pi-dev")).await.unwrap();
    let mut shell = Shell::start(home.path());

    // `cargo xtask dev` leaves the programs in `target/quick`, and a running cluster.
    fs::create_dir(home.path().join("target")).unwrap();
    std::os::unix::fs::symlink(bin_dir().unwrap(), home.path().join("target/quick")).unwrap();
    shell.must_run(&format!("target/quick/pi-dev up --detach --port {}", cluster.base_port()));

    follow("README.md", &mut shell);
}

#[tokio::test]
async fn the_commands_of_the_tutorial_work() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("tour");
    let cluster = Reservation::new(&dir).await.unwrap();

    let mut shell = Shell::start(home.path());
    shell.must_run(&format!("PATH='{}':$PATH", bin_dir().unwrap().display()));
    shell.substitute("/tmp/tour", dir.to_str().unwrap());
    shell.substitute("--port 0", &format!("--port {}", cluster.base_port()));

    follow("docs/tutorial.md", &mut shell);

    // The last step leaves nothing behind.
    assert!(!dir.exists());
    let registry = shell.must_run("printf %s \"$REGISTRY\"");
    assert!(registry.starts_with("127.0.0.1:"), "{registry}");
    let has_stopped = || async { TcpStream::connect(&registry).is_err().then_some(()) };
    eventually("the registry stops with the cluster", has_stopped).await.unwrap();
}

/// Begins after the first operator, who needs a region that is not formed yet.
#[tokio::test]
async fn the_commands_of_the_guide_to_api_credentials_show_no_error() {
    let page = fs::read_to_string(root().join("docs/operating/api-credentials.md")).unwrap();
    let (_, page) = page.split_once("## Users, machines, operators").unwrap();
    let blocks = page.split("```").skip(1).step_by(2).collect::<String>().replace("\\\n", "");

    with_cluster(move |shell| {
        let lines = blocks.lines().map(|line| line.trim_start_matches("$ "));
        let lines: Vec<&str> = lines.filter(|line| line.starts_with("pi ")).collect();
        assert!(lines.len() > 10, "{lines:?}");

        for line in lines {
            let alices_key = "$(sed -n 's/^access-key: //p' alice.yaml)";
            let ran = shell.execute(&line.replace("acme", &shell.tenant).replace("ACCESS_KEY", alices_key));
            assert!(ran.code == 0 && !ran.err.contains("error"), "{line}: {ran:#?}");
        }
    })
    .await;
}

/// Runs the steps of a page in order, and panics at the first one whose result differs.
fn follow(name: &str, shell: &mut Shell) {
    let path = root().join(name);
    let text = fs::read_to_string(&path).unwrap();
    let steps = page::steps(&text);
    assert!(steps.iter().any(|step| step.shown.is_some()), "{name} shows no output");

    let may_update = std::env::var_os("UPDATE_GOLDENFILES").is_some_and(|value| value == "1");
    let mut corrections = Vec::new();
    for step in &steps {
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

fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
    Path::new(&package).join("../..")
}
