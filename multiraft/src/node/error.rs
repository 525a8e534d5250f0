//! What can go wrong, kept apart by what the caller may conclude from it.

use crate::parts::Cause;
use crate::types::GroupId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Why a call brought no answer. Only after [`Error::Unknown`] may a write have had an effect. Other calls have steps, some of which may be
/// done, and can simply be made again.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// A write may have taken effect, or may yet, once.
    #[error("outcome unknown: it may or may not take effect")]
    Unknown,
    /// The time ran out; this was in the way last. Try again.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The command or query is larger than some node takes.
    #[error("{bytes} bytes are too many: at most {most}")]
    TooLarge {
        /// Its size, encoded.
        bytes: usize,
        /// The limit.
        most: usize,
    },
    /// Disk space is short. Commands that [`shrink`](super::Machine::shrinks) the state are still taken.
    #[error("disk space is short")]
    NoSpace,
    /// It cannot be done, and asking again will not help.
    #[error("{0}")]
    Invalid(String),
    /// A value does not survive its encoding, or the leader runs a program that does not know it.
    #[error("{0}")]
    Encoding(String),
    /// This node has stopped, for this reason.
    #[error("the node has stopped: {0}")]
    Stopped(String),
}

/// Why a node did not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// Everything that is wrong with the options.
    #[error("{}", .0.join("; "))]
    Options(Vec<String>),
    /// The disk did not open.
    #[error("{0}")]
    Storage(Cause),
    /// The network did not open.
    #[error("{0}")]
    Network(Cause),
    /// [`Machine::load`](super::Machine::load) refused what an earlier start saved.
    #[error("the saved state of {group} cannot be loaded: {why}")]
    Load {
        /// Whose.
        group: GroupId,
        /// What `load` said.
        why: Cause,
    },
    /// The system gave no thread.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}
