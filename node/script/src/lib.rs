//! The Lua 5.1 sandbox that runs Redis scripts.
//!
//! An [`Engine`] runs a [`Script`] within [`Limits`], and sends the script's commands to a [`Host`]. The crate
//! knows no command and no protocol. `docs/internals/programs.md` explains the sandbox and its limits.
//!
//! * `engine.rs` owns the Lua state, and `compile.rs` compiles scripts.
//! * `sandbox.lua` builds the environment that scripts see, and `library/` has the functions written in Rust.
//! * `functions.rs` and `functions.lua` add the libraries of functions that FCALL calls.
//! * `bridge.rs` passes calls to the host, and `convert.rs` converts replies in both directions.
//! * `context.rs` enforces the limits of a run, and `errors.rs` produces Redis's error texts.
//! * `../build/` compiles Lua itself, with changes that make it count its work.

mod bridge;
mod compile;
mod context;
mod convert;
mod engine;
mod errors;
mod functions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod host;
mod library;
mod number;
mod pattern;
mod script;
#[cfg(test)]
mod tests;

pub use compile::CODE_BYTES_MAX;
pub use context::{Budget, KillSwitch, Limits, Stop};
pub use engine::{CompileError, Engine};
pub use errors::one_line;
pub use functions::{LibrarySource, RegisteredFunction};
pub use host::{CommandArguments, Host, Interrupted, Value};
pub use number::format_double;
pub use script::Script;
