//! Records completed splits in this node's metrics and log, and in the meta group's journal.
//!
//! The meta group is updated in the background as soon as it can be reached, so no split waits for it. If it
//! has no majority for a long time, the queue fills up and later splits appear only in this node's log.

use crate::meta_client::MetaClient;
use flotilla_gateway::native::attribution;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::{Failed, OperationKind, Planned};
use flotilla_telemetry::metrics::{Metrics, SplitWhy};
use multiraft::{GroupId, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The maximum number of split records that are queued for the meta group.
const WAITING_MAX: usize = 256;
/// The pause between two attempts to send a record to the meta group.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of new ranges that a record lists by ID. Beyond it, the record gives their count.
const NAMED_MAX: usize = 8;

/// The reason why a range is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) why: SplitWhy,
    /// The facts that led to the split, such as the range's size.
    pub(crate) inputs: String,
    /// The reason as it is shown to operators.
    pub(crate) text: String,
}

impl Reason {
    /// Returns the reason for a split that `user` requested.
    pub(crate) fn by_hand(inputs: &str, user: &str) -> Reason {
        Reason {
            why: SplitWhy::Order,
            inputs: inputs.to_owned(),
            text: attribution::append("requested by an operator", user),
        }
    }

    pub(crate) fn is_by_hand(&self) -> bool {
        self.why == SplitWhy::Order
    }
}

/// A handle for recording splits. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SplitJournal {
    node: NodeId,
    metrics: Arc<Metrics>,
    news: mpsc::Sender<(Planned, String)>,
}

/// The task that sends queued split records to the meta group.
pub(crate) struct JournalWriter {
    client: MetaClient,
    news: mpsc::Receiver<(Planned, String)>,
}

impl SplitJournal {
    pub(crate) fn new(
        node: NodeId,
        metrics: &Arc<Metrics>,
        client: MetaClient,
    ) -> (SplitJournal, JournalWriter) {
        let (told, news) = mpsc::channel(WAITING_MAX);
        let journal = SplitJournal {
            node,
            metrics: metrics.clone(),
            news: told,
        };
        (journal, JournalWriter { client, news })
    }

    /// Records that `range` was split into `parts`.
    pub(crate) fn note(&self, range: &RangeDescriptor, parts: &[RangeDescriptor], reason: &Reason) {
        self.metrics.ranges.splits[reason.why as usize].inc_by(parts.len() as u64 - 1);
        let became = named(parts[1..].iter().map(|part| part.group));
        let id = range.group.0;
        let why = &reason.text;
        tracing::info!(range = id, %became, %why, inputs = reason.inputs, "split a range");
        let planned = Planned {
            kind: OperationKind::SplitRange,
            group: range.group,
            generation: range.generation,
            node: self.node,
            inputs: reason.inputs.clone(),
            reason: reason.text.clone(),
        };
        // If the queue is full, the split is recorded only in the log line above.
        let _ = self.news.try_send((planned, became));
    }
}

/// Describes the ranges that a split has created. [`new_ranges`] reads this text from stored records.
fn named(new: impl Iterator<Item = GroupId>) -> String {
    let ids: Vec<String> = new.map(|group| group.0.to_string()).collect();
    match &ids[..] {
        [one] => format!("the right part is range {one}"),
        ids if ids.len() <= NAMED_MAX => format!("the new ranges are {}", ids.join(", ")),
        ids => format!("{} new ranges, starting with range {}", ids.len(), ids[0]),
    }
}

/// Returns the IDs of the new ranges that the `result` in the record of a split names.
pub(crate) fn new_ranges(result: &str) -> Vec<u64> {
    let ids = result
        .split_once(" range ")
        .or_else(|| result.split_once(" ranges are "));
    let ids = ids.unwrap_or_default().1.split(", ");
    ids.filter_map(|id| id.parse().ok()).collect()
}

impl JournalWriter {
    /// Sends records until every [`SplitJournal`] handle has been dropped.
    pub(crate) async fn run(mut self) {
        while let Some((planned, became)) = self.news.recv().await {
            while let Err(why) = self.client.record(planned.clone(), became.clone()).await {
                let GroupId(range) = planned.group;
                tracing::debug!(range, %why, "cannot record a split in the meta group");
                if matches!(why, Failed::Refused(_)) {
                    break;
                }
                // pace: The meta group did not record the split, so wait before retrying.
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_result_names_new_ranges() {
        for (end, expected) in [(18, &[17][..]), (20, &[17, 18, 19]), (90, &[17])] {
            assert_eq!(new_ranges(&named((17..end).map(GroupId))), expected);
        }
    }
}
