//! The entry point of the `flotilla` binary. The commands are in `flotilla-cli`.
//!
//! Only this crate embeds the source commit, so a new commit rebuilds nothing else.

use std::process::ExitCode;

/// Uses mimalloc, because the system allocator took a third of the CPU time per put with 1,000 clients.
/// jemalloc is not faster. mimalloc requests transparent huge pages, which take more memory, but speed up nodes
/// with many ranges.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    flotilla_config::build::set_commit(env!("BUILT_FROM"));
    flotilla_cli::main()
}
