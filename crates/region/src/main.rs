//! The `pi-region` binary. The command line is implemented in the library.

use std::process::ExitCode;

/// Overrides malloc, so RocksDB uses it too. The system allocator needs more CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    pi_region::cli::main()
}
