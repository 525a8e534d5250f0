//! The tools that test Flotilla from outside its crates: the simulator, clusters of real processes, the
//! history checker and the tidy rules. This crate is never published.

pub mod cluster;
pub mod decoders;
mod guide;
pub mod history;
pub mod kill_test;
pub mod library_kill_test;
pub mod proxy;
pub mod sim;

#[cfg(test)]
mod tidy;
