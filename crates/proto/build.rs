//! Compiles `/proto` with protox (no `protoc` needed) into clients, servers and the file descriptor
//! set.

use std::path::Path;

use anyhow::Context;

const FILES: &[&str] = &[
    "pi/errors/v1/errors.proto",
    "pi/secrets/v1/secrets.proto",
    "pi/secrets/v1/readers.proto",
    "pi/secrets/v1/audit.proto",
    "pi/pods/v1/pods.proto",
    "pi/nodes/v1/nodes.proto",
    "pi/regions/v1/regions.proto",
    "pi/admin/v1/admin.proto",
    "pi/admin/v1/credentials.proto",
    "pi/admin/v1/dry_runs.proto",
    "pi/admin/v1/keys.proto",
    "pi/admin/v1/members.proto",
    "pi/admin/v1/tenants.proto",
    "pi/raft/v1/log.proto",
    "pi/raft/v1/raft.proto",
];

/// Messages whose content must not be logged. `src/redact.rs` implements their `Debug`.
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
    // Not `env!`: checkouts that share a target directory also share this compiled script.
    let manifest = std::env::var("CARGO_MANIFEST_DIR").context("CARGO_MANIFEST_DIR is set by cargo")?;
    let root = Path::new(&manifest).join("../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    println!("cargo::rerun-if-changed=build.rs");

    let mut compiler = protox::Compiler::new([&root]).context("opening /proto")?;
    // Source info carries the comments into the generated code. Reflection needs the imports.
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(FILES).context("compiling /proto")?;
    let out = std::env::var("OUT_DIR").context("OUT_DIR is set by cargo")?;
    let set = compiler.file_descriptor_set();
    let (mut reads, mut unary_paths) = (Vec::new(), Vec::new());
    let (mut services, mut unary) = (Vec::new(), String::new());
    for (package, service) in set.file.iter().flat_map(|it| it.service.iter().map(|s| (it.package(), s))) {
        let name = format!("{package}.{}", service.name());
        for method in &service.method {
            if method.options.as_ref().and_then(|it| it.idempotency_level) == Some(NO_SIDE_EFFECTS) {
                reads.push(format!("/{name}/{}", method.name()));
            }
        }
        // Clients may call all other packages through a gateway.
        if package != "pi.raft.v1" {
            let methods = service.method.iter().filter(|it| !it.client_streaming() && !it.server_streaming());
            unary_paths.extend(methods.clone().map(|it| format!("/{name}/{}", it.name())));
            unary += &unary_methods(package, service.name(), methods.map(|it| it.name()));
            services.push(name);
        }
    }
    reads.sort_unstable();
    unary_paths.sort_unstable();
    for (file, content) in [
        ("descriptors.bin", compiler.encode_file_descriptor_set()),
        ("reads.rs", format!("&{reads:?}").into()),
        ("services.rs", format!("&{services:?}").into()),
        ("unary.rs", unary.into()),
        ("unary_paths.rs", format!("&{unary_paths:?}").into()),
    ] {
        std::fs::write(Path::new(&out).join(file), content).with_context(|| format!("writing {file}"))?;
    }

    tonic_prost_build::configure()
        .btree_map(".")
        // Log entries and snapshot chunks are slices of the received frame, not copies of it.
        .bytes(".pi.raft.v1")
        .extern_path(".pi.errors.v1.NoDetails", "()")
        .skip_debug(REDACTED)
        .compile_fds(set)
        .context("generating code from /proto")
}

/// Source for `src/unary.rs`: a function that lists the unary methods of one service.
fn unary_methods<'a>(package: &str, service: &str, methods: impl Iterator<Item = &'a str>) -> String {
    let (module, snake) = (package.trim_start_matches("pi.").replace('.', "::"), snake_case(service));
    let mut source = format!(
        "/// The unary methods of `{package}.{service}`.\n\
         pub fn {snake}<T: crate::{module}::{snake}_server::{service}>(service: &Arc<T>) -> Vec<Method> {{\n\
         vec![\n"
    );
    for method in methods {
        let (path, call) = (format!("/{package}.{service}/{method}"), snake_case(method));
        source += &format!("Method::new({path:?}, service, |service, request| service.{call}(request)),\n");
    }
    source + "]\n}\n"
}

/// Converts `SetQuota` to `set_quota`, to match the names that tonic generates.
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
