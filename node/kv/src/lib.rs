//! The key-value state machine of one group: commands, queries, answers, expiry. Pure: no tokio, redb, clock or rng.
//! It sees a group's rows through `State`, time as the stamps that entries and reads carry, and nothing else.
//!
//! Rows of a group (first byte): `0x00` the group's own rows (clock, counters), `0x01` the index of deadlines,
//! `0x10` user keys, `0x11` answers of commands that take effect once. User keys may hold any bytes. The first two belong to the
//! group, the others to its key span.

pub mod answer;
mod apply;
pub mod clock_repair;
mod command;
mod encoding;
pub mod feature_level;
pub mod growth;
pub mod info;
mod keyspace;
pub mod limits;
mod operands;
pub mod pending;
pub mod prefetch;
pub mod query;
pub mod record;
pub mod touched;
mod txn;
mod types;

pub use answer::{Answer, Failure};
pub use command::Command;
pub use encoding::{Slice, Undecodable, key_in};
pub use growth::growth;
pub use keyspace::applier::Applier;
pub use keyspace::span::Span;
pub use keyspace::split::Inherited;
pub use keyspace::state::{RangeStats, State, clock, next_expiry, range_stats};
pub use keyspace::tag::tag;
pub use keyspace::{glob, span, split, state, tag};
pub use operands::{Lifetime, Mark, Operation, Step, Watched};
pub use query::expiring::Expiring;
pub use query::multi_get::MultiGet;
pub use query::{Query, Scan, evaluate, evaluate_within};
pub use touched::{Touch, Touched};
pub use types::keys::{ExpireCondition, KeyCommand};
pub use types::string::{BitOperation, Condition, Expect, StringCommand, float, number};

#[cfg(test)]
mod bounds_tests;
#[cfg(test)]
mod split_tests;
#[cfg(test)]
mod tests;
