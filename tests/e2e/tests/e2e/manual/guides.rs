//! Follows the tutorial and the guides. `reader.rs` says which blocks of a page run, and how their
//! output is compared. The tutorial's directory and ports are replaced by those of the test.
//!
//! The tutorial's reader has every role. `roles.rs` follows six guides with only the rights that
//! each block names, and also runs their blocks that are marked `sh skip`.
//!
//! The tests in the modules `second_pass` also run each finished guide a second time, which must
//! lose nothing (`again.rs`). CI leaves them to `cargo xtask prerelease`.

mod again;
mod company;
mod homes;
mod keyless;
mod leak;
mod manual;
mod moving;
mod personal;
mod regions;
mod roles;
mod rotation;

use std::net::TcpStream;
use std::path::Path;

use pi_dev::{Cluster, bin_dir};
use pi_e2e::{Registry, Reservation, eventually};

use self::again::Passes;
use super::reader::page::{self, Step};
use super::reader::shell::{self, Shell};
use super::reader::{BE_PATIENT, follow, follow_some, output, run};

#[tokio::test]
async fn the_commands_of_the_tutorial_and_the_guides_work_on_one_cluster() {
    follow_tutorial_and_guides(Passes::One).await;
}

async fn follow_tutorial_and_guides(passes: Passes) {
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
    if passes == Passes::Two {
        again::assert_sees_every_kind(&mut shell);
    }
    manual::follow_guides(&mut shell, home.path(), &Cluster::open(&dir).unwrap(), &registry, passes);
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

mod second_pass {
    use super::{Passes, follow_tutorial_and_guides};

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_second_run_of_each_guide_loses_nothing() {
        follow_tutorial_and_guides(Passes::Two).await;
    }
}
