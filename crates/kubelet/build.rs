//! Compiles `/proto/cri/v1/images.proto`, the protocol of container runtimes.

#[path = "../proto/foreign.rs"]
mod foreign;

/// Messages that carry a password. `src/pull/cri/wire.rs` gives them a `Debug` that omits it.
const REDACTED: [&str; 2] = ["runtime.v1.AuthConfig", "runtime.v1.PullImageRequest"];

fn main() -> anyhow::Result<()> {
    foreign::compile("cri/v1/images.proto", &REDACTED)
}
