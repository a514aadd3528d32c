//! `cargo xtask package`: the Debian packages `pi` and `pi-secrets`, a tarball with the files of
//! both, the archive of the static clients, the container image, the Helm charts and their
//! checksums.
//!
//! `stage` decides which file goes where. Descriptions and maintainer scripts are in
//! `deploy/debian`. `deploy/image/pack.sh` defines the image, because it also runs without Rust.

mod stage;
mod target;
mod work;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

pub use self::target::Target;
use self::work::Work;
use crate::setup::{self, Purpose};
use crate::step;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const USAGE: &str = "\
Usage: cargo xtask package [--clients] [--target ARCH]… [--bin-dir DIR]… [--out DIR]

  --clients       only the archive with static `pi` and plugins, which needs no RocksDB
  --target ARCH   amd64 or arm64; default: this machine's. With both, one image holds both
  --bin-dir DIR   pack the programs in DIR instead of making a release build; one for each target
  --out DIR       where the packages go; default: target/packages";

/// What to build and pack.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Contents {
    #[default]
    Everything,
    Clients,
}

/// A directory of built programs.
pub struct Programs {
    dir: PathBuf,
    target: Target,
}

/// Builds the programs, unless `--bin-dir` names them, and packs them.
///
/// # Errors
/// An option is invalid, a program or tool is missing, or a step failed.
pub fn run(args: &[String]) -> Result<()> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return Ok(());
    }
    let options = Options::parse(args)?;
    options.require_tools()?;
    let out = options.out.clone().map_or_else(|| step::bin_dir("packages"), Ok)?;
    let work = Work::new(&out)?;

    let builds = options.programs()?;
    let mut files = match options.contents {
        Contents::Clients => builds.iter().map(|programs| work.clients(programs)).collect::<Result<_>>()?,
        Contents::Everything => pack_everything(&work, &builds)?,
    };
    files.push(work.checksums(&files)?);

    eprintln!("\nHow to install these files: docs/install.md");
    for file in files {
        fs::rename(work.dir.join(&file), out.join(&file))?;
        println!("{}", out.join(file).display());
    }
    Ok(())
}

/// Returns the names of the files.
fn pack_everything(work: &Work, builds: &[Programs]) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for programs in builds {
        eprintln!("\n==> collect programs, man pages and documents");
        stage::client(programs, &work.dir.join("pi/usr"))?;
        stage::servers(programs, &work.dir.join("pi-secrets/usr"))?;

        if step::on_path("dpkg-deb") {
            files.extend([work.deb("pi", programs.target)?, work.deb("pi-secrets", programs.target)?]);
        } else {
            eprintln!("dpkg-deb is not installed: making no Debian packages");
        }
        files.push(work.tarball(programs.target)?);
    }

    files.push(work.image(builds)?);
    for chart in stage::charts(&work.dir.join("charts"))? {
        files.push(work.chart(&chart)?);
    }

    for programs in builds {
        if programs.dir.join("static").is_dir() {
            files.push(work.clients(programs)?);
        } else {
            eprintln!(
                "{} has no directory `static`: making no archive of the clients. \
                 Make it with `cargo xtask package --clients`",
                programs.dir.display()
            );
        }
    }
    Ok(files)
}

#[derive(Default)]
struct Options {
    contents: Contents,
    targets: Vec<Target>,
    /// Empty, or one for each target.
    bin_dirs: Vec<PathBuf>,
    out: Option<PathBuf>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            if arg == "--clients" {
                options.contents = Contents::Clients;
                continue;
            }

            let (name, value) = arg.split_once('=').unwrap_or_else(|| (arg, args.next().unwrap_or_default()));
            let dir =
                || std::path::absolute(value).ok().context(format!("{name} needs a directory\n\n{USAGE}"));
            match name {
                "--bin-dir" => options.bin_dirs.push(dir()?),
                "--out" => options.out = Some(dir()?),
                "--target" => {
                    let target = Target::parse(value)?;
                    ensure!(!options.targets.contains(&target), "--target names {} twice", target.name);
                    options.targets.push(target);
                }
                _ => bail!("unknown option {name:?}\n\n{USAGE}"),
            }
        }

        if options.targets.is_empty() {
            options.targets.push(Target::native()?);
        }
        ensure!(
            options.bin_dirs.is_empty() || options.bin_dirs.len() == options.targets.len(),
            "give one --bin-dir for each --target, in the same order\n\n{USAGE}"
        );
        Ok(options)
    }

    /// Reports what is missing before the first build starts.
    fn require_tools(&self) -> Result<()> {
        if self.contents == Contents::Everything {
            setup::run(Purpose::Build)?;
            ensure!(
                !step::on_path("dpkg-deb") || step::on_path("dpkg-shlibdeps"),
                "dpkg-shlibdeps is missing. Install it with: sudo apt-get install dpkg-dev"
            );
        }

        for target in &self.targets {
            target.require_tools(self.contents)?;
            if self.bin_dirs.is_empty() {
                target.require_libraries(self.contents)?;
            }
        }
        Ok(())
    }

    /// The programs of each target, which are built unless `--bin-dir` names them.
    fn programs(&self) -> Result<Vec<Programs>> {
        let mut given = self.bin_dirs.iter().cloned();
        let mut builds = Vec::new();
        for &target in &self.targets {
            let dir = given.next().map_or_else(|| target.build(self.contents), Ok)?;
            builds.push(Programs { dir, target });
        }
        Ok(builds)
    }
}

fn git(args: &[&str]) -> Result<String> {
    text(Command::new("git").args(args).current_dir(step::root())).context("packages need a git checkout")
}

/// A command's standard output without the final newline.
fn text(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(step::output(command)?)?.trim_end().to_owned())
}

/// Writes a file, and creates its directory.
fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("cannot write {}", path.display()))
}
