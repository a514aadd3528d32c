//! Links `pi` and the plugins statically with glibc, for the clients' archive and its tests.
//!
//! Cargo has no setting for the linking of one program. `RUSTFLAGS` would compile all dependencies
//! again, and so would `cargo rustc`, which selects other features. Each client is a short `main`
//! and a library, so rustc is called here with the library that cargo's messages name.
//!
//! Nothing is cached, because cargo does not notice an update of glibc. musl is no alternative: it
//! asks all name servers concurrently, and believes the first answer.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::step;
use crate::target::Target;

/// The programs that a machine needs to pull.
pub const CLIENTS: [&str; 3] = ["docker-credential-pi", "pi", "pi-credential-provider"];

/// Fails unless this machine has a static glibc for `target` that can resolve names.
pub fn require_glibc(target: Target) -> Result<()> {
    let libc = target.library("libc.a")?;
    ensure!(
        libc.is_file(),
        "the static C library for {} is missing. Install it with: sudo apt-get install {} \
         (Fedora and RHEL: sudo dnf install glibc-static)",
        target.name,
        if target.is_native() { "libc6-dev".to_owned() } else { format!("libc6-dev-{}-cross", target.name) }
    );
    ensure!(
        step::output(Command::new("grep").args(["-q", "_nss_dns_"]).arg(&libc)).is_ok(),
        "{} cannot resolve names. Build the clients with glibc 2.34 or later, as on Debian 12",
        libc.display()
    );
    Ok(())
}

/// Links the clients into `out`. `artifacts` are those of the build of their libraries.
pub fn link(artifacts: &[Value], target: Target, out: &Path) -> Result<()> {
    fs::create_dir_all(out)?;
    let library_dirs: BTreeSet<&Path> = artifacts.iter().flat_map(files).filter_map(Path::parent).collect();

    for name in CLIENTS {
        let program = find(artifacts, "bin", |artifact| artifact["target"]["name"] == name)
            .with_context(|| format!("cargo has not built {name}"))?;
        let library = find(artifacts, "lib", |artifact| artifact["package_id"] == program["package_id"])
            .with_context(|| format!("cargo has not built the library of {name}"))?;

        let mut rustc = compile_main(program, library)?;
        rustc.args(library_dirs.iter().map(|dir| format!("-Ldependency={}", dir.display())));
        rustc.args(["--target", target.triple, "-Ctarget-feature=+crt-static", "-Cstrip=symbols"]);
        rustc.arg("-Clink-arg=xtask/src/static_clients.c");
        if !target.is_native() {
            rustc.arg(format!("-Clinker={}", target.tool("gcc")));
        }
        step::run(&format!("link {name} statically"), rustc.arg("-o").arg(out.join(name)))?;
    }
    Ok(())
}

/// The command that compiles the `main` of `program` like a release build.
fn compile_main(program: &Value, library: &Value) -> Result<Command> {
    let library_name = step::field(library, "/target/name")?;
    let main = Path::new(step::field(program, "/target/src_path")?).strip_prefix(step::root())?;

    let mut rustc = step::rustc();
    rustc.arg(main);
    rustc.args(["--edition", step::field(program, "/target/edition")?]);
    // Cargo may keep the code and the metadata of a library in separate files.
    rustc.args(files(library).map(|file| format!("--extern={library_name}={}", file.display())));
    rustc.arg(format!("-Copt-level={}", step::field(program, "/profile/opt_level")?));
    rustc.args(["-Cpanic=abort", "-Ccodegen-units=1"]);
    Ok(rustc)
}

/// The artifact of this kind that is no test program.
fn find<'a>(artifacts: &'a [Value], kind: &str, matches: impl Fn(&Value) -> bool) -> Option<&'a Value> {
    let is_kind = |it: &&Value| it["target"]["kind"][0] == kind && it["profile"]["test"] == false;
    artifacts.iter().filter(is_kind).find(|artifact| matches(artifact))
}

fn files(artifact: &Value) -> impl Iterator<Item = &Path> {
    artifact["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}
