//! The platforms of packages, and the tools that build and run programs for each.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::step::{self, text};

/// The packages of `pi` and the plugins.
pub const CLIENT_PACKAGES: [&str; 2] = ["pi-cli", "pi-plugins"];

/// What to build and pack.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Contents {
    #[default]
    Everything,
    Clients,
}

impl Contents {
    /// Cargo's options that select the packages. The default is all of `crates`; `--workspace`
    /// would turn on features that only tests need.
    pub fn packages(self) -> Vec<String> {
        match self {
            Self::Everything => Vec::new(),
            Self::Clients => CLIENT_PACKAGES.map(|name| format!("--package={name}")).into(),
        }
    }
}

/// An operating system on one architecture.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The name that `--target`, Debian and images use.
    pub name: &'static str,
    /// The name that Rust uses.
    pub triple: &'static str,
    /// The architecture, as Rust and gcc name it.
    pub cpu: &'static str,
    /// The operating system, as Rust names it.
    os: &'static str,
}

impl Target {
    const AMD64: Self =
        Self { name: "amd64", triple: "x86_64-unknown-linux-gnu", cpu: "x86_64", os: "linux" };
    pub const ARM64: Self =
        Self { name: "arm64", triple: "aarch64-unknown-linux-gnu", cpu: "aarch64", os: "linux" };
    pub const MACOS: Self =
        Self { name: "macos", triple: "aarch64-apple-darwin", cpu: "aarch64", os: "macos" };
    const ALL: [Self; 3] = [Self::AMD64, Self::ARM64, Self::MACOS];

    /// Accepts a target's name, its triple, and the architecture of a Linux.
    pub fn parse(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|it| [it.name, it.triple, it.cpu].contains(&name));
        found.with_context(|| format!("unknown target {name:?}. The targets are amd64, arm64 and macos"))
    }

    /// This machine.
    pub fn native() -> Result<Self> {
        let found = Self::ALL.into_iter().find(|target| target.is_native());
        found.context("this machine is neither Linux on amd64 or arm64, nor a Mac with Apple silicon")
    }

    pub fn is_native(self) -> bool {
        (self.os, self.cpu) == (std::env::consts::OS, std::env::consts::ARCH)
    }

    pub fn is_linux(self) -> bool {
        self.os == "linux"
    }

    /// The end of file names: `linux-x86_64`.
    pub fn platform(self) -> String {
        format!("{}-{}", self.os, self.cpu)
    }

    /// The name of gcc, g++ or strip for this target.
    pub fn tool(self, name: &str) -> String {
        if self.is_native() { name.to_owned() } else { format!("{}-linux-gnu-{name}", self.cpu) }
    }

    /// The file that gcc links for `name`, such as `libc.a`. Returns `name` if gcc has none.
    pub fn library(self, name: &str) -> Result<PathBuf> {
        Ok(text(Command::new(self.tool("gcc")).arg(format!("-print-file-name={name}")))?.into())
    }

    /// The words before a program's path that start it on this machine.
    pub fn launcher(self) -> Vec<String> {
        if self.is_native() {
            return Vec::new();
        }
        vec![format!("qemu-{}-static", self.cpu), "-L".to_owned(), format!("/usr/{}-linux-gnu", self.cpu)]
    }

    /// A command that starts `program` on this machine.
    pub fn command(self, program: &Path) -> Command {
        let mut command = Command::new("env");
        command.args(self.launcher()).arg(program);
        command
    }

    /// Fails unless `program` was built for this target.
    pub fn check(self, program: &Path) -> Result<()> {
        let path = program.display();
        ensure!(program.is_file(), "{path} does not exist. Leave out --bin-dir to build all programs");

        // The header of ELF ends with the architecture, and that of Mach-O begins with it.
        let mut header = Vec::new();
        File::open(program)?.take(20).read_to_end(&mut header)?;
        let (start, end, platform): (&[u8], &[u8], _) = match self {
            Self::AMD64 => (b"\x7fELF", b"\x3e\0", "Linux on amd64"),
            Self::ARM64 => (b"\x7fELF", b"\xb7\0", "Linux on arm64"),
            _ => (b"\xcf\xfa\xed\xfe\x0c\0\0\x01", b"", "macOS on Apple silicon"),
        };
        ensure!(
            header.starts_with(start) && header.ends_with(end),
            "{path} is not a program for {platform}. Name its platform with --target, or leave out --bin-dir"
        );
        Ok(())
    }

    /// Fails unless this machine can pack and start this target's programs.
    pub fn require_tools(self, contents: Contents) -> Result<()> {
        if !self.is_linux() {
            ensure!(contents == Contents::Clients, "macOS has only the clients. Add --clients");
            return Ok(());
        }

        let Some(emulator) = self.launcher().into_iter().next() else { return Ok(()) };
        let needed = match contents {
            Contents::Clients => vec![self.tool("gcc")],
            Contents::Everything => vec![self.tool("g++"), emulator],
        };
        for tool in needed {
            ensure!(
                step::on_path(&tool),
                "{tool} is missing. Install it with: sudo apt-get install g++-{}-linux-gnu qemu-user-static",
                self.cpu.replace('_', "-")
            );
        }
        Ok(())
    }

    /// The command of a release build.
    pub fn build_command(self, contents: Contents) -> Command {
        let mut build = step::cargo(&["build", "--release", "--bins", "--locked"]);
        build.args(contents.packages());
        if !self.is_native() {
            let linker = format!("--config=target.{}.linker={:?}", self.triple, self.tool("gcc"));
            build.args(["--target", self.triple, &linker]);
        }
        build
    }

    /// The directory of the programs that [`Self::build_command`] builds.
    pub fn release_dir(self) -> Result<PathBuf> {
        Ok(step::target_dir()?.join(if self.is_native() { "" } else { self.triple }).join("release"))
    }
}
