//! Follows the README on the cluster that `cargo xtask dev` starts.

use std::fs;

use pi_dev::bin_dir;
use pi_e2e::Reservation;

use super::reader::shell::Shell;
use super::reader::{BE_PATIENT, follow};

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
