//! The parts that the two services of this example share: a SQLite store for the Raft log, an HTTP
//! transport, and the code that starts a node on them. `README.md` shows how to run the services.

pub mod service;
pub mod store;
pub mod transport;
