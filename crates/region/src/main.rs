//! The `pi-region` binary. The command line is implemented in the library.

use std::process::ExitCode;

/// Overrides malloc, so RocksDB uses it too. With the system allocator, a leader spends a fifth of
/// its time on allocation (`docs/benchmarks.md`).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    pi_region::cli::main()
}
