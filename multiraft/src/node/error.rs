//! Defines the errors of the builder's API. Their variants differ in what the caller can conclude about the
//! request.

use crate::parts::{Cause, FatalError};
use crate::types::GroupId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a request failed.
///
/// A failed write can have taken effect only if the error is [`Error::Unknown`]. Other operations, such as
/// membership changes, may have completed some of their steps, and are safe to retry.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    /// The outcome of a write is unknown. It may have taken effect or may do so later, at most once.
    #[error("outcome unknown: the request may or may not take effect")]
    Unknown,
    /// The request timed out and can be retried. The text describes the last obstacle.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The command or query exceeds the size limit of at least one node.
    #[error("request too large: {bytes} bytes, but the limit is {most} bytes")]
    TooLarge {
        /// The encoded size, in bytes.
        bytes: usize,
        /// The size limit, in bytes.
        most: usize,
    },
    /// Disk space is low. Commands that [shrink](super::Machine::shrinks) the state are still accepted.
    #[error(
        "disk space is short on the leader or on too many voters: free space, or transfer the leadership"
    )]
    NoSpace,
    /// The request is invalid, so retrying it will not help.
    #[error("{0}")]
    Invalid(String),
    /// A value cannot be encoded or decoded, for example because the leader runs a version of the application
    /// that does not know it.
    #[error("{0}")]
    Encoding(String),
    /// This node has stopped. The text gives the reason.
    #[error("the node has stopped: {0}")]
    Stopped(String),
    /// An earlier write of the [`Session`](super::Session) has failed, so this one was not applied. The text
    /// is the error of that write.
    #[error("an earlier write of the session failed: {0}")]
    SessionFailed(String),
    /// The file of an export cannot be written or read, or is damaged.
    #[error("{0}")]
    File(String),
    /// The group was deleted, or has not been created.
    #[error("{0} does not exist: it was deleted, or has not been created")]
    NoSuchGroup(GroupId),
}

/// The reason why a node failed to start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The options are invalid. The list describes each problem.
    #[error("{}", .0.join("; "))]
    Options(Vec<String>),
    /// The storage could not be opened.
    #[error("{0}")]
    Storage(Cause),
    /// The network could not be opened.
    #[error("{0}")]
    Network(Cause),
    /// [`Machine::load`](super::Machine::load) rejected a state that was saved before the restart.
    #[error("the saved state of {group} cannot be loaded: {why}")]
    Load {
        /// The group whose state could not be loaded.
        group: GroupId,
        /// The error that `load` returned.
        why: Cause,
    },
    /// A thread of the node could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// A fatal error occurred while the groups were loaded, for example because `load` panicked. This
    /// is returned only with [`Builder::stop_on_fatal_error`](super::Builder::stop_on_fatal_error).
    #[error("{0}")]
    Fatal(FatalError),
}
