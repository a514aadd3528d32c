//! Finds the peers' programs, and installs missing ones from conda-forge.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Kind;
use super::process::isolated;

/// Where `cargo xtask setup` installs Kubernetes and etcd for the tests, below the cache directory.
const OF_TESTS: &str = "kubernetes-1.34/bin";

/// The major and minor version of the oldest etcd that is a fair peer.
const ETCD_MIN: [u32; 2] = [3, 5];

/// A program that a peer needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    name: &'static str,
    /// The environment variable that holds the path of another build.
    variable: &'static str,
    /// Its package in conda-forge.
    package: &'static str,
}

pub const ETCD: Program = Program { name: "etcd", variable: "ETCD", package: "etcd" };
pub const VAULT: Program = Program { name: "vault", variable: "VAULT", package: "vault" };
pub const API_SERVER: Program =
    Program { name: "kube-apiserver", variable: "KUBE_APISERVER", package: "kubernetes-server=1.34" };

/// Reads an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The programs of one run, with their paths.
pub struct Programs(Vec<(&'static Program, PathBuf)>);

impl Programs {
    /// Finds the programs that `peers` need, and installs the missing ones.
    pub fn find_or_install(peers: &[Kind]) -> Result<Self> {
        let environment: Environment = &|name| std::env::var_os(name);
        Self::collect(peers, |program| match program.find(environment)? {
            Some(path) => Ok(path),
            None => program.install(environment),
        })
    }

    /// Finds the programs that `peers` need, and fails if one is missing.
    #[cfg(test)]
    pub fn installed(peers: &[Kind]) -> Result<Self> {
        Self::collect(peers, |program| program.find(&|name| std::env::var_os(name))?.context(program.name))
    }

    fn collect(peers: &[Kind], path_of: impl Fn(&Program) -> Result<PathBuf>) -> Result<Self> {
        let needs = |peer: &Kind, program: &Program| match peer {
            Kind::EtcdSecured | Kind::EtcdBare => *program == ETCD,
            Kind::Vault => *program == VAULT,
            Kind::Kubernetes => [ETCD, API_SERVER].contains(program),
        };
        let mut found = Vec::new();
        for program in [&ETCD, &VAULT, &API_SERVER] {
            if peers.iter().any(|peer| needs(peer, program)) {
                found.push((program, std::path::absolute(path_of(program)?)?));
            }
        }
        Ok(Self(found))
    }

    pub(super) fn path(&self, program: &Program) -> Result<&Path> {
        let found = self.0.iter().find(|(known, _)| *known == program);
        Ok(&found.with_context(|| format!("{} is not one of this run's programs", program.name))?.1)
    }

    /// The name and version of each program, such as `etcd 3.5.30`.
    pub fn versions(&self) -> Result<Vec<String>> {
        let version = |(program, path): &(&Program, PathBuf)| {
            let output = isolated(path).arg("--version").output();
            let output = output.with_context(|| format!("cannot start {}", path.display()))?;
            let text = String::from_utf8_lossy(&output.stdout);
            let version = version_in(&text);
            let version =
                version.with_context(|| format!("`{} --version` shows no version", path.display()))?;
            Ok(format!("{} {version}", program.name))
        };
        self.0.iter().map(version).collect()
    }
}

/// The warning for an outdated etcd among the [`Programs::versions`].
pub fn old_etcd_warning(versions: &[String]) -> Option<String> {
    let version = versions.iter().find_map(|it| it.strip_prefix("etcd "))?;
    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());

    let [major, minor] = ETCD_MIN;
    numbers.lt(ETCD_MIN).then(|| {
        format!(
            "warning: etcd {version} is older than {major}.{minor}, and much slower, so Pi's ratios to etcd and \
             Kubernetes are too high. To use Debian's newest: `export ETCD=$(tests/bench/fetch-etcd.sh target/etcd)`"
        )
    })
}

impl Program {
    /// Looks in the program's variable, `PI_KUBERNETES_BIN`, `PATH` and the cache, in this order.
    fn find(&self, environment: Environment) -> Result<Option<PathBuf>> {
        if let Some(path) = environment(self.variable).map(PathBuf::from) {
            ensure!(path.is_file(), "{}={} is not a file", self.variable, path.display());
            return Ok(Some(path));
        }

        let mut dirs = Vec::from_iter(environment("PI_KUBERNETES_BIN").map(PathBuf::from));
        dirs.extend(environment("PATH").iter().flat_map(std::env::split_paths));
        if let Ok(cache) = cache(environment) {
            dirs.extend([cache.join(OF_TESTS), self.prefix(&cache).join("bin")]);
        }
        Ok(dirs.into_iter().map(|dir| dir.join(self.name)).find(|path| path.is_file()))
    }

    fn install(&self, environment: Environment) -> Result<PathBuf> {
        let Self { name, variable, package } = self;
        let prefix = self.prefix(&cache(environment)?);
        let remedy = || {
            format!(
                "{name} is not installed, and micromamba cannot install it from conda-forge. Install micromamba, \
                 put {name} on PATH, or set {variable} to its path"
            )
        };

        eprintln!("Installing {package} from conda-forge into {}.", prefix.display());
        let mut create = Command::new("micromamba");
        create.env("PATH", environment("PATH").unwrap_or_default());
        create.args([
            "create",
            "--yes",
            "--quiet",
            "--override-channels",
            "--channel=conda-forge",
            "--prefix",
        ]);
        let output = create.arg(&prefix).arg(package).output().with_context(remedy)?;
        ensure!(output.status.success(), "{}: {}", remedy(), String::from_utf8_lossy(&output.stderr).trim());
        Ok(prefix.join("bin").join(name))
    }

    fn prefix(&self, cache: &Path) -> PathBuf {
        cache.join(format!("bench-{}", self.name))
    }
}

fn cache(environment: Environment) -> Result<PathBuf> {
    let below_home = || Some(PathBuf::from(environment("HOME")?).join(".cache"));
    let cache = environment("XDG_CACHE_HOME").map(PathBuf::from).or_else(below_home);
    Ok(cache.context("neither XDG_CACHE_HOME nor HOME is set")?.join("pi-secrets"))
}

/// The first word of `text` that is a version number, without a leading `v`.
fn version_in(text: &str) -> Option<&str> {
    let mut words = text.split_whitespace().map(|word| word.trim_start_matches('v').trim_end_matches(','));
    words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()) && word.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &[(&'static str, &Path)]) -> impl Fn(&str) -> Option<OsString> {
        |name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into())
    }

    #[test]
    fn a_variable_overrides_path_and_path_overrides_the_cache() {
        let dir = tempfile::tempdir().expect("a directory");
        let [cached, on_path, named] =
            ["pi-secrets/bench-vault/bin/vault", "bin/vault", "other/vault"].map(|file| {
                let path = dir.path().join(file);
                std::fs::create_dir_all(path.parent().expect("a parent")).expect("its directory");
                std::fs::write(&path, "").expect("a file");
                path
            });

        let bin = dir.path().join("bin");
        let variables = [("XDG_CACHE_HOME", dir.path()), ("PATH", &bin), ("VAULT", &named)];
        let find = |count| VAULT.find(&environment(&variables[..count])).expect("a search");
        assert_eq!([0, 1, 2, 3].map(find), [None, Some(cached), Some(on_path), Some(named.clone())]);
    }

    #[test]
    fn a_missing_program_is_reported_with_the_ways_to_get_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let empty = [("XDG_CACHE_HOME", dir.path()), ("PATH", dir.path())];
        let error = VAULT.install(&environment(&empty)).expect_err("no micromamba").to_string();
        assert!(error.starts_with("vault is not installed") && error.contains("set VAULT"), "{error}");

        let error = ETCD.find(&environment(&[("ETCD", dir.path())])).expect_err("a directory").to_string();
        assert!(error.ends_with("is not a file"), "{error}");
    }

    #[test]
    fn only_an_etcd_before_3_5_gets_a_warning() {
        let warns = |version: &str| old_etcd_warning(&[version.to_owned()]).is_some();
        assert!(warns("etcd 3.4.16"));
        for version in ["etcd 3.5.0", "etcd 3.10.1", "etcd 4.0.0-rc.1", "vault 2.0.1"] {
            assert!(!warns(version), "{version}");
        }
    }

    #[test]
    fn versions_are_read_from_each_programs_format() {
        assert_eq!(version_in("etcd Version: 3.4.16\nGo Version: go1.13.15"), Some("3.4.16"));
        assert_eq!(version_in("Vault v2.0.1, built 2026-05-19"), Some("2.0.1"));
        assert_eq!(version_in("Kubernetes v1.34.3"), Some("1.34.3"));
        assert_eq!(version_in("unknown flag"), None);
    }
}
