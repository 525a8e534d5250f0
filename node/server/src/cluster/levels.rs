//! Decides from each round of heartbeats when a newer feature level may be used.
//!
//! A replica of an older release would skip a newer command and diverge, so no such replica may have a link when the
//! first one is proposed. One node cannot know that, because an older node may just have joined through another, or may
//! be cut off from this node alone. The level therefore rises in two steps. Each needs a response from all linked nodes,
//! which must be a majority together with this one.
//!
//! 1. If none of them knows an older node, this node *requires* the level. It records that durably, and rejects older
//!    nodes. Its heartbeats make the others do the same.
//! 2. If all of them require the level, and none still has a link to an older node, this node *uses* the level. It
//!    records that too, so it uses the level at once after a restart. It also lets its store write the newest format.
//!
//! With `upgrade.hold`, a node *holds* the upgrade. It reports that it is not ready for the level, as it does while it
//! knows an older node, so no node that has a link to it takes the first step. The hold is not stored, because the
//! cluster cannot store anything new while it must stay readable for the previous release. It ends with
//! `flotilla upgrade finalize`, and has no effect once the level is required.

use flotilla_kv::feature_level::CURRENT_LEVEL;
use serde::{Deserialize, Serialize};

/// A node's response to `Question::Upgrade`. It is sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeState {
    /// The feature level that the node uses.
    pub level: u16,
    /// Whether that is the newest level of the node's release.
    pub is_final: bool,
    /// The nodes that keep the level from rising, because this node has not seen them with its own release.
    pub older_nodes: Vec<u64>,
}

/// The feature levels that a node reports in a heartbeat.
#[derive(Clone, Copy)]
pub(super) struct LevelReport {
    /// The highest level for which the node and its peers are ready.
    pub(super) ready: u16,
    /// The level below which the node rejects peers.
    pub(super) required: u16,
}

/// The action that a round of heartbeats permits for `CURRENT_LEVEL`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LevelStep {
    Wait,
    Require,
    Use,
}

/// Returns the next step in a cluster of this many `members`. `reports` has an element for this node and for each linked
/// node, which is `None` if that node has not responded.
pub(super) fn next_step(reports: &[Option<LevelReport>], members: usize) -> LevelStep {
    let all_reach = |level: fn(LevelReport) -> u16| {
        reports
            .iter()
            .all(|report| report.map(level) >= Some(CURRENT_LEVEL))
    };
    if 2 * reports.len() <= members || !all_reach(|report| report.ready) {
        LevelStep::Wait
    } else if all_reach(|report| report.required) {
        LevelStep::Use
    } else {
        LevelStep::Require
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_used_only_after_a_majority_and_all_linked_nodes_require_it() {
        let old = CURRENT_LEVEL - 1;
        let new = CURRENT_LEVEL;
        let [knows_old, ready, has_old_link, requires] = [(old, old), (new, old), (old, new), (new, new)]
            .map(|(ready, required)| Some(LevelReport { ready, required }));
        assert_eq!(next_step(&[ready, knows_old], 3), LevelStep::Wait);
        assert_eq!(next_step(&[ready, ready], 3), LevelStep::Require);
        assert_eq!(next_step(&[requires, requires, ready], 3), LevelStep::Require);
        assert_eq!(next_step(&[requires, requires, has_old_link], 3), LevelStep::Wait);
        assert_eq!(next_step(&[requires, requires, None], 3), LevelStep::Wait);
        assert_eq!(next_step(&[requires, requires], 4), LevelStep::Wait);
        assert_eq!(next_step(&[requires, requires], 3), LevelStep::Use);
    }
}
