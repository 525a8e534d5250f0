//! The key-value state machine of one group: commands, queries, answers, expiry. Pure: no tokio, redb, clock or rng.
//! It sees a group's rows through `State`, time as the stamps that entries and reads carry, and nothing else.
//!
//! Rows of a group (first byte): `0x00` the group's own rows (clock, counters), `0x01` the index of deadlines,
//! `0x10` user keys, `0x11` answers of commands that take effect once. User keys may hold any bytes. The first two belong to the
//! group, the others to its key span.

pub mod answer;
pub mod apply;
pub mod clock_repair;
pub mod command;
mod draft;
pub mod expiring;
pub mod feature_level;
pub mod float;
pub mod glob;
pub mod growth;
pub mod limits;
pub mod look;
pub mod number;
pub mod once;
pub mod pending;
pub mod prefetch;
pub mod query;
pub mod record;
pub mod span;
pub mod split;
#[cfg(test)]
mod split_tests;
pub mod state;
pub mod tag;
pub mod touched;
pub mod transaction;

pub use answer::{Answer, Failure};
pub use apply::Applier;
pub use command::{BitOperation, Command, Condition, Expect, ExpireCondition, Lifetime, Operation, Slice};
pub use expiring::Expiring;
pub use growth::growth;
pub use look::Look;
pub use once::Mark;
pub use query::{Query, Scan, evaluate, evaluate_within};
pub use span::Span;
pub use split::Inherited;
pub use state::{Outlook, State, clock, next_expiry, outlook};
pub use tag::tag;
pub use touched::{Touch, Touched};
pub use transaction::{Step, Watched};

#[cfg(test)]
mod bounds_tests;
#[cfg(test)]
mod tests;
