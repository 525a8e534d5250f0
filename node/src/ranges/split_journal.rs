//! Reports splits that were done: to the metrics and the log of this node at once, to the meta group as soon as it can be
//! reached. Nothing waits for the meta group. When it has no quorum for long, later reports are only in this node's log lines.

use crate::meta::descriptor::RangeDescriptor;
use crate::meta::{Failed, OperationKind, Planned};
use crate::meta_client::MetaClient;
use crate::telemetry::metrics::{Metrics, SplitWhy};
use multiraft::{GroupId, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// News that may wait for the meta group.
const WAITING_MAX: usize = 256;
/// Between two attempts to tell it.
const PAUSE: Duration = Duration::from_secs(1);
/// More new ranges than this are only counted.
const NAMED_MAX: usize = 8;

/// Why a range is split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) why: SplitWhy,
    /// What was known.
    pub(crate) inputs: String,
    /// In words.
    pub(crate) text: String,
}

impl Reason {
    /// Somebody said so.
    pub(crate) fn by_hand(inputs: &str) -> Reason {
        Reason {
            why: SplitWhy::Order,
            inputs: inputs.to_owned(),
            text: "an operator's order".to_owned(),
        }
    }

    pub(crate) fn is_by_hand(&self) -> bool {
        self.why == SplitWhy::Order
    }
}

/// Takes news. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SplitJournal {
    node: NodeId,
    metrics: Arc<Metrics>,
    news: mpsc::Sender<(Planned, String)>,
}

/// Tells the meta group.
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

    /// These ranges are in the place of the one.
    pub(crate) fn note(&self, range: &RangeDescriptor, parts: &[RangeDescriptor], reason: &Reason) {
        self.metrics.ranges.splits[reason.why as usize].inc_by(parts.len() as u64 - 1);
        let became = named(parts);
        let (id, why) = (range.group.0, &reason.text);
        tracing::info!(range = id, %became, %why, inputs = reason.inputs, "split a range");
        let planned = Planned {
            kind: OperationKind::SplitRange,
            group: range.group,
            generation: range.generation,
            node: self.node,
            inputs: reason.inputs.clone(),
            reason: reason.text.clone(),
        };
        // Full: it is in the log.
        let _ = self.news.try_send((planned, became));
    }
}

fn named(parts: &[RangeDescriptor]) -> String {
    let new = &parts[1..];
    let ids: Vec<String> = new.iter().map(|part| part.group.0.to_string()).collect();
    match &ids[..] {
        [one] => format!("the right part is range {one}"),
        ids if ids.len() <= NAMED_MAX => format!("the parts right of it are ranges {}", ids.join(", ")),
        ids => format!("{} new ranges right of it, from {} on", ids.len(), ids[0]),
    }
}

impl JournalWriter {
    /// Runs until nobody has news any more.
    pub(crate) async fn run(mut self) {
        while let Some((planned, became)) = self.news.recv().await {
            while let Err(why) = self.client.record(planned.clone(), became.clone()).await {
                let GroupId(range) = planned.group;
                tracing::debug!(range, %why, "the meta group did not write down a split");
                if matches!(why, Failed::Refused(_)) {
                    break;
                }
                tokio::time::sleep(PAUSE).await; // pace: between two attempts
            }
        }
    }
}
