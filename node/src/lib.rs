//! The product: state machines, routing, gateways, CLI, metrics around multiraft. The binary is `main.rs`.
//! `kv` is pure: no tokio, redb, clock or rng. `service` is the seam between gateways and the cluster.

mod admin;
pub mod apply;
pub mod audit;
pub mod balance;
pub mod cli;
mod cluster;
pub mod descriptor;
mod encoding;
pub mod exit;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gateway;
pub mod health;
pub mod kv;
mod log;
pub mod merge;
pub mod meta;
pub mod metrics;
pub mod options;
pub mod pace;
pub mod ranges;
pub mod requests;
pub mod service;
pub mod slow;
pub mod split;
pub mod stages;
pub mod start;
pub mod top;
pub mod trust;
pub mod view;

/// What the program was built from (`build.rs`).
const COMMIT: &str = env!("BUILT_FROM");
