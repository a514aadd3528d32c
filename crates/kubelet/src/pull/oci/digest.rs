//! Validates and computes OCI content digests: `sha256:…` and `sha512:…`.

use aws_lc_rs::digest::{Context, SHA256, SHA512};

/// Whether `text` is a well-formed digest with a supported algorithm.
pub(crate) fn is_digest(text: &str) -> bool {
    let Some((algorithm, hex)) = text.split_once(':') else { return false };
    matches!((algorithm, hex.len()), ("sha256", 64) | ("sha512", 128))
        && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// A hasher for the algorithm of the digest `like`. The default is SHA-256.
pub(crate) fn hasher(like: &str) -> Context {
    Context::new(if like.starts_with("sha512:") { &SHA512 } else { &SHA256 })
}

pub(crate) fn finish(hasher: Context) -> String {
    let algorithm = if hasher.algorithm() == &SHA512 { "sha512" } else { "sha256" };
    let hex: String = hasher.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{algorithm}:{hex}")
}

/// The digest of `bytes`, with the algorithm of the digest `like`.
pub(crate) fn digest(bytes: &[u8], like: &str) -> String {
    let mut hasher = hasher(like);
    hasher.update(bytes);
    finish(hasher)
}
