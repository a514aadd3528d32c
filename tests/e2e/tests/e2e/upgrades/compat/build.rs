//! The two builds under test, and the known incompatibilities of releases.

use std::path::{Path, PathBuf};
use std::process::Command;

use pi_dev::bin_dir;
use pi_test_report::RELEASED_BIN_DIR;

/// An intended difference between earlier releases and this checkout. A test asserts the described
/// behaviour for a build that [has](Build::has) the gap, and today's behaviour for the others.
///
/// Rolling upgrade from 0.15.0: each variant describes that release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// Its leader accepts an update that brings back a login that the secret has replaced.
    ReplacedLoginReturns,
}

/// The major, minor and patch number of a release.
type Version = [u32; 3];

impl Gap {
    /// The last release that has the gap.
    fn last_release(self) -> Version {
        match self {
            Gap::ReplacedLoginReturns => [0, 15, 0],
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
    let output = Command::new(dir.join("pi")).arg("--version").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let numbers = printed.split_whitespace().nth(1).unwrap().split('.');
    let numbers: Vec<u32> = numbers.map(|number| number.parse().unwrap()).collect();
    Version::try_from(numbers).unwrap()
}
