//! The `pi` binary. Everything is in the library.

fn main() -> std::process::ExitCode {
    pi_cli::main(std::env::args_os())
}
