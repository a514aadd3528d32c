//! `cargo xtask package`: the Debian packages `pi` and `pi-secrets`, a tarball with the files of
//! both, the archive of the clients, the container image, the Helm charts, an SBOM and their
//! checksums.
//!
//! `stage` decides which file goes where. Descriptions and maintainer scripts are in
//! `deploy/debian`. `deploy/image/pack.sh` defines the image, because it also runs without Rust.

mod components;
mod copyright;
mod sbom;
mod stage;
mod tuned;
mod work;

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use lexopt::prelude::*;

use self::work::Work;
use crate::setup::{self, Purpose};
use crate::static_clients;
use crate::step::{self, text};
use crate::target::{Contents, Target};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The built programs of one target.
pub struct Programs {
    dir: PathBuf,
    /// The directory of the programs for the clients' archive, or the reason why there are none.
    clients: Result<PathBuf>,
    contents: Contents,
    target: Target,
}

impl Programs {
    /// Makes a release build. On Linux, it then links the static clients below `scratch`.
    fn build(target: Target, contents: Contents, scratch: &Path) -> Result<Self> {
        step::run(&format!("release build for {}", target.name), &mut target.build_command(contents))?;
        let dir = target.release_dir()?;
        if !target.is_linux() {
            return Ok(Self { clients: Ok(dir.clone()), dir, contents, target });
        }

        let clients = static_clients::require_glibc(target).map(|()| scratch.join(target.name));
        if let Ok(out) = &clients {
            static_clients::link(&step::artifacts(&mut target.build_command(contents))?, target, out)?;
        }
        Ok(Self { dir, clients, contents, target })
    }

    /// Like [`Self::build`], but with tuned servers. The programs stay in `target/training/tuned`.
    fn build_tuned(target: Target, scratch: &Path) -> Result<Self> {
        let servers = tuned::build_servers(target)?;
        let plain = Self::build(target, Contents::Everything, scratch)?;
        Ok(Self { dir: tuned::combine(&plain.dir, &servers, "training/tuned")?, ..plain })
    }

    /// The programs in `dir`. Those for Linux have the static clients in the directory `static`.
    fn given(target: Target, contents: Contents, dir: &Path) -> Self {
        let clients = if target.is_linux() { current_static_clients(dir) } else { Ok(dir.to_owned()) };
        Self { dir: dir.to_owned(), clients, contents, target }
    }
}

/// The directory `static` in `dir`. Cargo does not update it, so it may be from an earlier build.
fn current_static_clients(dir: &Path) -> Result<PathBuf> {
    const REMEDY: &str = "Leave out --bin-dir to build the clients";
    let clients = dir.join("static");
    ensure!(clients.is_dir(), "{} does not exist. {REMEDY}", clients.display());

    let modified = |file: PathBuf| fs::metadata(file).and_then(|it| it.modified()).ok();
    for name in static_clients::CLIENTS {
        let is_current = modified(clients.join(name)) >= modified(dir.join(name));
        ensure!(is_current, "{} is missing or older than the build. {REMEDY}", clients.join(name).display());
    }
    Ok(clients)
}

/// Builds the programs, unless `--bin-dir` names them, and packs them.
///
/// # Errors
/// An option is invalid, a program or tool is missing, or a step failed.
pub fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    options.require_tools()?;
    let out = options.out.clone().map_or_else(|| step::bin_dir("packages"), Ok)?;
    let work = Work::new(&out)?;

    let builds = options.programs(&work.dir)?;
    let mut files = match options.contents {
        Contents::Clients => builds.iter().map(|programs| work.clients(programs)).collect::<Result<_>>()?,
        Contents::Everything => pack_everything(&work, &builds)?,
    };
    for programs in &builds {
        files.push(work.sbom(programs)?);
    }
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
        stage::conffiles(&work.dir.join("pi-secrets/etc"))?;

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
        match &programs.clients {
            Ok(_) => files.push(work.clients(programs)?),
            Err(why) => eprintln!("warning: making no archive of the clients: {why}"),
        }
    }
    Ok(files)
}

#[derive(Default)]
struct Options {
    contents: Contents,
    is_tuned: bool,
    targets: Vec<Target>,
    /// Empty, or one for each target.
    bin_dirs: Vec<PathBuf>,
    out: Option<PathBuf>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut parser = lexopt::Parser::from_args(args);
        while let Some(arg) = parser.next()? {
            match arg {
                Long("clients") => options.contents = Contents::Clients,
                Long("tuned") => options.is_tuned = true,
                Long("bin-dir") => options.bin_dirs.push(path::absolute(parser.value()?)?),
                Long("out") => options.out = Some(path::absolute(parser.value()?)?),
                Long("target") => {
                    let target = Target::parse(&parser.value()?.string()?)?;
                    ensure!(!options.targets.contains(&target), "--target names {} twice", target.name);
                    options.targets.push(target);
                }
                _ => bail!(arg.unexpected()),
            }
        }

        if options.targets.is_empty() {
            options.targets.push(Target::native()?);
        }
        ensure!(
            options.bin_dirs.is_empty() || options.bin_dirs.len() == options.targets.len(),
            "give one --bin-dir for each --target, in the same order"
        );
        let builds_servers = options.contents == Contents::Everything && options.bin_dirs.is_empty();
        ensure!(
            !options.is_tuned || builds_servers,
            "--tuned builds the servers, so it cannot be combined with --clients or --bin-dir"
        );
        Ok(options)
    }

    /// Reports what is missing before the first build starts.
    fn require_tools(&self) -> Result<()> {
        ensure!(step::on_path(work::TAR), "GNU tar is missing. On a Mac: brew install gnu-tar");
        for &target in &self.targets {
            if self.is_tuned {
                tuned::require_tools(target)?;
            }
            target.require_tools(self.contents)?;
        }
        if self.contents == Contents::Everything {
            setup::run(Purpose::Build)?;
            ensure!(
                !step::on_path("dpkg-deb") || step::on_path("dpkg-shlibdeps"),
                "dpkg-shlibdeps is missing. Install it with: sudo apt-get install dpkg-dev"
            );
        }

        if !self.bin_dirs.is_empty() {
            return Ok(());
        }
        for &target in &self.targets {
            ensure!(target.is_linux() || target.is_native(), "build the clients for macOS on a Mac");
            step::require_rust_target(target.triple)?;
            if target.is_linux() && self.contents == Contents::Clients {
                static_clients::require_glibc(target)?;
            }
        }
        Ok(())
    }

    /// The programs of each target, which are built unless `--bin-dir` names them.
    fn programs(&self, scratch: &Path) -> Result<Vec<Programs>> {
        let programs = |(at, &target): (usize, &Target)| match self.bin_dirs.get(at) {
            Some(dir) => Ok(Programs::given(target, self.contents, dir)),
            None if self.is_tuned => Programs::build_tuned(target, scratch),
            None => Programs::build(target, self.contents, scratch),
        };
        self.targets.iter().enumerate().map(programs).collect()
    }
}

fn git(args: &[&str]) -> Result<String> {
    text(Command::new("git").args(args).current_dir(step::root())).context("packages need a git checkout")
}

/// Writes a file, and creates its directory.
fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("cannot write {}", path.display()))
}
