//! `cargo xtask package`: the Debian packages `pi` and `pi-secrets`, a tarball with the files of
//! both, the container image, the Helm charts and their checksums, for this machine's architecture.
//!
//! `stage` decides which file goes where. Descriptions and maintainer scripts are in
//! `deploy/debian`. `deploy/image/pack.sh` defines the image, because it also runs without Rust.

mod stage;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::step;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Debian has an unrelated package `pi` 1.3, which computes digits. Without an epoch, `apt upgrade`
/// would replace ours with it.
const EPOCH: u32 = 1;
const USAGE: &str = "\
Usage: cargo xtask package [--bin-dir DIR] [--out DIR]

  --bin-dir DIR   pack the programs in DIR instead of making a release build
  --out DIR       where the packages go; default: target/packages";

/// Builds the programs, unless `--bin-dir` names them, and packs them.
///
/// # Errors
/// An option is invalid, a program or tool is missing, or a step failed.
pub fn run(args: &[String]) -> Result<()> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return Ok(());
    }
    let Options { bin_dir, out } = Options::parse(args)?;
    let is_debian = step::on_path("dpkg-deb");
    ensure!(
        !is_debian || step::on_path("dpkg-shlibdeps"),
        "dpkg-shlibdeps is missing. Install it with: sudo apt-get install dpkg-dev"
    );
    let out = out.map_or_else(|| step::bin_dir("packages"), Ok)?;
    let work = Work::new(&out)?;
    let programs = bin_dir.map_or_else(build, Ok)?;

    eprintln!("\n==> collect programs, man pages and documents");
    stage::client(&programs, &work.dir.join("pi/usr"))?;
    stage::servers(&programs, &work.dir.join("pi-secrets/usr"))?;
    let mut files = Vec::new();
    if is_debian {
        files.extend([work.deb("pi")?, work.deb("pi-secrets")?]);
    } else {
        eprintln!("dpkg-deb is not installed: making no Debian packages");
    }
    files.extend([work.tarball()?, work.image(&programs)?]);
    for chart in stage::charts(&work.dir.join("charts"))? {
        files.push(work.chart(&chart)?);
    }
    write(&work.dir.join("SHA256SUMS"), step::output(work.command("sha256sum").args(&files))?)?;
    files.push("SHA256SUMS".to_owned());

    eprintln!("\nHow to install these files: docs/install.md");
    for file in files {
        fs::rename(work.dir.join(&file), out.join(&file))?;
        println!("{}", out.join(file).display());
    }
    Ok(())
}

#[derive(Default)]
struct Options {
    bin_dir: Option<PathBuf>,
    out: Option<PathBuf>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            let (name, value) = arg.split_once('=').unwrap_or_else(|| (arg, args.next().unwrap_or_default()));
            let option = match name {
                "--bin-dir" => &mut options.bin_dir,
                "--out" => &mut options.out,
                _ => bail!("unknown option {name:?}\n\n{USAGE}"),
            };
            ensure!(!value.is_empty(), "{name} needs a directory\n\n{USAGE}");
            *option = Some(std::path::absolute(value)?);
        }
        Ok(options)
    }
}

fn build() -> Result<PathBuf> {
    // Not --workspace, which would turn on features that only tests need.
    step::run("release build", &mut step::cargo(&["build", "--release", "--bins", "--locked"]))?;
    step::bin_dir("release")
}

/// A temporary directory with the file tree of each package.
struct Work {
    dir: PathBuf,
    /// The time of the last commit. All packed files get it, so equal programs give equal packages.
    time: String,
}

impl Drop for Work {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Work {
    fn new(out: &Path) -> Result<Self> {
        let time = git(&["log", "-1", "--no-show-signature", "--format=%ct"])?;
        let dir = out.join(format!(".work-{}", std::process::id()));
        fs::create_dir_all(out)
            .and_then(|()| fs::create_dir(&dir))
            .with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self { dir, time })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env("SOURCE_DATE_EPOCH", &self.time);
        command
    }

    /// Makes the modes in a tree independent of the builder's umask.
    fn set_modes(&self, tree: &str) -> Result<()> {
        step::output(self.command("chmod").args(["-R", "u=rwX,go=rX,a-s", tree])).map(drop)
    }

    /// Makes one Debian package, and returns its file name.
    fn deb(&self, package: &str) -> Result<String> {
        let tree = self.dir.join(package);
        let files = text(Command::new("find").args(["usr", "-type", "f"]).current_dir(&tree))?;
        let mut files: Vec<&str> = files.lines().collect();
        files.sort_unstable();
        let mut kibibytes = 0;
        for file in &files {
            kibibytes += fs::metadata(tree.join(file))?.len().div_ceil(1024);
        }

        // dpkg-shlibdeps requires this file, even if it is empty.
        write(&self.dir.join("debian/control"), "")?;
        let programs = files.iter().filter(|file| file.starts_with("usr/bin/")).map(|file| tree.join(file));
        let libraries = text(self.command("dpkg-shlibdeps").arg("-O").args(programs))?;
        let architecture = text(Command::new("dpkg").arg("--print-architecture"))?;
        // For dpkg, 1.0.0~rc.1 is earlier than 1.0.0, and 1.0.0-rc.1 is later.
        let version = VERSION.replace('-', "~");

        let meta = tree.join("DEBIAN");
        step::output(
            self.command("cp").arg("-r").arg(step::root().join("deploy/debian").join(package)).arg(&meta),
        )?;
        let control = fs::read_to_string(meta.join("control"))?
            .replace("@VERSION@", &format!("{EPOCH}:{version}"))
            .replace("@ARCHITECTURE@", &architecture)
            .replace("@SIZE@", &kibibytes.to_string())
            .replace("@LIBRARIES@", libraries.trim_start_matches("shlibs:Depends="));
        write(&meta.join("control"), control)?;
        write(&meta.join("md5sums"), step::output(Command::new("md5sum").args(&files).current_dir(&tree))?)?;
        self.set_modes(package)?;

        let file = format!("{package}_{version}_{architecture}.deb");
        let mut pack = self.command("dpkg-deb");
        pack.args(["--root-owner-group", "--build", package, &file]).stdout(std::io::stderr());
        step::run(&format!("compress {file}"), &mut pack)?;
        Ok(file)
    }

    /// Merges both trees into a tarball for `/usr/local`, and returns its file name.
    fn tarball(&self) -> Result<String> {
        let name = format!("pi-secrets-{VERSION}-linux-{}", std::env::consts::ARCH);
        fs::rename(self.dir.join("pi-secrets/usr"), self.dir.join(&name))?;
        step::output(self.command("cp").args(["-r", "--link", "pi/usr/.", &name]))?;
        stage::adapt_to_usr_local(&self.dir.join(&name))?;
        let file = format!("{name}.tar.gz");
        self.compress(".", &name, &file)?;
        Ok(file)
    }

    /// Makes the image's OCI archive, and returns its file name.
    fn image(&self, programs: &Path) -> Result<String> {
        let file = format!("pi-secrets-{VERSION}-linux-{}.oci.tar", std::env::consts::ARCH);
        let mut pack = self.command("sh");
        pack.arg(step::root().join("deploy/image/pack.sh")).arg(programs);
        step::run(&format!("pack {file}"), pack.args(["pi-secrets", VERSION, &file]))?;
        Ok(file)
    }

    /// Packs a chart in the format of `helm package`, and returns its file name.
    fn chart(&self, name: &str) -> Result<String> {
        let file = format!("{name}-{VERSION}.tgz");
        self.compress("charts", name, &file)?;
        Ok(file)
    }

    /// Packs the directory `parent/tree` into `file`, without this machine's users, times or umask.
    fn compress(&self, parent: &str, tree: &str, file: &str) -> Result<()> {
        self.set_modes(&format!("{parent}/{tree}"))?;
        let mut tar = self.command("tar");
        tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
        tar.args([&format!("--mtime=@{}", self.time), "-czf", file, "-C", parent, tree]);
        step::run(&format!("compress {file}"), &mut tar)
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
