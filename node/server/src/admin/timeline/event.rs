//! The rows of the timeline, in the form in which the status page gets them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The subject of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Topic {
    /// The cluster was not healthy.
    Problem,
    /// A node has started, or has a new membership state.
    Node,
    /// Ranges have lost their leader, or have a new one.
    Election,
    /// A range has changed, or a user has made an administrative request. The topics of later versions are listed
    /// here too.
    #[serde(other)]
    Change,
}

/// One row of the timeline. Times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TimelineEvent {
    pub(super) at: u64,
    /// The end of an outage or an operation that is over.
    pub(super) ended_at: Option<u64>,
    pub(super) is_ongoing: bool,
    pub(super) topic: Topic,
    pub(super) text: String,
    /// The state of an operation, such as `done`.
    pub(super) result: Option<String>,
    /// The last step of an operation, and the reason for which it was started.
    pub(super) details: Vec<String>,
    /// The ID of an outage's cause, which the problems of the verdict have too.
    pub(super) cause: Option<String>,
    /// The nodes that have observed the event. An operation has none, because the meta group records it.
    pub(super) observers: BTreeSet<u64>,
}

impl TimelineEvent {
    /// Returns an event without a duration.
    pub(super) fn new(at: u64, topic: Topic, text: String) -> TimelineEvent {
        TimelineEvent {
            at,
            ended_at: None,
            is_ongoing: false,
            topic,
            text,
            result: None,
            details: Vec::new(),
            cause: None,
            observers: BTreeSet::new(),
        }
    }
}
