//! The native Flotilla client: one QUIC connection with mutual TLS carries many outstanding requests. It reconnects
//! by itself, to another endpoint if need be, and never guesses: a write whose answer was lost is [`Error::Unknown`].
//! With [`ClientOptions::exactly_once`] it finds out instead: it sends the write again, which takes effect once.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use flotilla_client::{Client, ClientOptions, Tls};
//! let tls = Tls::from_files("ca.crt".as_ref(), "client.crt".as_ref(), "client.key".as_ref())?;
//! let client = Client::connect(ClientOptions::new(["127.0.0.1:7400"], tls)).await?;
//! client.put(b"greeting", b"hello").await?;
//! let found = client.get(b"greeting").await?;
//! assert_eq!(found.map(|found| found.value), Some("hello".into()));
//! # Ok(()) }
//! ```
//!
//! [`Client`] has all calls, [`Pool`] sends each key to the node that leads its range, and [`blocking::Client`] needs no runtime.

pub mod blocking;
mod client;
mod counters;
mod dial;
mod error;
mod expiry;
mod frames;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod limits;
mod link;
mod many;
mod pool;
pub mod protocol;
pub mod ranges;
mod rows;
mod session;
mod tls;
mod via;

pub use client::{Client, ClientOptions, Condition, Found, Page, Swapped, Write};
pub use error::{ConnectCause, ConnectError, Error, Incomplete};
pub use expiry::Ttl;
pub use pool::Pool;
pub use protocol::{
    AuditRow, AuditVerdict, ClockRow, ClockVerdict, LoadRow, MemberRow, NodeRow, PartRow, RangeRow, Reason,
    ReplicaRole, ReplicaRow, SplitBy, SplitOrder, SplitReport, Status,
};
pub use rows::Rows;
pub use tls::{Tls, TlsError};

/// Has the examples of the README compiled.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
