//! Everything that tests Flotilla from outside its crates: the simulator, clusters of real processes, tidy.
//! A crate that is never published and that nothing depends on.

pub mod cluster;
pub mod decoders;
mod guide;
pub mod history;
pub mod kill_test;
pub mod proxy;
pub mod sim;

#[cfg(test)]
mod tidy;
