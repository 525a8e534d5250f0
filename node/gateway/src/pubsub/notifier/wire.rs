//! The poll with which a gateway reads the journal of a node, and the setting that it carries.

use crate::peer_call::peer_message;
use flotilla_range::journal::{Cursor, Notice, Topics};
use serde::{Deserialize, Serialize};

/// The classes for which the letter `A` stands.
const ALL_CLASSES: &str = "g$lshzxetda";

/// The value of `notify-keyspace-events`. Each node adopts the greatest one that it sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Setting {
    /// The time of its CONFIG SET in milliseconds since 1970, or 0 if it comes from the node's options.
    pub(crate) time: u64,
    /// The node that has received that command.
    pub(crate) origin: u64,
    pub(crate) letters: String,
}

impl Setting {
    /// Returns `letters` in the form that CONFIG GET shows, or `None` if one is not supported.
    pub(crate) fn normalize(letters: &str) -> Option<String> {
        let letters = letters.replace('A', ALL_CLASSES);
        let known = format!("{ALL_CLASSES}nKE");
        let ordered: String = known.chars().filter(|letter| letters.contains(*letter)).collect();
        letters
            .chars()
            .all(|letter| known.contains(letter))
            .then(|| ordered.replace(ALL_CLASSES, "A"))
    }
}

/// Returns the classes of events that a value of `notify-keyspace-events` selects.
pub(super) fn topics_of(letters: &str) -> Topics {
    if !letters.contains(['K', 'E']) {
        return Topics::NONE;
    }
    let of_alias = ALL_CLASSES.chars().filter(|_| letters.contains('A'));
    let classes = letters.chars().chain(of_alias).map(Topics::of_class);
    classes.fold(Topics::NONE, Topics::with)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Poll {
    pub(crate) from: u64,
    pub(crate) topics: Topics,
    pub(crate) cursor: Cursor,
    pub(crate) setting: Setting,
    /// Whether the response may wait for the next notice.
    pub(crate) waits: bool,
}

peer_message!(Poll, PollJournal);

/// The response to a poll.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) notices: Vec<Notice>,
    pub(crate) cursor: Cursor,
    pub(crate) setting: Setting,
}

peer_message!(Page);
