//! The two builds under test, and the known incompatibilities of releases.

use std::path::{Path, PathBuf};
use std::process::Command;

use pi_dev::bin_dir;
use pi_test_report::RELEASED_BIN_DIR;

/// An intended difference between earlier releases and this checkout. A test asserts the described
/// behaviour for a build that [has](Build::has) the gap, and today's behaviour for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// It has no credential plugins, and its nodes do not know the plugins' request.
    Plugins,
    /// Its `pi` refuses a credential file that also contains the connection settings.
    ConnectionInCredentialFile,
    /// Its `pi` refuses a configuration that `pi config import` wrote.
    ImportedConfiguration,
    /// Its `pi apply` refuses an export that contains `metadata.registries`.
    RegistriesInExport,
    /// Its node reports a credential with the role `pull` as corrupt, before it checks the format.
    PullRoleInState,
    /// Its `pi` makes a change in the default namespace if `--namespace` is empty.
    EmptyOptionInChange,
}

/// The major, minor and patch number of a release.
type Version = [u32; 3];

impl Gap {
    /// The last release that has the gap.
    fn last_release(self) -> Version {
        match self {
            Gap::Plugins
            | Gap::ConnectionInCredentialFile
            | Gap::ImportedConfiguration
            | Gap::RegistriesInExport
            | Gap::PullRoleInState => [0, 1, 0],
            Gap::EmptyOptionInChange => [0, 14, 0],
        }
    }
}

/// A folder of programs that were built from one commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// `released` or `current`, for the test's output.
    pub name: &'static str,
    dir: PathBuf,
    /// `None` for this checkout.
    release: Option<Version>,
}

impl Build {
    /// The programs of this checkout.
    pub fn current() -> Self {
        Self { name: "current", dir: bin_dir().unwrap().canonicalize().unwrap(), release: None }
    }

    /// The programs of the release. Reports a skip if no release is named.
    pub fn released() -> Option<Self> {
        let named = pi_test_report::release_or_skip()?;
        for program in ["pi", "pi-dev", "pi-region", "pi-gateway", "pi-kubelet"] {
            assert!(named.join(program).is_file(), "{RELEASED_BIN_DIR} is {named:?}, which lacks {program}");
        }

        let dir = named.canonicalize().unwrap();
        Some(Self { name: "released", release: Some(version(&dir)), dir })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of a program, with symbolic links resolved.
    pub fn program(&self, name: &str) -> PathBuf {
        let path = self.dir.join(name);
        path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    pub fn has(&self, gap: Gap) -> bool {
        self.release.is_some_and(|release| release <= gap.last_release())
    }
}

fn version(dir: &Path) -> Version {
    let pi = |args: &[&str]| Command::new(dir.join("pi")).args(args).output().unwrap();
    let printed = String::from_utf8(pi(&["--version"]).stdout).unwrap();
    let numbers = printed.split_whitespace().nth(1).unwrap().split('.');
    let numbers: Vec<u32> = numbers.map(|number| number.parse().unwrap()).collect();

    match Version::try_from(numbers).unwrap() {
        // Release 0.2.0 also prints the version 0.1.0, but it has the command `pi integrate`.
        [0, 1, 0] if pi(&["integrate", "--help"]).status.success() => [0, 2, 0],
        version => version,
    }
}
