//! The meta group: which nodes there are, which ranges, who was given which ids, what is under way, and why.
//! Pure: no tokio, redb, clock or rng. It sees its rows through `kv::State`, time as stamps.
//!
//! *The authority for a range is its own group.* The map here is what leaders reported, ordered by generation: it may
//! have gaps and be late, and no data group needs it to read, write, elect or split.
//!
//! Invariants, asserted where they could break, in release builds too:
//! * **G1** No id is given out twice: the lowest one that nobody has only grows, and no descriptor in the map names one from
//!   there on.
//! * **G2** No two ranges of the map share a key.
//! * **G3** For no group does the map go back in generation, not even while it has no range of it.
//! * **G4** A node's file never changes once it has joined, and no two nodes have one file.
//! * **G5** At most one operation is under way in a group.
//! * **G6** What counts versions and numbers only grows: who has the newest version has missed nothing.

pub mod answer;
mod apply;
pub mod command;
pub mod condition;
pub mod descriptor;
pub mod encoding;
mod evaluate;
mod failed;
pub mod fault;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod limits;
mod map;
mod nodes;
mod operations;
pub mod query;
pub mod record;
mod rows;

pub use answer::{Answer, KnownRange, News, NodeList, Overview, Placement, Refused, Summary};
pub use apply::Applier;
pub use command::{Command, Reported};
pub use condition::Condition;
pub use evaluate::evaluate;
pub use failed::Failed;
pub use map::{contents, generations};
pub use query::Query;
pub use record::{
    Addresses, Ending, JournalEntry, JournalKind, Member, NodeRecord, NodeState, Operation, OperationKind,
    OperationState, Planned, Settings,
};

#[cfg(test)]
mod tests;
