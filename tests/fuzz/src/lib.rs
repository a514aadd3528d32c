//! A fuzzer ([`driver`]) for every decoder of untrusted bytes ([`targets`]).
//!
//! A target must not panic, overflow or hang, and must round-trip where its format promises that.
//!
//! There is no coverage instrumentation: libFuzzer would need a sanitizer build of everything,
//! including RocksDB, and a nightly toolchain. Instead, an input is kept for mutation if the
//! decoder's outcome is new. The decoders' errors are precise, so each passed check changes it.
//!
//! `corpus/TARGET/` holds seed inputs and a `regression-…` file for each finding, and is replayed
//! first. A failure prints the seed that reproduces it.
//!
//! [`cost`] is a second search, for valid inputs that take long.

pub mod cost;
pub mod driver;
pub mod mutate;
pub mod targets;
