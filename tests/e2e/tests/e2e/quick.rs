//! The modules of `main.rs` that have quick tests, so that `cargo xtask test` compiles no others.
//! `xtask/src/test/quick.rs` selects the tests.

mod allocator;
mod command_lines;
mod guides;
mod kubelet;
mod limits;
mod plugins;
mod pods;
mod program;
mod released;
mod settings;
mod usage;
