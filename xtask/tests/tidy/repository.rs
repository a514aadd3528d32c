//! Reads the repository's files, and reports those that break a rule.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

pub fn report(rule: &str, wrong: Vec<String>) {
    assert!(wrong.is_empty(), "{rule}:\n  {}", wrong.join("\n  "));
}

pub fn root() -> &'static Path {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    ROOT.get_or_init(|| {
        let xtask = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
        xtask.parent().expect("xtask lies in the workspace's root").to_path_buf()
    })
}

pub fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The path and content of every project file with this ending, sorted by path.
pub fn files(ending: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut next = vec![root().to_path_buf()];
    while let Some(dir) = next.pop() {
        for entry in std::fs::read_dir(&dir).expect("a directory of the project").filter_map(Result::ok) {
            let path = entry.path();
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if path.is_dir() {
                if !path.is_symlink() && name != "target" && !name.starts_with('.') {
                    next.push(path);
                }
            } else if name.ends_with(ending) {
                let shown = path.strip_prefix(root()).expect("it lies below").to_string_lossy().into_owned();
                // Skip files that vanish meanwhile, such as an editor's temporary files.
                found.extend(std::fs::read_to_string(&path).ok().map(|content| (shown, content)));
            }
        }
    }
    found.sort();
    found
}

pub fn sources() -> Vec<(String, String)> {
    files(".rs")
}

/// The cells of every table row that contains a code span.
pub fn rows(page: &str) -> impl Iterator<Item = Vec<&str>> {
    page.lines()
        .filter(|line| line.starts_with('|') && line.contains('`'))
        .map(|line| line.trim().trim_matches('|').split('|').map(str::trim).collect())
}
