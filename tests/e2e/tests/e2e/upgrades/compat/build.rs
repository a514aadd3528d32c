//! The two builds under test.

use std::path::{Path, PathBuf};

use pi_dev::bin_dir;
use pi_test_report::RELEASED_BIN_DIR;

/// A folder of programs that were built from one commit.
#[derive(Clone, Debug)]
pub struct Build {
    /// `released` or `current`, for the test's output.
    pub name: &'static str,
    dir: PathBuf,
}

impl Build {
    /// The programs of this checkout.
    pub fn current() -> Self {
        Self { name: "current", dir: bin_dir().unwrap().canonicalize().unwrap() }
    }

    /// The programs of the release. Reports a skip if no release is named.
    pub fn released() -> Option<Self> {
        let named = pi_test_report::release_or_skip()?;
        for program in ["pi", "pi-dev", "pi-region", "pi-gateway", "pi-kubelet"] {
            assert!(named.join(program).is_file(), "{RELEASED_BIN_DIR} is {named:?}, which lacks {program}");
        }

        Some(Self { name: "released", dir: named.canonicalize().unwrap() })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of a program, with symbolic links resolved.
    pub fn program(&self, name: &str) -> PathBuf {
        let path = self.dir.join(name);
        path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }
}
