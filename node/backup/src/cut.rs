//! Takes cuts of a cluster, and reads their keys.
//!
//! A [`Scope`] names the keys, and a [`Cluster`] holds the connections. A [`PinnedCut`] is the state of those keys
//! at one moment, which the nodes keep until it is released.

mod cluster;
pub mod fences;
mod pages;
mod scope;

pub use cluster::Cluster;
pub use cluster::wrong_response;
pub use pages::Pages;
pub use scope::Scope;
pub(crate) use scope::{key_spans, record_name};

use crate::format::LeftOut;
use crate::task::Task;
use flotilla_client::internal::protocol::spans::{Cut, CutId, KeySpan, SpanRequest, SpanResponse};
use flotilla_client::{Error, SpanError};
use std::sync::Arc;
use std::time::Duration;

/// The time between two `KeepCut` requests. A node may evict a cut that was silent for three times as long.
const KEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The number of nodes through which a release is attempted.
const RELEASE_ATTEMPTS: usize = 2;

/// A cut whose state the nodes have pinned. A background task keeps it alive for as long as this value exists.
///
/// Call [`PinnedCut::release`] after the work. A cut that is only dropped occupies disk space on the nodes for
/// another ten minutes.
pub struct PinnedCut {
    cluster: Cluster,
    cut: Arc<Cut>,
    keeper: Task<()>,
    left_out: Vec<LeftOut>,
}

impl PinnedCut {
    /// Takes and pins a cut of `scope`.
    ///
    /// # Errors
    ///
    /// Fails if a restore has fenced some of the keys, or if all attempts fail for 30 seconds.
    pub async fn take(cluster: &Cluster, scope: &Scope) -> Result<PinnedCut, SpanError> {
        Ok(PinnedCut::keep(cluster, cluster.cut(scope, true).await?))
    }

    /// Takes and pins a cut of the keys of `scope` that are not fenced.
    pub(crate) async fn take_around(cluster: &Cluster, scope: &Scope) -> Result<PinnedCut, SpanError> {
        let (cut, left_out) = cluster.cut_around(scope, true).await?;
        let mut pinned = PinnedCut::keep(cluster, cut);
        pinned.left_out = left_out;
        Ok(pinned)
    }

    /// Returns the fenced keys that [`PinnedCut::take_around`] has left out.
    pub(crate) fn left_out(&self) -> &[LeftOut] {
        &self.left_out
    }

    /// Fetches a cut that another process has pinned. Only that process should release it.
    ///
    /// # Errors
    ///
    /// Fails with `CutLost` if the cut was released or given up, and if no node responds for 30 seconds.
    pub async fn join(cluster: &Cluster, id: CutId) -> Result<PinnedCut, SpanError> {
        Ok(PinnedCut::keep(cluster, keep_cut(cluster, id).await?))
    }

    fn keep(cluster: &Cluster, cut: Cut) -> PinnedCut {
        PinnedCut {
            keeper: Task::spawn(keep_alive(cluster.clone(), cut.id)),
            cluster: cluster.clone(),
            cut: Arc::new(cut),
            left_out: Vec::new(),
        }
    }

    /// Returns the cut's time, ranges and positions.
    pub fn cut(&self) -> &Cut {
        &self.cut
    }

    /// Returns the approximate size of the cut's keys and values in bytes, or `None` if the size of a range is
    /// unknown. Ranges count in full even if the cut covers only a part of them.
    pub fn bytes(&self) -> Option<u64> {
        self.cut.ranges.iter().map(|range| range.bytes).sum()
    }

    /// Starts to read the keys of `spans`, one span after the other. Keys outside the cut are left out.
    pub fn pages(&self, spans: &[KeySpan]) -> Pages {
        Pages::new(self.cluster.clone(), self.cut.clone(), spans)
    }

    /// Releases the cut. A failure is not reported, because the nodes give up a cut that is no longer kept.
    pub async fn release(self) {
        drop(self.keeper);
        for attempt in 0..RELEASE_ATTEMPTS {
            let client = self.cluster.connection(Some(self.cut.id.node), attempt);
            if client
                .span_call(SpanRequest::ReleaseCut(self.cut.id))
                .await
                .is_ok()
            {
                return;
            }
        }
    }
}

/// Keeps a cut until the task is aborted. Errors are ignored, because the loss of a node's pin matters only if one
/// of its ranges is still to be read, and that read then fails.
async fn keep_alive(cluster: Cluster, id: CutId) {
    loop {
        // pace: the interval that the protocol asks for.
        tokio::time::sleep(KEEP_INTERVAL).await;
        let _ = keep_cut(&cluster, id).await;
    }
}

async fn keep_cut(cluster: &Cluster, id: CutId) -> Result<Cut, SpanError> {
    match cluster.call(Some(id.node), &SpanRequest::KeepCut(id)).await? {
        SpanResponse::Cut(cut) => Ok(cut),
        _ => Err(Error::Protocol("the response to KeepCut is not a cut".to_owned()).into()),
    }
}

/// Divides `span` at the borders of the cut's ranges. Returns each part with the index of its range, in key order.
pub(crate) fn divide<'a>(cut: &'a Cut, span: &'a KeySpan) -> impl Iterator<Item = (usize, KeySpan)> + 'a {
    let ends_before = |end: &Option<bytes::Bytes>| end.as_ref().is_some_and(|end| *end <= span.start);
    let first = cut
        .ranges
        .partition_point(|range| ends_before(&range.position.span.end));
    let ranges = cut.ranges.iter().enumerate().skip(first);
    ranges.map_while(|(index, range)| Some((index, range.position.span.overlap(span)?)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use bytes::Bytes;
    use flotilla_client::internal::protocol::spans::{CutRange, Position};

    /// Returns a cut of all keys, whose ranges meet at `borders` and have `versions`.
    pub(crate) fn cut_of<T: AsRef<str>>(borders: &[T], versions: &[u64]) -> Cut {
        let border = |at: usize| Some(Bytes::from(borders.get(at)?.as_ref().to_owned()));
        let range = |(at, version): (usize, &u64)| CutRange {
            position: Position {
                span: KeySpan {
                    start: at.checked_sub(1).and_then(border).unwrap_or_default(),
                    end: border(at),
                },
                version: *version,
            },
            node: 1,
            bytes: None,
            time_ms: 1000,
        };
        Cut {
            id: CutId {
                node: 1,
                incarnation: 1,
                number: 1,
            },
            time_ms: 1000,
            ranges: versions.iter().enumerate().map(range).collect(),
            pending: Vec::new(),
        }
    }

    #[test]
    fn a_span_is_divided_at_the_borders_within_it() {
        let span = |start: &'static str, end: &'static str| KeySpan {
            start: start.into(),
            end: Some(end.into()),
        };
        let cut = cut_of(&["b", "d", "f"], &[1; 4]);
        let parts: Vec<_> = divide(&cut, &span("b", "e")).collect();
        assert_eq!(parts, [(1, span("b", "d")), (2, span("d", "e"))]);
    }
}
