//! Reads a running Redis or Valkey, which is the *source* of a move.
//!
//! A source consists of *shards*: one server, or the primaries of a Redis Cluster (`topology.rs`). Its keys
//! can be read in two ways, and the first is used whenever the source accepts it:
//!
//! | | Snapshot | Later changes |
//! |---|---|---|
//! | As a replica | PSYNC (`replication.rs`) | The stream of commands, which is exact. |
//! | As a client | SCAN and DUMP (`keys.rs`) | Keyspace notifications (`notifications.rs`), which can be lost. |
//!
//! Either snapshot is stored as RDB files (`snapshot.rs`), so the import checks and writes both alike.
//!
//! All functions of this module block the thread. An error of the kind `CannotConnect` is transient.

mod address;
mod connection;
mod databases;
mod expirations;
mod guard;
mod keys;
mod libraries;
mod link;
mod notifications;
mod replication;
mod reply;
mod snapshot;
mod survey;
mod tls;
mod topology;
mod x509v1;

pub use address::Server;
pub(crate) use connection::{SILENCE_MAX, SourceConnection};
pub(crate) use expirations::Expirations;
pub(crate) use keys::{DumpedValue, KeyCount, KeyReader, ScanCursor};
pub(crate) use notifications::{ObservedWrites, Subscription};
pub(crate) use replication::StreamPosition;
pub use survey::SourceSurvey;
pub use tls::TlsOptions;
pub use topology::Source;
pub(crate) use topology::{Shard, Slots};

use flotilla_backup::{Error, ErrorKind};
use std::io;

/// The key into which ElastiCache keeps writing the time. It is copied once, and its changes are ignored,
/// because they never stop.
pub(crate) const HEARTBEAT_KEY: &str = "ElastiCacheMasterReplicationTimestamp";

/// Returns the error for a failed `action` on a local file.
pub(crate) fn cannot(action: &str, error: &io::Error) -> Error {
    let message = format!("cannot {action}: {error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::new(ErrorKind::Conflict, message)
            .with_hint("free some space there, and repeat the command"),
        _ => Error::new(ErrorKind::Io, message),
    }
}

/// Decodes `bytes` as a reply, as the nodes of a Redis Cluster and as a certificate. Returns `true` if they
/// are one of these.
#[cfg(feature = "fuzzing")]
pub(crate) fn decode_reply(bytes: &[u8]) -> bool {
    let nodes = str::from_utf8(bytes).ok().and_then(topology::parse_nodes);
    reply::read(&mut &bytes[..]).is_ok()
        || nodes.is_some_and(|nodes| !nodes.is_empty())
        || x509v1::V1Certificate::parse(&bytes.into()).is_some()
}
