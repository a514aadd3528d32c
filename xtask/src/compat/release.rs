//! Builds a released commit once, and keeps its programs and the description of its API.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::api;
use crate::dev::PROGRAMS;
use crate::step::{self, Profile};

/// The profile `quick` for releases that lack it. It gives RocksDB the same compiler flags as
/// `cargo xtask dev`, so ccache supplies it.
const QUICK_PROFILE: &str = r#"
[profile.quick]
inherits = "dev"
opt-level = 0
debug = false
incremental = false
package."*".opt-level = 0
package.librocksdb-sys.opt-level = 0
"#;

/// A built release in the cache.
pub struct Release {
    dir: PathBuf,
}

impl Release {
    /// Builds the commit unless the cache has it. Returns `None` if the clone lacks the commit.
    ///
    /// The build is quickest if this checkout was built with `profile`.
    pub fn find(name: &str, profile: Profile) -> Result<Option<Self>> {
        let parsed = step::output(git().args(["rev-parse", "--verify", &format!("{name}^{{commit}}")]));
        let Ok(commit) = parsed else { return Ok(None) };
        let commit = String::from_utf8(commit)?.trim().to_owned();

        // Each toolchain has its own format for the description of an API.
        let rustdoc = String::from_utf8(step::output(Command::new("rustdoc").arg("--version"))?)?;
        let toolchain = rustdoc.split(' ').nth(1).context("rustdoc printed no version")?;
        let release = Self { dir: step::cache()?.join(format!("releases/{commit}-rust-{toolchain}")) };

        if !release.dir.is_dir() {
            // The rename makes the directory appear only when it is complete.
            let staged = Self { dir: release.dir.with_added_extension("partial") };
            staged.build(&commit, profile).with_context(|| format!("cannot build {name}"))?;
            fs::rename(&staged.dir, &release.dir)?;
            eprintln!("    the programs of {name} are kept in {}", release.programs().display());
        }
        Ok(Some(release))
    }

    /// The directory of the programs.
    pub fn programs(&self) -> PathBuf {
        self.dir.join("bin")
    }

    /// The source. It is outside this checkout, or cargo would apply our `.cargo/config.toml` too.
    pub fn source(&self) -> PathBuf {
        self.dir.join("source")
    }

    /// The directory that [`api::describe`] wrote.
    pub fn api(&self) -> PathBuf {
        self.dir.join("api")
    }

    fn build(&self, commit: &str, profile: Profile) -> Result<()> {
        step::remove_dir(&self.dir)?;
        let (source, target) = (self.source(), self.dir.join("target"));
        copy_compiled_crates(profile, &target)?;
        unpack(commit, &source)?;

        // The release's own crates are not optimised, which would take three times as long.
        let metadata = step::metadata(&source)?;
        let packages = metadata["packages"].as_array().context("cargo metadata names no packages")?;
        let names = packages.iter().filter_map(|package| package["name"].as_str());
        let mut options = vec![profile.option().to_owned(), format!("--config=build.build-dir={target:?}")];
        options.extend(names.map(|name| format!("--config=profile.dev.package.{name}.opt-level=0")));

        let targets = packages.iter().filter_map(|package| package["targets"].as_array()).flatten();
        let programs: Vec<&str> = targets
            .filter_map(|target| target["name"].as_str())
            .filter(|name| PROGRAMS.contains(name))
            .collect();
        let mut build = step::build_command(&["--quiet", "--target-dir"]);
        build.arg(&target).args(&options).args(programs.iter().flat_map(|name| ["--bin", name]));
        step::run("build the release", build.current_dir(&source))?;

        fs::create_dir_all(self.programs())?;
        for name in programs {
            fs::copy(target.join(profile.dir()).join(name), self.programs().join(name))?;
        }
        fs::rename(api::describe(&source, &target, &options)?, self.api())?;
        Ok(fs::remove_dir_all(target)?)
    }
}

/// Starts the directory `target` as a copy of this checkout's, so that cargo finds the dependencies
/// that both have. It cannot be shared: cargo would take the release's crates for ours.
fn copy_compiled_crates(profile: Profile, target: &Path) -> Result<()> {
    let metadata = step::metadata(&step::root())?;
    let compiled = Path::new(step::field(&metadata, "/build_directory")?).join(profile.dir());

    fs::create_dir_all(target)?;
    step::output(Command::new("cp").args(["--archive", "--reflink=auto"]).arg(compiled).arg(target)).map(drop)
}

/// Writes the files of a commit to `source`.
fn unpack(commit: &str, source: &Path) -> Result<()> {
    fs::create_dir_all(source)?;
    let archive = source.with_extension("tar");
    step::output(git().args(["archive", commit, "--output"]).arg(&archive))?;
    // With the current time (-m), the files are newer than our copied crates, and get compiled.
    step::output(Command::new("tar").arg("-xmf").arg(&archive).current_dir(source))?;
    fs::remove_file(archive)?;

    // With other compiler flags than ours, cargo would compile all dependencies again.
    step::output(Command::new("cp").arg("-r").arg(step::root().join(".cargo")).arg(source))?;

    let manifest = fs::read_to_string(source.join("Cargo.toml"))?;
    if !manifest.contains("[profile.quick]") {
        fs::write(source.join("Cargo.toml"), manifest + QUICK_PROFILE)?;
    }
    Ok(())
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(step::root());
    git
}
