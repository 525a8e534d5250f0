//! The product: state machines, routing, gateways, CLI, metrics around multiraft. The binary is `main.rs`.
//! `kv` is pure: no tokio, redb, clock or rng. `service` is the seam between gateways and the cluster.

mod admin;
pub mod apply;
pub mod cli;
mod cluster;
pub mod exit;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gateway;
pub mod meta_client;
pub mod options;
pub mod range_clock;
pub mod range_ops;
pub mod ranges;
mod rejection;
pub mod requests;
mod scheduler;
pub mod start;
pub mod telemetry;
mod time;
pub mod tls;
pub mod view;

pub use flotilla_kv as kv;
pub use flotilla_meta as meta;
pub use flotilla_placement as placement;
pub use flotilla_service as service;

/// What the program was built from (`build.rs`).
const COMMIT: &str = env!("BUILT_FROM");
