//! Starts `pi-dev`. This makes `cargo test` build it, also for the end-to-end tests.

use std::process::Command;

#[test]
fn pi_dev_prints_its_version() {
    let output = Command::new(env!("CARGO_BIN_EXE_pi-dev")).arg("--version").output().unwrap();

    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("pi-dev {}\n", env!("CARGO_PKG_VERSION")));
}
