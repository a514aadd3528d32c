//! Installs the programs for tests and checks that Debian lacks, below [`step::cache`].

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::step;

/// `tests/e2e/src/control_plane.rs` looks for this version in the same place.
const KUBERNETES: &str = "1.34";
const HELM: &str = "4.2";
const HELM_3: &str = "3.19";
const ARGO_CD: &str = "3.4";
/// `tests/e2e/src/object_store.rs` looks for these two versions in the same place.
const RCLONE: &str = "1.73";
const MINIO: &str = "2025";
/// One program of each package.
const KUBERNETES_PROGRAMS: [&str; 6] = ["kube-apiserver", "kubelet", "kubectl", "etcd", "helm", "coredns"];
/// `tests/e2e/src/gitea.rs` looks for this version in the same place.
const GITEA: &str = "1.25";
const BUF: &str = "1.66";
const CARGO_DENY: &str = "0.19";
const ACTIONLINT: &str = "1.7";
const SHELLCHECK: &str = "0.11";
/// It must support the JSON format of this toolchain's rustdoc.
const SEMVER_CHECKS: &str = "0.52.0";
const CARGO_FUZZ: &str = "0.13.2";

/// Installs what the end-to-end tests need from conda-forge: [`kubernetes`], [`object_store`] and
/// Gitea. Without micromamba it prints what to do, and the tests that need them are skipped.
///
/// # Errors
/// micromamba fails.
pub fn for_tests() -> Result<()> {
    kubernetes()?;
    object_store()?;
    if single_program("gitea", GITEA)?.is_none() {
        eprintln!(
            "warning: the tests with Gitea will be skipped, because neither gitea nor micromamba is on PATH. \
             Install micromamba and run `cargo xtask setup`, which installs Gitea {GITEA} from conda-forge."
        );
    }
    Ok(())
}

/// Installs Kubernetes, etcd, CoreDNS and Helm if they are missing. Without micromamba it prints
/// what to do, and the tests that need them are skipped.
///
/// # Errors
/// micromamba fails.
pub fn kubernetes() -> Result<()> {
    if std::env::var_os("PI_KUBERNETES_BIN").is_some() {
        return Ok(());
    }

    let mut packages =
        ["server", "node", "client"].map(|part| format!("kubernetes-{part}={KUBERNETES}")).to_vec();
    packages.extend(["etcd".to_owned(), "coredns".to_owned(), format!("kubernetes-helm={HELM}")]);
    if from_conda_forge(&format!("kubernetes-{KUBERNETES}"), &packages, &KUBERNETES_PROGRAMS)?.is_none() {
        eprintln!(
            "warning: the tests with Kubernetes will be skipped, because micromamba is not on PATH. It installs \
             Kubernetes {KUBERNETES}, etcd and Helm from conda-forge.\nInstall micromamba and run \
             `cargo xtask setup`, or set PI_KUBERNETES_BIN to a directory with {} and kube-controller-manager.",
            KUBERNETES_PROGRAMS.join(", ")
        );
    }
    Ok(())
}

/// Installs MinIO, its client and rclone if they are missing. Without micromamba it prints what to
/// do, and the tests that need them are skipped.
///
/// # Errors
/// micromamba fails.
pub fn object_store() -> Result<()> {
    let packages = ["server", "client"].map(|part| format!("minio-{part}={MINIO}"));
    let minio = from_conda_forge(&format!("minio-{MINIO}"), &packages, &["minio", "mc"])?;
    let rclone = from_conda_forge(&format!("rclone-{RCLONE}"), &[format!("rclone={RCLONE}")], &["rclone"])?;
    if minio.is_none() || rclone.is_none() {
        eprintln!(
            "warning: the tests with a bucket will be skipped, because micromamba is not on PATH. Install \
             micromamba and run `cargo xtask setup`, which installs MinIO and rclone from conda-forge."
        );
    }
    Ok(())
}

/// The directory of Helm 3, which is installed if it is missing.
///
/// # Errors
/// micromamba is missing or fails.
pub fn helm_3() -> Result<PathBuf> {
    from_conda_forge(&format!("helm-{HELM_3}"), &[format!("kubernetes-helm={HELM_3}")], &["helm"])?
        .context("cannot install Helm 3, because micromamba is not on PATH")
}

/// The directory of `argocd` and `redis-server`, which are installed if they are missing.
///
/// # Errors
/// micromamba is missing or fails.
pub fn argo_cd() -> Result<PathBuf> {
    let packages = [format!("argocd-cli={ARGO_CD}"), "redis-server".to_owned()];
    from_conda_forge(&format!("argocd-{ARGO_CD}"), &packages, &["argocd", "redis-server"])?
        .context("cannot install Argo CD, because micromamba is not on PATH")
}

/// The path of `buf`, or `None` if neither it nor micromamba is available.
///
/// # Errors
/// micromamba fails.
pub fn buf() -> Result<Option<PathBuf>> {
    single_program("buf", BUF)
}

/// The path of `cargo-deny`, or `None` if neither it nor micromamba is available.
///
/// # Errors
/// micromamba fails.
pub fn cargo_deny() -> Result<Option<PathBuf>> {
    single_program("cargo-deny", CARGO_DENY)
}

/// The path of `actionlint`, or `None` if neither it nor micromamba is available.
///
/// # Errors
/// micromamba fails.
pub fn actionlint() -> Result<Option<PathBuf>> {
    single_program("actionlint", ACTIONLINT)
}

/// The path of `shellcheck`, or `None` if neither it nor micromamba is available.
///
/// # Errors
/// micromamba fails.
pub fn shellcheck() -> Result<Option<PathBuf>> {
    single_program("shellcheck", SHELLCHECK)
}

/// The path of an `llvm-profdata` for the LLVM in rustc: that of rustup, Debian or conda-forge.
///
/// # Errors
/// It is missing, and micromamba is missing or fails.
pub fn llvm_profdata() -> Result<PathBuf> {
    let libraries = String::from_utf8(step::output(step::rustc().arg("--print=target-libdir"))?)?;
    let of_rustup = PathBuf::from(libraries.trim_end()).with_file_name("bin").join("llvm-profdata");
    if of_rustup.is_file() {
        return Ok(of_rustup);
    }

    let versions = String::from_utf8(step::output(step::rustc().arg("-vV"))?)?;
    let major = versions.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
    let major = major.context("`rustc -vV` shows no version of LLVM")?;
    let of_debian = format!("llvm-profdata-{major}");
    if step::on_path(&of_debian) {
        return Ok(of_debian.into());
    }

    let package = [format!("llvm-tools={major}")];
    let bin = from_conda_forge(&format!("llvm-{major}"), &package, &["llvm-profdata"])?;
    let missing =
        format!("llvm-profdata {major} is missing. Install it with: rustup component add llvm-tools");
    Ok(bin.context(missing)?.join("llvm-profdata"))
}

/// Installs the package with the program `name`. Without micromamba, looks on `PATH`.
fn single_program(name: &str, version: &str) -> Result<Option<PathBuf>> {
    let installed = from_conda_forge(&format!("{name}-{version}"), &[format!("{name}={version}")], &[name])?;
    Ok(installed.map(|bin| bin.join(name)).or_else(|| step::on_path(name).then(|| name.into())))
}

/// The path of `cargo-semver-checks`, which is compiled once.
///
/// # Errors
/// The build fails.
pub fn semver_checks() -> Result<PathBuf> {
    from_crates_io("cargo-semver-checks", SEMVER_CHECKS)
}

/// The path of `cargo-fuzz`, which is compiled once.
///
/// # Errors
/// The build fails.
pub fn cargo_fuzz() -> Result<PathBuf> {
    from_crates_io("cargo-fuzz", CARGO_FUZZ)
}

/// Compiles the crate with the program `name` into the cache, unless it is there. Returns its path.
fn from_crates_io(name: &str, version: &str) -> Result<PathBuf> {
    let root = step::cache()?.join(format!("{name}-{version}"));
    let program = root.join("bin").join(name);
    if program.is_file() {
        return Ok(program);
    }

    // An optimised build takes several times as long. This checkout's settings must not apply.
    std::fs::create_dir_all(&root)?;
    let mut install = step::cargo(&["install", "--quiet", "--locked", "--debug", "--root=."]);
    install.arg(r#"--config=profile.dev.package."*".opt-level=0"#);
    install.arg(format!("{name}@{version}")).current_dir(&root);
    install
        .env_remove("CARGO_TARGET_DIR")
        .env_remove(step::WRAPPER)
        .env("CARGO_PROFILE_DEV_DEBUG", "none")
        .env("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false")
        .env("CARGO_INCREMENTAL", "0");
    step::run(&format!("install {name}"), &mut install)?;
    Ok(program)
}

/// Installs `packages` into the cache's directory `name`, unless it has all `programs`. Returns the
/// directory of the programs, or `None` without micromamba.
fn from_conda_forge(name: &str, packages: &[String], programs: &[&str]) -> Result<Option<PathBuf>> {
    let prefix = step::cache()?.join(name);
    let bin = prefix.join("bin");
    if programs.iter().all(|program| bin.join(program).is_file()) {
        return Ok(Some(bin));
    }
    if !step::on_path("micromamba") {
        return Ok(None);
    }

    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge", "--prefix"]);
    step::run(&format!("install {name}"), create.arg(prefix).args(packages))?;
    Ok(Some(bin))
}
