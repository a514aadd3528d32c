//! `cargo xtask cross`: checks the platforms for which CI has no time.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::package::{self, Target};
use crate::setup::{self, Purpose};
use crate::{step, test};

const MACOS: &str = "aarch64-apple-darwin";
/// These tests form regions, pull with the kubelet and a plugin, and open each release's data.
const ARM64_TESTS: [&str; 3] = [
    "kubelet::a_private_image_is_pulled_with_the_secret_and_reported",
    "plugins::provider_responses_are_valid_and_never_cached_past_expiry",
    "released::the_data_and_the_backup_of_",
];

/// Checks the platform that `args` name.
///
/// # Errors
/// A tool is missing, or the build or a test failed.
pub fn run(args: &[String]) -> Result<()> {
    match args {
        [platform] if platform == "arm64" => arm64(),
        [platform] if platform == "macos" => macos(),
        _ => bail!("name one platform: `cargo xtask cross arm64` or `cargo xtask cross macos`"),
    }
}

/// Makes the packages, and tests the tarball's servers with the static clients.
fn arm64() -> Result<()> {
    setup::run(Purpose::Demo)?;
    let dir = step::bin_dir("cross-arm64")?;
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    package::run(&["--target=arm64".to_owned(), format!("--out={}", dir.display())])?;

    let unpack = "tar -xzf pi-secrets-*.tar.gz --strip-components=1 && tar -xzf pi-clients-*.tar.gz -C bin";
    step::output(Command::new("sh").args(["-c", unpack]).current_dir(&dir))?;
    write_launchers(&dir.join("bin"), &dir.join("launchers"))?;

    test::run_with_programs(&ARM64_TESTS, &dir.join("launchers"))
}

/// Writes a script for each program that starts it in the emulator.
fn write_launchers(programs: &Path, launchers: &Path) -> Result<()> {
    fs::create_dir(launchers)?;
    let emulator = Target::ARM64.launcher().join(" ");
    for program in fs::read_dir(programs)? {
        let program = program?;
        let script = launchers.join(program.file_name());
        fs::write(&script, format!("#!/bin/sh\nexec {emulator} '{}' \"$@\"\n", program.path().display()))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Compiles the clients' C code, and checks their Rust code. Linking needs Apple's frameworks.
fn macos() -> Result<()> {
    step::require_rust_target(MACOS)?;
    ensure!(
        step::on_path("cargo-zigbuild"),
        "cargo-zigbuild is missing. Install it with: pip install cargo-zigbuild ziglang"
    );

    let mut clippy = Command::new("cargo-zigbuild");
    clippy.args(["clippy", "--locked", "--profile=quick", "--target", MACOS]);
    clippy.args(["--package=pi-cli", "--package=pi-plugins", "--", "-D", "warnings"]);
    step::run("the clients for macOS", clippy.current_dir(step::root()))
}
