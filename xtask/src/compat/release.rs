//! Builds a released commit once, and keeps its programs and the description of its API.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::api;
use crate::dev::PROGRAMS;
use crate::step::{self, Profile};

/// The profile in which a release is built. It cannot be `dev`, which is optimised up to 0.11.0 and
/// would cost CI many minutes. Nor is it a [`Profile`], since those describe this checkout.
const PROFILE: &str = "quick";

/// The definition of [`PROFILE`] for the releases that lack it: the first ones, and those after
/// 0.11.0. One name for all releases spares us from knowing what `dev` means in each.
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
    /// The build takes RocksDB from this checkout, whose programs must be built with `profile`.
    pub fn find(name: &str, profile: Profile) -> Result<Option<Self>> {
        let Some(commit) = resolve(name) else { return Ok(None) };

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

    /// Builds the release with its own locked dependencies, and without optimisation.
    fn build(&self, commit: &str, profile: Profile) -> Result<()> {
        step::remove_dir(&self.dir)?;
        let (source, target) = (self.source(), self.dir.join("target"));
        unpack(commit, &source)?;

        // The directory cannot be shared: cargo would take the release's crates for ours.
        let directories = ["target-dir", "build-dir"].map(|key| format!("--config=build.{key}={target:?}"));
        let options = ["--profile", PROFILE, &directories[0], &directories[1]];

        let rocksdb = compiled_rocksdb(&source, profile)?;
        let run = |what, cargo: &mut Command| {
            if let Some(dir) = &rocksdb {
                cargo.env("ROCKSDB_LIB_DIR", dir).env("ROCKSDB_STATIC", "1");
            }
            step::run(
                what,
                cargo.env_remove(step::WRAPPER).env_remove("CARGO_TARGET_DIR").current_dir(&source),
            )
        };

        // With the examples, the build has the features of the tests, which rustdoc gets too.
        let build = ["build", "--quiet", "--locked", "--bins", "--examples"];
        run("build the release", step::cargo(&build).args(options))?;
        run("describe the release's API", &mut api::describe(api::PACKAGE, &source, &options, &self.api())?)?;

        // Early releases lack some programs.
        let built = target.join(PROFILE);
        fs::create_dir_all(self.programs())?;
        for name in PROGRAMS.into_iter().filter(|name| built.join(name).is_file()) {
            fs::rename(built.join(name), self.programs().join(name))?;
        }
        Ok(fs::remove_dir_all(target)?)
    }
}

/// The directory of this checkout's compiled RocksDB, if the release in `source` has the same
/// version. ccache cannot supply it, because the compiler's flags differ.
fn compiled_rocksdb(source: &Path, profile: Profile) -> Result<Option<PathBuf>> {
    let released = step::text(step::cargo(&["pkgid", "--locked", "librocksdb-sys"]).current_dir(source))?;

    let messages = step::messages(&mut step::build_command(&["--bins", profile.option()]))?;
    let mut of_package = messages.iter().filter(|message| message["package_id"] == released);
    Ok(of_package.find_map(|message| message["out_dir"].as_str()).map(PathBuf::from))
}

/// Writes the files of a commit to `source`.
fn unpack(commit: &str, source: &Path) -> Result<()> {
    fs::create_dir_all(source)?;
    let archive = source.with_extension("tar");
    step::output(git().args(["archive", commit, "--output"]).arg(&archive))?;
    step::output(Command::new("tar").arg("-xf").arg(&archive).current_dir(source))?;
    fs::remove_file(archive)?;

    // Older releases lack our compiler settings, which shorten the build.
    step::output(Command::new("cp").arg("-r").arg(step::root().join(".cargo")).arg(source))?;

    let manifest = fs::read_to_string(source.join("Cargo.toml"))?;
    if !manifest.contains("[profile.quick]") {
        fs::write(source.join("Cargo.toml"), manifest + QUICK_PROFILE)?;
    }
    Ok(())
}

/// The full id of the commit `name`, or `None` if this clone lacks it.
pub(super) fn resolve(name: &str) -> Option<String> {
    step::text(git().args(["rev-parse", "--verify", &format!("{name}^{{commit}}")])).ok()
}

pub(super) fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(step::root());
    git
}
