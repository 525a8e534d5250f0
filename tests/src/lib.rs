//! The tools that test Flotilla from outside its crates: clusters of real processes, the kill tests, the
//! list of decoders and the tidy rules. This crate is never published.

pub mod cluster;
pub mod decoders;
mod guide;
pub mod kill_test;
pub mod library_kill_test;
pub mod proxy;

#[cfg(test)]
mod tidy;
