//! Checks that the files in `deploy/` work with the binaries.

use std::path::PathBuf;
use std::process::{Command, Stdio};

fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
    PathBuf::from(package).join("../..")
}

#[test]
fn all_servers_accept_the_configuration_in_deploy() {
    let root = root();
    for (binary, args) in [("pi-region", &["serve"][..]), ("pi-gateway", &[]), ("pi-kubelet", &[])] {
        let file = root.join("deploy/config").join(format!("{binary}.toml"));
        let mut command = Command::new(pi_dev::bin_dir().unwrap().join(binary));
        let output = command.args(args).arg("--config").arg(&file).arg("--dump-config").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{} is refused: {printed}", file.display());
        assert!(String::from_utf8_lossy(&output.stdout).contains("region"), "{binary} prints its settings");
    }
}

/// The script has its own timeouts, and prints the checks that it skips because a tool is missing.
#[test]
fn units_manifests_and_the_compose_stack_pass_their_checks() {
    let mut command = Command::new("sh");
    command.arg(root().join("deploy/check.sh")).env("PI_BIN_DIR", pi_dev::bin_dir().unwrap());
    let output = command.stdin(Stdio::null()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}");
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
