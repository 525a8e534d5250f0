//! Carries out the merge operations of the ranges that this node leads, and thaws the ranges that a merge has
//! left frozen. `ranges/merge.rs` contains the steps of a merge.
//!
//! An automatic merge of a large range first splits it, and takes only the first part. The rest is an ordinary range, so
//! an interruption leaves nothing to clean up. The scheduler merges it too if the reason for the merge still holds.

use super::Replicator;
use crate::ranges::local::LocalNode;
use crate::ranges::merge::{MergeFailure, PART_BYTES};
use flotilla_meta::limits::MERGED_BYTES_MAX;
use flotilla_meta::record::MANUAL_REASON;
use flotilla_meta::{Ending, Operation, OperationKind, Placement, Planned};
use flotilla_placement::tenants::BORDER_REASON;
use multiraft::GroupId;
use std::time::Duration;

/// The pause between two attempts to resolve the merge of a frozen range.
const THAW_PAUSE: Duration = Duration::from_millis(250);
/// The time for which a range serves its keys before an interrupted merge freezes it again. It allows the
/// waiting requests to finish.
const REFREEZE_PAUSE: Duration = Duration::from_secs(1);

/// Returns `true` if a range of `bytes` must be split before the `planned` merge. A range that has changed since the plan
/// is not split, because that change is normally the split itself, and `bytes` may still be the earlier size. The
/// command line divides the ranges of an operator's merge itself.
fn needs_split(planned: &Planned, generation: u64, bytes: u64) -> bool {
    bytes > 2 * PART_BYTES && generation == planned.generation && !planned.reason.starts_with(MANUAL_REASON)
}

impl<L: LocalNode> Replicator<L> {
    /// Calls [`Replicator::advance_range`], and repeats it while it fails and leaves the range frozen. A frozen range
    /// serves no key, so it must not wait for `LATER`. Returns `false` if work remains.
    pub(super) async fn advance_until_thawed(&self, group: GroupId) -> bool {
        loop {
            let was_frozen = self.view.frozen(group).is_some();
            let is_settled = self.advance_range(group).await;
            if is_settled || self.view.leads(group).is_none() {
                return is_settled;
            }
            if self.view.frozen(group).is_none() {
                if was_frozen {
                    // pace: No other task works on the range until this one returns, so the range stays in
                    // service.
                    tokio::time::sleep(REFREEZE_PAUSE).await;
                }
                return false;
            }
            // pace: An attempt can fail at once, so wait before the next one.
            tokio::time::sleep(THAW_PAUSE).await;
        }
    }

    /// Carries out the range's merge, or resolves a freeze that a merge left behind. This has priority over
    /// membership changes. Returns whether the work is complete, or `None` if the range is neither merging
    /// nor frozen.
    pub(super) async fn merge(&self, group: GroupId, operation: Option<&Operation>) -> Option<bool> {
        let merger = &self.merger;
        let frozen = self.view.frozen(group);
        let kind = operation.map(|operation| operation.planned.kind);
        let done = match (operation, kind, frozen) {
            (Some(operation), Some(OperationKind::MergeRange { into }), None) => {
                let range = self.view.of(group)?;
                let generation = range.generation;
                let merged = match self.local.bytes(group) {
                    // The meta group cannot read the table of users, so it accepts such a merge from any command line.
                    _ if self.local.keeps_border(&range.start) => {
                        Err(MergeFailure::Failed(BORDER_REASON.to_owned()))
                    }
                    // The range's size is still being counted, as after a split, so retry later.
                    None => return Some(false),
                    Some(bytes) if bytes > MERGED_BYTES_MAX => {
                        let holds = bytes >> 20;
                        let most = MERGED_BYTES_MAX >> 20;
                        let why =
                            format!("the range holds {holds} MiB, but the limit for a merge is {most} MiB");
                        Err(MergeFailure::Failed(why))
                    }
                    Some(bytes) => {
                        let is_split = if needs_split(&operation.planned, generation, bytes) {
                            self.local.keep_first_part(group, PART_BYTES).await
                        } else {
                            Ok(false)
                        };
                        match is_split {
                            Ok(true) => return Some(false),
                            Ok(false) => {
                                self.while_running(operation, merger.merge(group, into, generation))
                                    .await
                            }
                            Err(why) => Err(MergeFailure::Failed(why)),
                        }
                    }
                };
                self.end_merge(operation, merged).await
            }
            // An earlier attempt was interrupted, for example by a leader change. The copy would have to
            // start over while requests keep waiting, so thaw the range first. The operation stays open for
            // another attempt.
            (Some(operation), Some(OperationKind::MergeRange { .. }), Some(into)) => {
                match merger.resolve(group, into).await {
                    Ok(false) => return Some(false),
                    Ok(true) => self.end_merge(operation, Ok(())).await,
                    Err(why) => Err(why),
                }
            }
            (_, _, Some(into)) => merger.resume(group, into).await,
            _ => return None,
        };
        if let Err(why) = &done {
            tracing::debug!(%group, why, "the merge of a range did not complete; will check again");
        }
        Some(done.is_ok())
    }

    /// Runs `merge`, but fails it as soon as the meta group no longer lists its `operation`, as after `ops
    /// cancel`. A merge may be interrupted at any step, because a leader can also crash at any step.
    async fn while_running(
        &self,
        operation: &Operation,
        merge: impl Future<Output = Result<(), MergeFailure>>,
    ) -> Result<(), MergeFailure> {
        let mut placement = self.placement.clone();
        let has_ended = |placement: &Option<Placement>| {
            let mut running = placement.iter().flat_map(|placement| &placement.running);
            running.all(|running| running.id != operation.id)
        };
        let ended = async { placement.wait_for(has_ended).await.is_ok() };
        tokio::select! {
            biased;
            merged = merge => merged,
            true = ended => Err(MergeFailure::Failed("the operation ended during the merge".to_owned())),
        }
    }

    /// Records the result of a merge operation in the meta group, unless another node has taken it over.
    /// Returns the reason if the range was not merged.
    async fn end_merge(&self, operation: &Operation, merged: Result<(), MergeFailure>) -> Result<(), String> {
        match merged {
            Ok(()) => {
                let why = "the range was merged into its left neighbour";
                self.end(operation, Ending::Done, why).await;
                Ok(())
            }
            Err(MergeFailure::Failed(why)) => {
                // The attempt may have left the range frozen. Thawing must not wait for the meta group, which
                // may be unavailable.
                let group = operation.planned.group;
                let thaw = async {
                    if let (Some(into), Some(_)) = (self.view.frozen(group), self.view.leads(group)) {
                        let _ = self.merger.resume(group, into).await;
                    }
                };
                tokio::join!(self.end(operation, Ending::Failed, &why), thaw);
                Err(why)
            }
            Err(MergeFailure::Superseded) => Err("another node has taken over the merge".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranges::replicate::mocks::{FROZEN, leader_of_a_frozen_range};
    use flotilla_meta::OperationState;
    use multiraft::NodeId;
    use std::sync::atomic::Ordering;
    use std::task::{Context, Poll, Waker};
    use tokio::sync::watch;

    #[tokio::test]
    async fn a_frozen_range_is_thawed_although_the_first_attempt_fails() {
        let (once, _) = leader_of_a_frozen_range();
        once.advance_range(FROZEN).await;
        assert_eq!(once.view.frozen(FROZEN), Some(GroupId(2)));
        let (repeated, _) = leader_of_a_frozen_range();
        repeated.advance_until_thawed(FROZEN).await;
        assert_eq!(repeated.view.frozen(FROZEN), None);
    }

    fn merge_operation() -> Operation {
        let planned = Planned {
            kind: OperationKind::MergeRange { into: GroupId(2) },
            group: FROZEN,
            generation: 1,
            node: NodeId(1),
            inputs: String::new(),
            reason: String::new(),
        };
        Operation {
            id: 7,
            planned,
            state: OperationState::Running,
            step: String::new(),
            begun: 0,
            changed: 0,
        }
    }

    #[test]
    fn only_an_automatic_merge_of_a_large_range_splits_it_and_only_once() {
        let mut planned = merge_operation().planned;
        let large = 2 * PART_BYTES + 1;
        assert!(needs_split(&planned, 1, large));
        assert!(!needs_split(&planned, 1, large - 1));
        assert!(!needs_split(&planned, 2, large));
        planned.reason = format!("{MANUAL_REASON} [by root]");
        assert!(!needs_split(&planned, 1, large));
    }

    #[test]
    fn a_merge_stops_when_its_operation_is_cancelled() {
        let (mut replicator, _) = leader_of_a_frozen_range();
        let operation = merge_operation();
        let placement = watch::Sender::new(Some(Placement {
            running: vec![operation.clone()],
            ..Placement::default()
        }));
        replicator.placement = placement.subscribe();
        let mut merge = std::pin::pin!(replicator.while_running(&operation, std::future::pending()));
        let mut poll = || merge.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        placement.send_replace(Some(Placement::default()));
        assert!(matches!(poll(), Poll::Ready(Err(MergeFailure::Failed(_)))));
    }

    #[tokio::test]
    async fn an_interrupted_merge_thaws_its_range_and_stays_open() {
        let (replicator, cluster) = leader_of_a_frozen_range();
        let operation = merge_operation();
        cluster.steps.store(1, Ordering::Relaxed); // No response is lost.
        assert_eq!(replicator.merge(FROZEN, Some(&operation)).await, Some(false));
        assert_eq!(replicator.view.frozen(FROZEN), None);
        assert_eq!(
            cluster.meta_requests.load(Ordering::Relaxed),
            0,
            "the operation was ended"
        );
    }
}
