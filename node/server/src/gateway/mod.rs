//! The protocols through which clients access a node.
//!
//! * `native` serves the native protocol over QUIC.
//! * `http` serves metrics and health checks, and `page` serves the web page.
//! * `tls` performs the handshakes of the Redis and HTTP ports.
//!
//! The Redis gateway is the crate `flotilla-resp`.

pub mod http;
pub mod native;
pub mod page;
pub mod tls;
