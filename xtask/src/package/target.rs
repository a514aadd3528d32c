//! The architectures of packages, and the tools that build and run programs for each.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Contents, text};
use crate::step;

/// Linux with glibc on one architecture.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The name that Rust, gcc and `uname -m` use.
    pub cpu: &'static str,
    /// The name that Debian and images use.
    pub name: &'static str,
    /// The number in the header of a program.
    elf_machine: u16,
}

impl Target {
    const AMD64: Self = Self { cpu: "x86_64", name: "amd64", elf_machine: 62 };
    pub const ARM64: Self = Self { cpu: "aarch64", name: "arm64", elf_machine: 183 };

    /// Accepts both names of an architecture, and Rust's name of the target.
    pub fn parse(name: &str) -> Result<Self> {
        let has_name = |target: &Self| [target.name, target.cpu, &target.triple()].contains(&name);
        let found = [Self::AMD64, Self::ARM64].into_iter().find(has_name);
        found.with_context(|| format!("unknown target {name:?}. The targets are amd64 and arm64"))
    }

    /// This machine.
    pub fn native() -> Result<Self> {
        Self::parse(std::env::consts::ARCH)
    }

    fn is_native(self) -> bool {
        self.cpu == std::env::consts::ARCH
    }

    fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu)
    }

    /// The name of gcc, g++ or strip for this target.
    pub fn tool(self, name: &str) -> String {
        if self.is_native() { name.to_owned() } else { format!("{}-linux-gnu-{name}", self.cpu) }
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

        let mut header = Vec::new();
        File::open(program)?.take(20).read_to_end(&mut header)?;
        ensure!(
            header.starts_with(b"\x7fELF") && header.ends_with(&self.elf_machine.to_le_bytes()),
            "{path} is not a program for Linux on {}. Name its architecture with --target, or leave out --bin-dir",
            self.name
        );
        Ok(())
    }

    /// Fails unless this machine can pack and start this target's programs.
    pub fn require_tools(self, contents: Contents) -> Result<()> {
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

    /// Fails unless this machine has the libraries that [`Self::build`] needs.
    pub fn require_libraries(self, contents: Contents) -> Result<()> {
        step::require_rust_target(&self.triple())?;

        let libc = text(Command::new(self.tool("gcc")).arg("-print-file-name=libc.a"))?;
        ensure!(
            Path::new(&libc).is_file(),
            "the static C library for {} is missing. Install it with: sudo apt-get install {} \
             (Fedora and RHEL: sudo dnf install glibc-static)",
            self.name,
            if self.is_native() { "libc6-dev".to_owned() } else { format!("libc6-dev-{}-cross", self.name) }
        );

        let has_dns = step::output(Command::new("grep").args(["-q", "_nss_dns_", &libc])).is_ok();
        ensure!(
            has_dns || contents == Contents::Everything,
            "{libc} cannot resolve names. Build the clients with glibc 2.34 or later, as on Debian 12"
        );
        Ok(())
    }

    /// Makes a release build, and returns the directory of its programs.
    pub fn build(self, contents: Contents) -> Result<PathBuf> {
        // Not --workspace, which would turn on features that only tests need.
        let mut build = step::cargo(&["build", "--release", "--bins", "--locked"]);
        if contents == Contents::Clients {
            build.args(["--package=pi-cli", "--package=pi-plugins"]);
        }

        let mut dir = step::target_dir()?;
        if !self.is_native() {
            let triple = self.triple();
            let linker = format!("--config=target.{triple}.linker={:?}", self.tool("gcc"));
            build.args(["--target", &triple, &linker]);
            dir.push(triple);
        }

        step::run(&format!("release build for {}", self.name), &mut build)?;
        Ok(dir.join("release"))
    }
}
