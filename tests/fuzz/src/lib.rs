//! Fuzz targets for every decoder of untrusted bytes ([`targets`]).
//!
//! A target must not panic, overflow or hang, and must round-trip where its format promises that.
//! The program `pi-fuzz` runs a target under libFuzzer. The tests replay its seeds and the files in
//! `corpus/TARGET/`, without libFuzzer. A file named `regression-…` was a finding.
//!
//! [`cost`] is a second search, for valid inputs that take long.

pub mod cost;
pub mod target;
pub mod targets;
