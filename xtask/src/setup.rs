//! What the build and the tests need beyond git and a Rust toolchain, and how it gets there.
//!
//! RocksDB is C++ (a compiler) and its binding is generated (libclang). With ccache it is compiled
//! once per machine, not once per profile or checkout (`.cargo/c++`). docker-registry holds the images that tests and
//! the demonstration pull; containerd, skopeo and podman pull some of them; prometheus is asked what the dashboard and the alerts ask.
//! xfs_io cuts the power of a file system (`tests/chaos`).
//! On Debian, dpkg-dev makes the packages, and mmdebstrap an empty system to install them in.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use self::Purpose::{Build, Demo, Test};
use crate::step;

/// Debian's package of a registry.
const REGISTRY: &str = "docker-registry";
/// Debian's package of Prometheus.
const PROMETHEUS: &str = "prometheus";
/// Packages that come with a service of the same name for the whole network; tests start their own.
const SERVICES: [&str; 2] = [REGISTRY, PROMETHEUS];
/// Debian's package of a container runtime, whose service does nothing while nobody asks.
const RUNTIME: &str = "containerd";

/// What a task does. Each purpose needs all that those before it need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// It compiles the programs.
    Build,
    /// It runs the demonstration, too.
    Demo,
    /// It runs tests.
    Test,
}

struct Need {
    purpose: Purpose,
    what: &'static str,
    package: &'static str,
    present: fn() -> bool,
}

const NEEDS: &[Need] = &[
    Need { purpose: Build, what: "a C++ compiler (g++)", package: "g++", present: || step::on_path("g++") },
    Need { purpose: Build, what: "ccache", package: "ccache", present: || step::on_path("ccache") },
    Need { purpose: Build, what: "libclang", package: "libclang-dev", present: libclang },
    Need { purpose: Demo, what: "docker-registry", package: REGISTRY, present: || step::on_path(REGISTRY) },
    Need { purpose: Test, what: "skopeo", package: "skopeo", present: || step::on_path("skopeo") },
    Need { purpose: Test, what: "podman", package: "podman", present: || step::on_path("podman") },
    Need {
        purpose: Test,
        what: "mmdebstrap",
        package: "mmdebstrap",
        present: || !step::on_path("dpkg") || step::on_path("mmdebstrap"),
    },
    Need {
        purpose: Test,
        what: "dpkg-shlibdeps",
        package: "dpkg-dev",
        present: || !step::on_path("dpkg") || step::on_path("dpkg-shlibdeps"),
    },
    Need { purpose: Test, what: "containerd", package: RUNTIME, present: || step::on_path(RUNTIME) },
    Need { purpose: Test, what: "prometheus", package: PROMETHEUS, present: || step::on_path(PROMETHEUS) },
    Need { purpose: Test, what: "xfs_io", package: "xfsprogs", present: || is_program("xfs_io") },
];

/// Installs what is missing, or says how.
///
/// # Errors
/// Something is missing and cannot be installed here; the message has the line to run.
pub fn run(purpose: Purpose) -> Result<()> {
    let needs = NEEDS.iter().filter(|need| need.purpose <= purpose);
    let missing: Vec<&Need> = needs.filter(|need| !(need.present)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let packages: Vec<&str> = missing.iter().map(|need| need.package).collect();
    let names: Vec<&str> = missing.iter().map(|need| need.what).collect();
    let runs_services = Path::new("/run/systemd/system").exists();
    let services: Vec<_> = SERVICES.into_iter().filter(|it| runs_services && packages.contains(it)).collect();
    // What they recommend would bring services and timers that this machine may not want.
    let mut install = vec!["install", "-y", "--no-install-recommends"];
    install.extend(&packages);
    let mut line = format!("apt-get update && apt-get {}", install.join(" "));
    if !services.is_empty() {
        line += &format!(" && systemctl disable --now {}", services.join(" "));
    }
    if !(step::on_path("apt-get") && is_root()) {
        bail!(
            "missing: {}. Run this and try again:\n  sudo sh -c '{line}'\n\
             (not Debian or Ubuntu: install the same with your package manager)",
            names.join(", ")
        );
    }
    eprintln!("missing: {}", names.join(", "));
    let apt = |args: &[&str]| {
        let mut command = Command::new("apt-get");
        command.arg("-qq").args(args).env("DEBIAN_FRONTEND", "noninteractive");
        command
    };
    step::run("apt-get update", &mut apt(&["update"]))?;
    step::run("apt-get install", &mut apt(&install))?;
    if !services.is_empty() {
        let mut disable = Command::new("systemctl");
        step::run("stop the packages' services", disable.args(["disable", "--now"]).args(&services))?;
    }
    match missing.iter().find(|need| !(need.present)()) {
        Some(need) => bail!("{} is still missing after installing {}", need.what, need.package),
        None => Ok(()),
    }
}

/// Only root has administrators' programs on the path.
fn is_program(name: &str) -> bool {
    step::on_path(name) || Path::new("/usr/sbin").join(name).is_file()
}

fn is_root() -> bool {
    step::output(Command::new("id").arg("-u")).is_ok_and(|uid| uid.trim_ascii() == b"0")
}

/// clang-sys looks in LIBCLANG_PATH, beside llvm-config and in the usual library directories; so do we.
fn libclang() -> bool {
    let holds = |dir: &Path| {
        std::fs::read_dir(dir).is_ok_and(|entries| {
            entries.flatten().any(|entry| is_libclang(&entry.file_name().to_string_lossy()))
        })
    };
    if std::env::var_os("LIBCLANG_PATH").is_some_and(|path| holds(Path::new(&path))) {
        return true;
    }
    let mut dirs: Vec<std::path::PathBuf> = [
        "/usr/lib",
        "/usr/lib64",
        "/usr/local/lib",
        "/usr/lib/x86_64-linux-gnu",
        "/usr/lib/aarch64-linux-gnu",
    ]
    .iter()
    .map(Into::into)
    .collect();
    if let Ok(entries) = std::fs::read_dir("/usr/lib") {
        let llvm = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("llvm-"));
        dirs.extend(llvm.map(|entry| entry.path().join("lib")));
    }
    dirs.iter().any(|dir| holds(dir))
}

/// `libclang-cpp.so.14` is another library, which may be there without this one.
fn is_libclang(name: &str) -> bool {
    name == "libclang.so"
        || name.starts_with("libclang.so.")
        || name.starts_with("libclang-") && !name.starts_with("libclang-cpp") && name.contains(".so")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_library_that_bindgen_loads_counts_as_libclang() {
        for name in ["libclang.so", "libclang.so.1", "libclang-14.so", "libclang-14.so.14.0.6"] {
            assert!(is_libclang(name), "{name}");
        }
        for name in ["libclang-cpp.so.14", "libclang-cpp.so", "libclang-common-14-dev", "libclangBasic.a"] {
            assert!(!is_libclang(name), "{name}");
        }
    }
}
