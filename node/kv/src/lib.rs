//! The key-value state machine of one range: commands, queries, answers and expiry.
//!
//! A write is a [`Command`], which the node encodes and appends to the range's Raft log. Every replica
//! applies it with an [`Applier`]. A read is a [`Query`], which the leader runs with [`evaluate_within`] and
//! which does not enter the log. Both produce an encoded [`Answer`].
//!
//! The crate is deterministic, and uses no async runtime, disk, clock or random numbers. It accesses a
//! group's rows only through the [`State`] trait, and takes the time only from the timestamps that entries
//! and reads carry. Replicas of different releases apply the same log, so the encoding and the effect of an
//! existing command must never change. New behaviour needs a new command and a new [`feature_level`].
//!
//! # Map of the crate
//!
//! * `types/` has one file for each data type. Such a file declares the commands of its type, describes them
//!   and applies them. Start there to add a command.
//! * `command.rs` joins those commands into [`Command`], and `apply.rs` dispatches them. [`query`] holds the
//!   reads, and [`answer`] holds the results of both.
//! * `collection/` holds the ordered map on which hashes, sets, lists, sorted sets and streams are built.
//! * [`info`] defines [`CommandInfo`](info::CommandInfo), the description of a command or a query.
//!   [`description`] holds the facts that gateways and routers need about an encoded one.
//! * `keyspace/` holds what all data types share: the row layout, the range's bounds, the operations that
//!   find, write and delete a key, and the counters, including their recount after a split or a merge.
//! * [`txn`] holds transactions within and across ranges, and commands that take effect only once however
//!   often they are retried.
//! * [`program`] runs scripts and long commands outside the ranges, and `install.rs` makes them take effect.
//! * [`spans`] holds feeds, which keep the changes of keys, and the fences of restores.
//! * [`clock_repair`] corrects a range's clock, and [`limits`] bounds the work that one request can cause.
//!
//! # Behaviour that derives from `CommandInfo`
//!
//! A command states once which keys it accesses, how much it can grow the state, how large its answer can be,
//! which feature level it needs, and which keyspace event it causes. These mechanisms read that description, so a
//! new command gets them without further code:
//!
//! * Routing and the check of the range's bounds (`command.rs`).
//! * Applying a command without waiting for the disk ([`trial`]), and loading the rows that it lacks ([`prefetch`]).
//! * Deciding whether a read may overtake unapplied writes ([`pending`]).
//! * Rejecting writes while disk space or memory is short ([`mod@growth`]).
//! * Estimating how long a request holds its worker ([`cost`]).
//! * Sampling keys to find a split point for a busy range ([`touched`]).
//! * Announcing changed keys to subscribers (`events.rs`).
//! * Reserving memory for the reply, and checking the feature level, in the gateways.
//!
//! # Rows
//!
//! The first byte of a row's key identifies the kind of row. User keys may contain any bytes.
//!
//! | first byte | contents | belongs to |
//! |---|---|---|
//! | `0x00` | internal rows, such as the clock, the counters, the locks and the windows of gateways | the group |
//! | `0x01` | the index of keys by deadline | the group |
//! | `0x02` | the index of changes by version | the group |
//! | `0x03` | the index of collections by due time | the group |
//! | `0x10` | user keys, each with a [`record::Record`] | the key span |
//! | `0x11` | the stored answers to [`Command::Once`], and the versions of watched absent keys | the key span |
//! | `0x12` | the changes that feeds keep | the key span |
//! | `0x13` | the members of large collections | the key span |
//! | `0x14` | the deleted collections whose members are not swept yet | the key span |
//!
//! Rows that belong to the key span follow their keys to another range in a split or a merge.

pub mod answer;
mod apply;
mod buffer;
mod cleanup;
pub mod clock_repair;
mod collection;
mod command;
pub mod cost;
#[cfg(any(test, feature = "fuzzing"))]
pub mod counts;
mod decoded;
pub mod description;
mod encoding;
mod events;
pub mod feature_level;
pub mod functions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod growth;
pub mod info;
mod install;
mod keyspace;
mod legacy;
pub mod limits;
mod operands;
pub mod pending;
pub mod point_read;
pub mod prefetch;
pub mod program;
pub mod query;
pub mod read_batch;
mod reaping;
pub mod record;
pub mod spans;
pub mod touched;
mod tree;
pub mod trial;
pub mod txn;
pub mod types;

pub use answer::{Answer, Failure};
pub use collection::Effect;
pub use command::Command;
pub use encoding::{Slice, Undecodable, key_in};
pub use growth::growth;
pub use install::{Install, Receipt};
pub use keyspace::applier::Applier;
pub use keyspace::change::{Change, CollectionChange, Content};
pub use keyspace::segments::range_stats;
pub use keyspace::span::Span;
pub use keyspace::split::InheritedState;
pub use keyspace::staged::{Stage, StagedValue};
pub use keyspace::state::Direction;
pub use keyspace::state::{FeedUsage, RangeStats, State, clock, next_expiry};
pub use keyspace::tag::tag;
pub use keyspace::{
    database, due, glob, head, long_value, members, notices, span, split, state, tag, window_rows,
};
pub use operands::{Expect, Lifetime, Mark, Operation, Step, Watched, WindowMark};
pub use query::census::{Census, CensusTask};
pub use query::expiring::Expiring;
pub use query::multi_get::MultiGet;
pub use query::{Query, Scan, evaluate, evaluate_within};
pub use touched::{Touch, TouchedKeys};
pub use tree::Tree;
pub use types::keys::{ExpireCondition, KeyCommand};
pub use types::string::{
    BitOperation, BoundedIncrement, Bounds, Comparand, Comparison, Condition, Increment, StringCommand,
    float, number,
};
pub use types::typed::{Typed, TypedOperation};

#[cfg(test)]
mod bounds_tests;
#[cfg(test)]
mod split_tests;
#[cfg(test)]
mod tests;
