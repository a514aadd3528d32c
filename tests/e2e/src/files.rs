//! Reads the files of the checkout and of whole directories, and writes a test's input files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The root of the checkout.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
    Path::new(&package).join("../..")
}

/// Reads a file of the checkout.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Writes the file `name` in `dir`, and returns its path as an argument for a command.
pub fn write_in(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = dir.join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// The path of every file below `dir`.
pub fn paths_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { paths_below(&path) } else { vec![path] }).collect()
}

/// The content of files, by path.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Every file below `dir`, except those that a running server deletes meanwhile.
pub fn files_below(dir: &Path) -> Files {
    paths_below(dir).into_iter().filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

/// Asserts that each of these files still has the same content.
#[track_caller]
pub fn assert_unchanged(files: &Files) {
    for (path, content) in files {
        assert!(fs::read(path).is_ok_and(|it| it == *content), "{} has changed", path.display());
    }
}

/// Compares a whole output with the file `tests/e2e/outputs/NAME`. To record the output after a
/// change, set `UPDATE_GOLDENFILES=1`.
#[track_caller]
pub fn assert_recorded(name: &str, output: &str) {
    let path = root().join("tests/e2e/outputs").join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, output).unwrap();
    }
    let recorded = std::fs::read_to_string(&path).unwrap();
    assert!(output == recorded, "{} has:\n{recorded}\nThe output is:\n{output}", path.display());
}
