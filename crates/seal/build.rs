//! Compiles `/proto/kms/v2/kms.proto`, the protocol of Kubernetes' KMS plugins.

#[path = "../proto/foreign.rs"]
mod foreign;

/// Messages that carry a plaintext seed. `src/kms/wire.rs` gives them a redacted `Debug`.
const REDACTED: [&str; 2] = ["v2.EncryptRequest", "v2.DecryptResponse"];

fn main() -> anyhow::Result<()> {
    foreign::compile("kms/v2/kms.proto", &REDACTED)
}
