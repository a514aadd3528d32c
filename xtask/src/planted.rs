//! `cargo xtask planted`: checks that the simulation catches deliberate bugs in the product.
//!
//! Each bug is a patch in `tests/sim/planted`. It is applied to a copy of the source, which has its
//! own target directory. Cargo compares only modification times, so with a shared directory it
//! could link a patched library into the checkout's programs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use lexopt::prelude::*;

use crate::setup::{self, Purpose};
use crate::step::{self, Profile};

/// The directory of the patches, relative to the workspace root.
const PATCHES: &str = "tests/sim/planted";
/// The length of a search. A bug that shows in every twentieth seed can take minutes to catch.
const SEEDS_MAX: &str = "400";
/// The theme of a patch that names none. Its worlds have the most requests.
const THEME_DEFAULT: &str = "busy";

/// Tests the patches that `args` name, or all of them.
///
/// # Errors
/// A patch does not apply or compile, its rule does not catch it, or the seed that catches it also
/// fails without the patch.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    setup::run(Purpose::Build)?;
    let root = step::root();
    let patches = Patch::select(&root, &options.names)?;
    let dir = match options.dir {
        Some(dir) => std::path::absolute(dir)?,
        None => step::cache()?.join("planted"),
    };
    let scratch = Scratch::open(&dir)?;

    // Keep a simulation without bugs, because the following builds overwrite the program.
    let unpatched = dir.join("pi-sim-unpatched");
    scratch.copy_source(&root)?;
    step::announce_slow_build();
    fs::copy(scratch.build("build without a patch")?, &unpatched)?;

    for patch in &patches {
        scratch.copy_source(&root)?;
        step::output(&mut patch.apply_command(&scratch.source))?;
        let patched = scratch.build(&format!("build with {}", patch.name))?;
        let seed = patch.find_catching_seed(&patched)?;

        // The violation proves nothing if the seed fails anyway.
        let mut control = Command::new(&unpatched);
        control.args(["--one", &seed.to_string()]).stdout(Stdio::null());
        step::run(&format!("seed {seed} without {}", patch.name), &mut control)?;
    }

    println!("planted: passed; the simulation caught {0} of {0} bugs", patches.len());
    Ok(())
}

/// The command line of the task.
#[derive(Default)]
struct Options {
    /// `--dir`: the directory for the copy of the source and its build.
    dir: Option<PathBuf>,
    /// The patches to test. Empty means all.
    names: Vec<String>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut parser = lexopt::Parser::from_args(args);
        while let Some(arg) = parser.next()? {
            match arg {
                Long("dir") => options.dir = Some(parser.value()?.into()),
                Value(name) => options.names.push(name.string()?),
                _ => bail!(arg.unexpected()),
            }
        }
        Ok(options)
    }
}

/// A deliberate bug: a diff without context lines, after a header.
#[derive(Debug)]
struct Patch {
    name: String,
    path: PathBuf,
    /// The rule of the simulation that must catch the bug.
    caught_as: String,
    /// The seed at which the search starts. Set it to a seed that has caught the bug, to save time.
    first_seed: u64,
    /// The kind of world in which the bug shows.
    theme: String,
}

impl Patch {
    /// The patches with these names, or all if `names` is empty.
    fn select(root: &Path, names: &[String]) -> Result<Vec<Self>> {
        let dir = root.join(PATCHES);
        let mut paths: Vec<_> = names.iter().map(|name| dir.join(format!("{name}.patch"))).collect();
        if names.is_empty() {
            for entry in fs::read_dir(&dir)? {
                paths.push(entry?.path());
            }
            paths.sort();
        }

        let read =
            |path: &PathBuf| Self::read(path).with_context(|| format!("cannot read {}", path.display()));
        paths.iter().map(read).collect()
    }

    fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path)?;
        let field = |key: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
            value.with_context(|| format!("the header has no line \"{key}: …\""))
        };

        Ok(Self {
            name: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            path: path.to_owned(),
            caught_as: field("Caught-as")?.to_owned(),
            first_seed: field("First-seed")?.parse().context("First-seed must be a number")?,
            theme: field("Theme").unwrap_or(THEME_DEFAULT).to_owned(),
        })
    }

    /// The command that applies the patch to the files in `source`.
    fn apply_command(&self, source: &Path) -> Command {
        let mut git = Command::new("git");
        git.args(["apply", "--unidiff-zero"]).arg(&self.path).current_dir(source);
        // In a subdirectory of a repository, git would skip the patch's files and report success.
        git.env("GIT_CEILING_DIRECTORIES", source.parent().unwrap_or(source));
        git
    }

    /// Runs the patched simulation until the expected rule reports a violation.
    fn find_catching_seed(&self, program: &Path) -> Result<u64> {
        eprintln!("\n==> search for {} with {}", self.caught_as, self.name);
        let mut search = Command::new(program);
        search.args(["--theme", &self.theme, "--seeds", SEEDS_MAX, "--caught-as", &self.caught_as]);
        search.args(["--first-seed", &self.first_seed.to_string()]);
        let output = search.stderr(Stdio::inherit()).output().context("cannot start pi-sim")?;

        let stdout = String::from_utf8_lossy(&output.stdout);
        print!("{stdout}");
        ensure!(output.status.success(), "the rule {} did not catch {}", self.caught_as, self.name);

        let seed = stdout.split_once("caught by seed ").and_then(|(_, rest)| rest.split_once(','));
        seed.and_then(|(seed, _)| seed.parse().ok()).context("the verdict of pi-sim names no seed")
    }
}

/// A copy of the source, and its target directory. Both are reused by later runs.
struct Scratch {
    source: PathBuf,
    target: PathBuf,
    /// Keeps concurrent runs from patching the same copy.
    _lock: File,
}

impl Scratch {
    fn open(dir: &Path) -> Result<Self> {
        // Names that no other directory has, because files in them are overwritten and deleted.
        let source = dir.join("patched-source");
        let target = dir.join("patched-target");
        fs::create_dir_all(&source).with_context(|| format!("cannot create {}", source.display()))?;

        let lock = File::create(dir.join("patched.lock"))?;
        lock.try_lock().with_context(|| format!("another run uses {}", dir.display()))?;
        Ok(Self { source, target, _lock: lock })
    }

    /// Makes the copy equal to the checkout at `root`, which also undoes the previous patch.
    fn copy_source(&self, root: &Path) -> Result<()> {
        let mut list = Command::new("git");
        list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root);
        let listed = String::from_utf8(step::output(&mut list)?)?;

        let mut copies = BTreeSet::new();
        for name in listed.split_terminator('\0').filter(|name| root.join(name).is_file()) {
            let original = root.join(name);
            let copy = self.source.join(name);

            // An unchanged file keeps its modification time, so cargo does not compile it again.
            if fs::read(&copy).ok() != Some(fs::read(&original)?) {
                fs::create_dir_all(copy.parent().unwrap_or(&self.source))?;
                fs::copy(&original, &copy).with_context(|| format!("cannot copy {name}"))?;
            }
            copies.insert(copy);
        }
        remove_other_files(&self.source, &copies)
    }

    /// Builds the copy's `pi-sim`, and returns its path.
    fn build(&self, what: &str) -> Result<PathBuf> {
        let mut build =
            step::build_command(&["--bin", "pi-sim", Profile::Optimised.option(), "--target-dir"]);
        step::run(what, build.arg(&self.target).current_dir(&self.source))?;
        Ok(self.target.join(Profile::Optimised.dir()).join("pi-sim"))
    }
}

/// Removes every file below `dir` that is not in `kept`.
fn remove_other_files(dir: &Path, kept: &BTreeSet<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            remove_other_files(&path, kept)?;
            // Cargo would take an empty directory in `crates/` for a broken package.
            if fs::read_dir(&path)?.next().is_none() {
                fs::remove_dir(&path)?;
            }
        } else if !kept.contains(&path) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_planted_bug_still_applies_and_is_documented() {
        let root = step::root();
        let page = fs::read_to_string(root.join("tests/sim/README.md")).unwrap();
        let patches = Patch::select(&root, &[]).unwrap();
        assert!(!patches.is_empty());

        for patch in patches {
            if let Err(error) = step::output(patch.apply_command(&root).arg("--check")) {
                panic!("{error}\nUpdate the patch, then run `cargo xtask planted {}`", patch.name);
            }

            let row = page.lines().find(|line| line.starts_with(&format!("| `{}`", patch.name)));
            let has_rule = row.is_some_and(|row| row.ends_with(&format!("| `{}` |", patch.caught_as)));
            assert!(has_rule, "tests/sim/README.md must list {} as {}", patch.name, patch.caught_as);
        }
    }

    #[test]
    fn a_patch_changes_only_the_copy_and_the_next_copy_undoes_it() {
        let checkout = tempfile::tempdir().unwrap();
        let root = checkout.path();
        step::output(Command::new("git").arg("init").current_dir(root)).unwrap();
        fs::create_dir_all(root.join(PATCHES)).unwrap();
        fs::create_dir(root.join("old")).unwrap();
        let diff = "Caught-as: Rule\nFirst-seed: 7\n\n\
                    diff --git a/code b/code\n--- a/code\n+++ b/code\n@@ -1 +1 @@\n-right\n+wrong\n";
        fs::write(root.join(PATCHES).join("bug.patch"), diff).unwrap();
        fs::write(root.join(".gitignore"), "/target\n").unwrap();
        fs::write(root.join("code"), "moved\nright\n").unwrap();
        fs::write(root.join("old/file"), "").unwrap();

        // The copy is inside the repository, where git needs the ceiling.
        let scratch = Scratch::open(&root.join("target")).unwrap();
        let patches = Patch::select(root, &["bug".to_owned()]).unwrap();
        let code = |dir: &Path| fs::read_to_string(dir.join("code")).unwrap();
        scratch.copy_source(root).unwrap();
        step::output(&mut patches[0].apply_command(&scratch.source)).unwrap();
        assert_eq!(code(&scratch.source), "moved\nwrong\n");
        assert_eq!(code(root), "moved\nright\n");

        let modified = || fs::metadata(scratch.source.join(".gitignore")).unwrap().modified().unwrap();
        let modified_before = modified();
        fs::remove_dir_all(root.join("old")).unwrap();
        scratch.copy_source(root).unwrap();
        assert_eq!(code(&scratch.source), "moved\nright\n");
        assert_eq!(modified(), modified_before);
        assert!(!scratch.source.join("old").exists());
    }
}
