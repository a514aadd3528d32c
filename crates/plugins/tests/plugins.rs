//! Starts the plugins. This makes `cargo test` build them, also for the end-to-end tests.

use std::process::Command;

#[test]
fn each_plugin_prints_its_version_without_a_configuration() {
    for (program, name) in [
        (env!("CARGO_BIN_EXE_docker-credential-pi"), "docker-credential-pi (Pi Secrets)"),
        (env!("CARGO_BIN_EXE_pi-credential-provider"), "pi-credential-provider"),
    ] {
        let output = Command::new(program).arg("--version").env_clear().output().unwrap();

        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            format!("{name} {}\n", env!("CARGO_PKG_VERSION"))
        );
    }
}
