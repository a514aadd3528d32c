//! Installs the system packages that tasks need beyond git and a Rust toolchain.
//!
//! - g++ and libclang build RocksDB and its bindings. With ccache that happens once per machine,
//!   not per profile or checkout (`.cargo/c++`).
//! - docker-registry serves test images, which containerd, skopeo and podman pull.
//! - prometheus evaluates the dashboard and the alerts.
//! - PyJWT signs the tokens of an OIDC issuer.
//! - The guides search payloads with jq.
//! - xfs_io simulates power cuts (`tests/chaos`), and strace shows which files a command syncs.
//! - `pi cluster deploy` is tested with a real sshd.
//! - haproxy and nginx are load balancers in front of a gateway.
//! - The static clients are tested with dnsmasq, tinyproxy and an old CPU that qemu emulates.
//! - On Debian, dpkg-dev builds the packages, and mmdebstrap an empty system to install them in.
//! - A real Kubernetes needs openssl for a key, and busybox, runc and ip for its node. Its
//!   Services need nft, and its pod network the CNI plugins.

pub mod tools;

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};

use self::Purpose::{Build, Cluster, Demo, Test};
use crate::step;

const REGISTRY: &str = "docker-registry";
const PROMETHEUS: &str = "prometheus";
const SSH: &str = "openssh-server";
const HAPROXY: &str = "haproxy";
const NGINX: &str = "nginx";
/// Packages that start a server, each with that service. Setup masks the service while it installs
/// the package, and then disables it. Tests start their own servers.
const SERVICES: [(&str, &str); 5] =
    [(REGISTRY, REGISTRY), (PROMETHEUS, PROMETHEUS), (SSH, "ssh"), (HAPROXY, HAPROXY), (NGINX, NGINX)];
/// Not in [`SERVICES`], because its service is idle unless it is used.
const RUNTIME: &str = "containerd";

/// How to get the packages of [`Demo`] without apt.
const OTHER_SYSTEMS: &str = "\
These commands install everything for `cargo xtask dev` and the quick tests:
  Fedora: sudo dnf install gcc-c++ ccache clang-devel skopeo docker-distribution
  Arch:   sudo pacman -S --needed gcc ccache clang skopeo
If your system has no package of the registry, put the program `registry` on PATH:
  https://github.com/distribution/distribution/releases";

/// What a task does. Each purpose also needs the packages of the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Compile the programs.
    Build,
    /// Run the demonstration, the README's example or the quick tests.
    Demo,
    /// Run all tests.
    Test,
    /// Run a Kubernetes cluster with a pod network and Services.
    Cluster,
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
    Need {
        purpose: Demo,
        what: "a registry (docker-registry or registry)",
        package: REGISTRY,
        present: || step::on_path(REGISTRY) || step::on_path("registry"),
    },
    Need { purpose: Demo, what: "skopeo", package: "skopeo", present: || step::on_path("skopeo") },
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
    Need { purpose: Test, what: "PyJWT", package: "python3-jwt", present: || has_module("jwt") },
    Need {
        purpose: Test,
        what: "Python's cryptography",
        package: "python3-cryptography",
        present: || has_module("cryptography"),
    },
    Need { purpose: Test, what: "strace", package: "strace", present: || step::on_path("strace") },
    Need { purpose: Test, what: "sshd", package: SSH, present: || is_program("sshd") },
    Need { purpose: Test, what: "curl", package: "curl", present: || step::on_path("curl") },
    Need { purpose: Test, what: "jq", package: "jq", present: || step::on_path("jq") },
    Need { purpose: Test, what: "openssl", package: "openssl", present: || step::on_path("openssl") },
    Need { purpose: Test, what: "busybox", package: "busybox-static", present: || step::on_path("busybox") },
    Need { purpose: Test, what: "runc", package: "runc", present: || is_program("runc") },
    Need { purpose: Test, what: "ip", package: "iproute2", present: || is_program("ip") },
    Need { purpose: Test, what: "dnsmasq", package: "dnsmasq-base", present: || is_program("dnsmasq") },
    Need { purpose: Test, what: "tinyproxy", package: "tinyproxy-bin", present: || is_program("tinyproxy") },
    Need { purpose: Test, what: "haproxy", package: HAPROXY, present: || is_program(HAPROXY) },
    Need { purpose: Test, what: "nginx", package: NGINX, present: || is_program(NGINX) },
    Need {
        purpose: Test,
        what: "nginx's stream module",
        package: "libnginx-mod-stream",
        present: || {
            !step::on_path("dpkg") || Path::new("/usr/lib/nginx/modules/ngx_stream_module.so").exists()
        },
    },
    Need {
        purpose: Test,
        what: "qemu",
        package: "qemu-user-static",
        present: || is_program("qemu-x86_64-static"),
    },
    Need { purpose: Cluster, what: "nft", package: "nftables", present: || is_program("nft") },
    Need {
        purpose: Cluster,
        what: "the CNI plugins",
        package: "containernetworking-plugins",
        present: || {
            ["/usr/lib/cni", "/usr/libexec/cni", "/opt/cni/bin"].iter().any(|dir| Path::new(dir).is_dir())
        },
    },
];

/// Whether the system's Python has a module. Another Python may come first in `PATH`.
fn has_module(name: &str) -> bool {
    let import = Command::new("/usr/bin/python3").args(["-c", &format!("import {name}")]).output();
    import.is_ok_and(|it| it.status.success())
}

/// Installs the missing packages.
///
/// # Errors
/// A package cannot be installed automatically. The message has the command to run.
pub fn run(purpose: Purpose) -> Result<()> {
    let needs = NEEDS.iter().filter(|need| need.purpose <= purpose);
    let missing: Vec<&Need> = needs.filter(|need| !(need.present)()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let packages: Vec<&str> = missing.iter().map(|need| need.package).collect();
    let names: Vec<&str> = missing.iter().map(|need| need.what).collect();
    ensure!(
        step::on_path("apt-get"),
        "missing: {}. Install that with your package manager, and try again.\n{OTHER_SYSTEMS}",
        names.join(", ")
    );

    let line = install_line(&packages);
    if !is_root() {
        bail!("missing: {}. Run this and try again:\n  sudo sh -c '{line}'", names.join(", "));
    }
    eprintln!("missing: {}", names.join(", "));
    let mut install = Command::new("sh");
    step::run("apt-get install", install.args(["-c", &line]).env("DEBIAN_FRONTEND", "noninteractive"))?;
    match missing.iter().find(|need| !(need.present)()) {
        Some(need) => bail!("{} is still missing after installing {}", need.what, need.package),
        None => Ok(()),
    }
}

/// The shell command that installs `packages` without starting their [`SERVICES`].
fn install_line(packages: &[&str]) -> String {
    // Recommended packages would add unwanted services and timers.
    let install = format!(
        "apt-get -qq update && apt-get -qq install -y --no-install-recommends {}",
        packages.join(" ")
    );

    let services = SERVICES.into_iter().filter(|(package, _)| packages.contains(package));
    let services = Vec::from_iter(services.map(|(_, service)| service)).join(" ");
    if services.is_empty() || !Path::new("/run/systemd/system").exists() {
        return install;
    }
    // The masks are removed even if the installation fails.
    format!(
        "systemctl mask --runtime {services} && {install}; code=$?; systemctl unmask --runtime {services}; \
         [ $code = 0 ] && systemctl disable --now {services}"
    )
}

/// Also searches `/usr/sbin`, which is only on root's `PATH`.
fn is_program(name: &str) -> bool {
    step::on_path(name) || Path::new("/usr/sbin").join(name).is_file()
}

fn is_root() -> bool {
    step::output(Command::new("id").arg("-u")).is_ok_and(|uid| uid.trim_ascii() == b"0")
}

/// Searches like clang-sys: `LIBCLANG_PATH`, LLVM's directories and the usual library directories.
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

/// `libclang-cpp.so.14` is a different library, which can be installed without libclang.
fn is_libclang(name: &str) -> bool {
    let has_version_in_stem =
        name.starts_with("libclang-") && !name.starts_with("libclang-cpp") && name.contains(".so");
    name == "libclang.so" || name.starts_with("libclang.so.") || has_version_in_stem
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
