//! Compiles `/proto` with protox (no `protoc` needed) into clients, servers and the file descriptor set.

use std::path::Path;

use anyhow::Context;
use tonic_prost_build::FileDescriptorSet;

const FILES: [&str; 10] = [
    "pi/secrets/v1/secrets.proto",
    "pi/pods/v1/pods.proto",
    "pi/nodes/v1/nodes.proto",
    "pi/regions/v1/regions.proto",
    "pi/admin/v1/admin.proto",
    "pi/admin/v1/credentials.proto",
    "pi/admin/v1/keys.proto",
    "pi/admin/v1/members.proto",
    "pi/raft/v1/log.proto",
    "pi/raft/v1/raft.proto",
];

/// Messages whose bytes must not reach a log line: `src/redact.rs` implements `Debug` for each and for its oneofs.
const REDACTED: [&str; 16] = [
    "pi.secrets.v1.CreateRequest",
    "pi.secrets.v1.UpdateRequest",
    "pi.secrets.v1.AccessResponse",
    "pi.secrets.v1.AccessImageResponse",
    "pi.pods.v1.CreateRequest",
    "pi.pods.v1.Pod",
    "pi.raft.v1.CreatePod",
    "pi.raft.v1.SealedPayload",
    "pi.raft.v1.PutSeed",
    "pi.raft.v1.WrappedSeed",
    "pi.raft.v1.Entry",
    "pi.raft.v1.AppendRequest",
    "pi.raft.v1.SnapshotFrame.Chunk",
    "pi.raft.v1.RelayRequest",
    "pi.raft.v1.RelayHeader",
    "pi.raft.v1.RelayAnswer",
];

/// `google.protobuf.MethodOptions.IdempotencyLevel`.
const NO_SIDE_EFFECTS: i32 = 1;

fn main() -> anyhow::Result<()> {
    // Asked at run time: checkouts that share a target directory share this compiled script too.
    let manifest = std::env::var("CARGO_MANIFEST_DIR").context("CARGO_MANIFEST_DIR is set by cargo")?;
    let root = Path::new(&manifest).join("../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    println!("cargo::rerun-if-changed=build.rs");

    let mut compiler = protox::Compiler::new([&root]).context("opening /proto")?;
    // Source info carries the comments into the generated code; imports make the set complete for reflection.
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(FILES).context("compiling /proto")?;
    let out = std::env::var("OUT_DIR").context("OUT_DIR is set by cargo")?;
    std::fs::write(Path::new(&out).join("descriptors.bin"), compiler.encode_file_descriptor_set())
        .context("writing the file descriptor set")?;

    let set = compiler.file_descriptor_set();
    let mut reads: Vec<String> = Vec::new();
    for file in &set.file {
        for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |m| (it, m))) {
            let level = method.options.as_ref().and_then(|options| options.idempotency_level);
            if level == Some(NO_SIDE_EFFECTS) {
                reads.push(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
            }
        }
    }
    reads.sort_unstable();
    std::fs::write(Path::new(&out).join("reads.rs"), format!("&{reads:?}"))
        .context("writing the list of reads")?;

    let public = set.file.iter().filter(|file| is_public(file.package()));
    let services =
        public.flat_map(|file| file.service.iter().map(|it| format!("{}.{}", file.package(), it.name())));
    std::fs::write(Path::new(&out).join("services.rs"), format!("&{:?}", services.collect::<Vec<_>>()))
        .context("writing the list of public services")?;

    std::fs::write(Path::new(&out).join("unary.rs"), unary(&set))
        .context("writing the list of unary methods")?;

    tonic_prost_build::configure()
        .btree_map(".")
        // Log entries and snapshot chunks are slices of the received frame, not copies of it.
        .bytes(".pi.raft.v1")
        .skip_debug(REDACTED)
        .compile_fds(set)
        .context("generating code from /proto")?;
    Ok(())
}

/// Whether clients may call a package's services through a gateway.
fn is_public(package: &str) -> bool {
    package.starts_with("pi.") && package != "pi.raft.v1"
}

/// Source for `src/unary.rs`: the unary methods of each service for users.
fn unary(set: &FileDescriptorSet) -> String {
    let mut source = String::new();
    for file in set.file.iter().filter(|file| is_public(file.package())) {
        let module = file.package().trim_start_matches("pi.").replace('.', "::");
        for service in &file.service {
            let (name, snake) = (service.name(), snake_case(service.name()));
            source += &format!(
                "/// The unary methods of `{package}.{name}`.\n\
                 pub fn {snake}<T: crate::{module}::{snake}_server::{name}>(service: &Arc<T>) -> Vec<Method> {{\n    vec![\n",
                package = file.package(),
            );
            for method in service.method.iter().filter(|it| !it.client_streaming() && !it.server_streaming())
            {
                source += &format!(
                    "        Method::new(\"/{package}.{name}/{method}\", service, |service, request| service.{call}(request)),\n",
                    package = file.package(),
                    method = method.name(),
                    call = snake_case(method.name()),
                );
            }
            source += "    ]\n}\n";
        }
    }
    source
}

/// `SetQuota` to `set_quota`, as tonic names what it generates.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
