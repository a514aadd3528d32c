//! Checks that the files in `deploy/` work with the binaries.

use std::process::Command;

use pi_e2e::command::{program, succeed};
use pi_e2e::files::root;

#[test]
fn all_servers_accept_the_configuration_in_deploy() {
    for (binary, args) in [("pi-region", &["serve"][..]), ("pi-gateway", &[]), ("pi-kubelet", &[])] {
        let file = root().join("deploy/config").join(format!("{binary}.toml"));
        let settings = succeed(program(binary).args(args).arg("--config").arg(&file).arg("--dump-config"));
        assert!(settings.contains("region"), "{binary} prints its settings");
    }
}

#[test]
fn the_default_pull_timeout_is_30_minutes_with_a_runtime_and_24_hours_without() {
    for (options, expected_ms) in [
        ("", 86_400_000),
        ("--cri=unix:///runtime.sock", 1_800_000),
        ("--set=cri=unix:///runtime.sock", 1_800_000),
        ("--cri=unix:///runtime.sock --set=pull.timeout_ms=86400000", 86_400_000),
        ("--set=pull.timeout_ms=5000", 5_000),
    ] {
        let mut command = program("pi-kubelet");
        command.arg("--config").arg(root().join("deploy/config/pi-kubelet.toml")).arg("--dump-config");
        let settings: toml::Table = succeed(command.args(options.split_whitespace())).parse().unwrap();
        assert_eq!(settings["pull"]["timeout_ms"].as_integer(), Some(expected_ms), "{options}");
    }
}

/// The script has its own timeouts, and prints the checks that it skips because a tool is missing.
#[test]
fn units_manifests_and_the_compose_stack_pass_their_checks() {
    let mut command = Command::new("sh");
    command.arg(root().join("deploy/check.sh")).env("PI_BIN_DIR", pi_dev::bin_dir().unwrap());
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}");
    pi_test_report::forward_skips(&printed);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
