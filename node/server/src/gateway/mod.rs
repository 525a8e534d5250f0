//! The protocols through which clients access a node.
//!
//! * `http` serves metrics and health checks, and `page` serves the web page.
//! * `tls` performs the handshakes of the Redis and HTTP ports.
//!
//! The Redis gateway is the crate `flotilla-resp`, and the native gateway is in `flotilla-engine`.

pub mod http;
pub mod page;
pub mod tls;
