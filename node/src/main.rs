//! The entry point of the `flotilla` binary. All logic is in the library.

use std::process::ExitCode;

/// Uses mimalloc, because the system allocator took a third of the CPU time per put with 1,000 clients.
/// Neither jemalloc nor transparent huge pages are faster.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    flotilla::cli::main()
}
