//! Compiles the C libraries in `preload/`, and starts programs with them in `LD_PRELOAD`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::run;

/// Names the C compiler for programs that run in an emulator. See `xtask/src/cross.rs`.
const CROSS_COMPILER: &str = "PI_TEST_CROSS_CC";

/// The credential plugins, for [`slow_clock`].
pub const PLUGINS: [&str; 2] = ["docker-credential-pi", "pi-credential-provider"];
/// About as much as `cargo xtask search --busy` slows down a program.
const SLOWDOWN: u32 = 5;

/// Writes `kernel.c`'s library into `dir`, and returns its path. It moves the wall clock by
/// `seconds`, unless [`Kernels`](crate::kernel::Kernels) controls it.
pub fn shifted_clock(dir: &Path, seconds: i64) -> Result<PathBuf> {
    compile(dir, "kernel", include_str!("preload/kernel.c"), &[format!("-DCLOCK_AHEAD_S={seconds}")])
}

/// Writes a library into `dir` that makes every timer of `programs` last five times as long, and
/// returns its path. A test uses it where a busy machine could miss a fixed timeout of a client.
pub fn slow_clock(dir: &Path, programs: &[&str]) -> Result<PathBuf> {
    let names = Vec::from_iter(programs.iter().map(|name| format!("{name:?}"))).join(",");
    let options = [format!("-DSLOWDOWN={SLOWDOWN}"), format!("-DPROGRAMS={names}")];
    compile(dir, "slow_clock", include_str!("preload/slow_clock.c"), &options)
}

/// Writes a library into `dir` that stops the timers of `program` while the machine pauses, and
/// returns its path. It does for a child process what [`ignore_pauses`](crate::ignore_pauses) does
/// for the test's own runtime.
pub fn without_pauses(dir: &Path, program: &str) -> Result<PathBuf> {
    let options = [format!("-DPROGRAM={program:?}"), "-pthread".to_owned()];
    compile(dir, "without_pauses", include_str!("preload/without_pauses.c"), &options)
}

/// Writes a library into `dir` that moves a cluster's ports to another base. Returns its path.
pub fn moved_ports(dir: &Path, from: u16, to: u16) -> Result<PathBuf> {
    compile(dir, "ports", include_str!("preload/ports.c"), &[format!("-DFROM={from}"), format!("-DTO={to}")])
}

/// Writes a library into `dir` that calls `free` before any other library starts. Returns its path.
pub fn early_free(dir: &Path) -> Result<PathBuf> {
    compile(dir, "early_free", include_str!("preload/early_free.c"), &["-Wl,-z,initfirst".to_owned()])
}

fn compile(dir: &Path, name: &str, code: &str, options: &[String]) -> Result<PathBuf> {
    let source = dir.join(format!("{name}.c"));
    let library = source.with_extension("so");
    fs::write(&source, code)?;

    let build = |compiler: &str, output: &Path| {
        let mut compiler = Command::new(compiler);
        compiler.args(["-O2", "-shared", "-fPIC"]).args(options);
        run(compiler.arg("-o").arg(output).arg(&source).arg("-ldl"))
    };
    build("cc", &library)?;
    if let Ok(compiler) = std::env::var(CROSS_COMPILER) {
        build(&compiler, &source.with_extension("cross.so"))?;
    }
    Ok(library)
}

/// Writes a script beside `library`, and returns its path. The script runs the shell commands
/// `setup`, and then `program` with the library preloaded.
pub fn wrapper(library: &Path, program: &Path, setup: &str) -> Result<PathBuf> {
    let wrapper = library.with_file_name(program.file_name().unwrap_or_default());
    let (library, program) = (library.display(), program.display());
    let script = format!("#!/bin/sh\n{setup}LD_PRELOAD='{library}':$LD_PRELOAD exec '{program}' \"$@\"\n");

    // A child process writes the script. If this process held it open while another test forks,
    // executing it would fail with ETXTBSY.
    run(Command::new("sh").args(["-c", r#"printf %s "$0" >"$1" && chmod 700 "$1""#, &script]).arg(&wrapper))?;
    Ok(wrapper)
}
