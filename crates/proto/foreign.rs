//! Compiles a third-party protocol (`/proto/cri`, `/proto/kms`) with protox. The build scripts of
//! `pi-kubelet` and `pi-seal` include this file.

use std::path::Path;

use anyhow::Context;

/// Generates code for `file`, a path in `/proto`. Messages in `redacted` get no derived `Debug`;
/// the crate must implement one that hides their secrets.
pub fn compile(file: &str, redacted: &[&str]) -> anyhow::Result<()> {
    // Not `env!`: checkouts that share a target directory also share this compiled script.
    let manifest = std::env::var("CARGO_MANIFEST_DIR").context("CARGO_MANIFEST_DIR is set by cargo")?;
    let crates = Path::new(&manifest).join("..");
    let root = crates.join("../proto");
    for input in [root.join(file), crates.join("proto/foreign.rs"), "build.rs".into()] {
        println!("cargo::rerun-if-changed={}", input.display());
    }
    let mut compiler = protox::Compiler::new([&root]).context("opening /proto")?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files([file]).with_context(|| format!("compiling /proto/{file}"))?;
    tonic_prost_build::configure()
        .btree_map(".")
        .skip_debug(redacted)
        .compile_fds(compiler.file_descriptor_set())
        .with_context(|| format!("generating code from /proto/{file}"))
}
