//! Merges a range that this node leads into its left neighbour, and deletes local replicas of ranges that
//! were merged away. `range_ops/merge.rs` explains the steps of a merge.
//!
//! If a merge is interrupted at any step, the range's next leader resolves it. A frozen range has either been
//! absorbed already, or is thawed once its neighbour has committed not to absorb it.

use crate::kv::answer::is_wrong_range;
use crate::kv::{Query, Slice};
use crate::meta::encoding::Described;
use crate::meta::limits::{MERGED_BYTES_MAX, PAGE_ROWS_MAX};
use crate::meta_client::MetaClient;
use crate::range_ops::merge::{Answer, Export, Merge, Refused};
use crate::service::{Kind, Request, Service, Target, ask};
use crate::view::View;
use bytes::Bytes;
use multiraft::host::Intake;
use multiraft::{Control, GroupId, NodeId, Outcome, Refusal, ReplicaId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// The timeout for each step of a merge.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes that a merge copies. It exceeds `MERGED_BYTES_MAX` because a range may have
/// grown since it was measured, and because the answers that it stores for retried writes are not measured.
const HANDED_BYTES_MAX: u64 = 2 * MERGED_BYTES_MAX;
/// The number of times that a freeze is proposed while the range has open transactions. Each attempt waits for
/// up to a second, and delays the range's new transactions.
const FREEZE_ATTEMPTS: usize = 3;
/// The interval between two checks for ranges that were merged away.
const INTERVAL: Duration = Duration::from_secs(2);

/// Carries out merges. Cheap to clone.
#[derive(Clone)]
pub struct Merger {
    /// The ID of this node.
    pub node: NodeId,
    /// The service through which requests reach the two ranges.
    pub service: Arc<dyn Service>,
    /// The client for the meta group.
    pub client: MetaClient,
    /// The timeout for each step of a merge.
    pub timeout: Duration,
}

/// The reason why a merge did not complete.
#[derive(Debug)]
pub enum Stopped {
    /// Another node has taken over the merge, as after a leader change. This node must not interfere.
    Superseded,
    /// The merge failed for the given reason.
    Failed(String),
}

impl From<String> for Stopped {
    fn from(why: String) -> Stopped {
        Stopped::Failed(why)
    }
}

/// A range that has been frozen for a merge.
struct Frozen {
    /// The log index of the entry that froze the range.
    at: u64,
    range: Described,
    totals: crate::kv::split::Totals,
}

impl Merger {
    /// Merges `right` into its left neighbour `into`. Returns `Ok` once the neighbour holds the keys.
    ///
    /// After an error, `right` either serves its keys as before, or stays frozen until a later attempt
    /// resolves the merge.
    pub async fn merge(&self, right: GroupId, into: GroupId, generation: u64) -> Result<(), Stopped> {
        // Check the neighbour before the freeze, because the keys would stay unavailable while it does not
        // respond.
        let nothing = Query::Exists { keys: Vec::new() }.encode();
        if is_wrong_range(&self.ask(into, Kind::Read, nothing).await?) {
            return Err(format!("range {} is itself being merged", into.0).into());
        }
        // A unique ID keeps the rows of two simultaneous attempts apart. It is fetched before the freeze, so that the keys
        // stay in service while the meta group does not answer.
        let fresh = self.client.grant(self.node, 1).await;
        let attempt = fresh.map_err(|why| why.to_string())?.start;
        let freeze = Merge::Freeze {
            generation,
            into: into.0,
        };
        let frozen = match self.freeze(right, &freeze).await? {
            Answer::Frozen {
                frozen,
                range,
                totals,
            } => Frozen {
                at: frozen,
                range,
                totals,
            },
            other => return Err(unexpected(other).into()),
        };
        match self.hand_over(right, into, &frozen, attempt).await {
            Ok(()) => Ok(self.end(right, into).await?),
            Err(Stopped::Superseded) => Err(Stopped::Superseded),
            Err(why) => match self.give_up(right, into, frozen.at).await? {
                true => Ok(()),
                false => Err(why),
            },
        }
    }

    /// Proposes `freeze`, and returns the answer. Retries if the range's open transactions did not finish in time.
    async fn freeze(&self, right: GroupId, freeze: &Merge<'_>) -> Result<Answer, String> {
        for _ in 0..FREEZE_ATTEMPTS {
            match self.submit(right, Kind::Write, freeze.encode()).await {
                Some(Outcome::Refused(Refusal::Overloaded)) => {}
                outcome => return Answer::decode(&answer_of(right, outcome)?).ok_or_else(not_understood),
            }
        }
        Err(format!(
            "range {} has open transactions that did not finish in time, or is overloaded: see `flotilla txn ls`",
            right.0
        ))
    }

    /// Aborts the merge of a range that was frozen at index `frozen`, and thaws the range. If the neighbour
    /// has already absorbed it, completes the merge instead and returns `true`.
    pub async fn give_up(&self, right: GroupId, into: GroupId, frozen: u64) -> Result<bool, String> {
        let decline = Merge::Decline {
            right: right.0,
            frozen,
        };
        let (into, answer) = self.ask_left(into, &decline).await?;
        match answer {
            Answer::Absorbed(_) => self.end(right, into).await.map(|()| true),
            Answer::Done(_) => match self.step(right, &Merge::Thaw { frozen }).await? {
                Answer::Done(_) => Ok(false),
                other => Err(unexpected(other)),
            },
            other => Err(unexpected(other)),
        }
    }

    /// Proposes `decline` to the left range. If that range was merged away itself, follows the chain of
    /// surviving ranges, which inherit its decisions. Returns the range that answered, and its answer.
    async fn ask_left(&self, mut into: GroupId, decline: &Merge<'_>) -> Result<(GroupId, Answer), String> {
        loop {
            let why = match self.step(into, decline).await {
                Ok(answer) => return Ok((into, answer)),
                Err(why) => why,
            };
            let merged = self.client.merged(vec![into]).await;
            match merged.map_err(|why| why.to_string())?.first() {
                Some((_, successor)) => into = *successor,
                None => return Err(why),
            }
        }
    }

    /// Resolves an interrupted merge as [`Merger::give_up`] does, for a caller that does not know the index
    /// of the freeze.
    pub async fn resume(&self, right: GroupId, into: GroupId) -> Result<(), String> {
        // Ask the neighbour first, because the range may have been absorbed. The neighbour may then block the
        // replicas that the range would need to commit anything itself.
        let is_over = Merge::Decline {
            right: right.0,
            frozen: 0,
        };
        if let (successor, Answer::Absorbed(_)) = self.ask_left(into, &is_over).await? {
            return self.end(right, successor).await;
        }
        let again = Merge::Freeze {
            generation: 0,
            into: into.0,
        };
        match self.step(right, &again).await? {
            Answer::Frozen { frozen, .. } => self.give_up(right, into, frozen).await.map(drop),
            Answer::Refused { .. } => Ok(()), // The range has already been thawed.
            other => Err(unexpected(other)),
        }
    }

    async fn hand_over(
        &self,
        right: GroupId,
        into: GroupId,
        frozen: &Frozen,
        attempt: u64,
    ) -> Result<(), Stopped> {
        let begin = Merge::Begin {
            right: frozen.range.clone(),
            frozen: frozen.at,
            attempt,
            totals: frozen.totals,
        };
        if self.taken(into, &begin).await? {
            return Ok(()); // an earlier leader has completed the merge
        }
        let (mut parts, mut bytes, mut from) = (0, 0, Some(Vec::new()));
        while let Some(start) = from {
            let query = Export { from: Slice(&start) }.encode();
            let answer = self.ask(right, Kind::Read, query).await?;
            bytes += answer.len() as u64;
            if bytes > HANDED_BYTES_MAX {
                let most = MERGED_BYTES_MAX >> 20;
                return Err(
                    format!("the range holds more than {most} MiB, which is the limit for a merge").into(),
                );
            }
            let (rows, next) = match Answer::decode(&answer) {
                Some(Answer::Rows { rows, next }) => (rows, next),
                other => return Err(other.map_or_else(not_understood, unexpected).into()),
            };
            let rows = rows.iter().map(|(key, value)| (Slice(key), Slice(value)));
            let part = Merge::Rows {
                attempt,
                number: parts,
                rows: rows.collect(),
            };
            self.taken(into, &part).await?;
            (parts, from) = (parts + 1, next);
        }
        let absorb = Merge::Absorb { attempt, parts };
        self.taken(into, &absorb).await.map(drop)
    }

    /// Records the merge in the meta group, which allows every node to delete its replica of `right`.
    async fn end(&self, right: GroupId, into: GroupId) -> Result<(), String> {
        let ended = self.client.end_group(right, into).await;
        ended.map_err(|why| why.to_string())
    }

    /// Proposes a step to the left range. Returns `true` if that range has already absorbed the right one.
    async fn taken(&self, left: GroupId, step: &Merge<'_>) -> Result<bool, Stopped> {
        match self.step(left, step).await? {
            Answer::Done(_) => Ok(false),
            Answer::Absorbed(_) => Ok(true),
            Answer::Refused {
                why: Refused::Superseded,
                ..
            } => Err(Stopped::Superseded),
            other => Err(unexpected(other).into()),
        }
    }

    async fn step(&self, group: GroupId, step: &Merge<'_>) -> Result<Answer, String> {
        let answer = self.ask(group, Kind::Write, step.encode()).await?;
        Answer::decode(&answer).ok_or_else(not_understood)
    }

    async fn ask(&self, group: GroupId, kind: Kind, payload: Bytes) -> Result<Bytes, String> {
        answer_of(group, self.submit(group, kind, payload).await)
    }

    async fn submit(&self, group: GroupId, kind: Kind, payload: Bytes) -> Option<Outcome> {
        let request = Request {
            target: Target::Group(group),
            kind,
            payload,
            timeout: self.timeout,
        };
        ask(&self.service, request).await
    }
}

fn answer_of(group: GroupId, outcome: Option<Outcome>) -> Result<Bytes, String> {
    match outcome {
        Some(Outcome::Answered(answer)) => Ok(answer),
        Some(Outcome::Refused(refusal)) => Err(format!("range {}: {refusal}", group.0)),
        Some(Outcome::Unknown) | None => Err(format!("range {} did not answer", group.0)),
    }
}

fn unexpected(answer: Answer) -> String {
    match answer {
        Answer::Refused { why, range } => format!("range {}: {why}", range.group.0),
        _ => not_understood(),
    }
}

fn not_understood() -> String {
    "cannot decode the response of the range's leader, which runs another version of flotilla".to_owned()
}

/// The task that deletes local replicas of ranges that were merged away.
///
/// Each node does this independently. The group does not need to agree on its own deletion, and could not
/// once some of its replicas are gone.
pub(crate) struct Remover {
    pub(crate) client: MetaClient,
    pub(crate) view: View,
    pub(crate) intake: Intake,
}

impl Remover {
    /// Checks for merged ranges once per interval, until the future is dropped.
    pub(crate) async fn run(&self) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            let mut groups = self.view.doubtful();
            groups.retain(|group| *group != GroupId::META);
            for page in groups.chunks(PAGE_ROWS_MAX as usize) {
                match self.client.merged(page.to_vec()).await {
                    Ok(merged) => merged
                        .into_iter()
                        .for_each(|(group, into)| self.remove(group, into)),
                    Err(why) => tracing::debug!(%why, "cannot check for merged ranges; will retry"),
                }
            }
        }
    }

    fn remove(&self, group: GroupId, into: GroupId) {
        tracing::info!(
            range = group.0,
            into = into.0,
            "deleting the local replica of a range that was merged into its neighbour"
        );
        self.intake.order(Control::Remove {
            group,
            lowest: ReplicaId(u64::MAX),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::split::Totals;
    use crate::meta::descriptor::RangeDescriptor;
    use crate::service::RangeRoute;
    use multiraft::Ticket;
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU64, Ordering};

    const RIGHT: GroupId = GroupId(3);

    fn range() -> Described {
        Described(RangeDescriptor {
            group: RIGHT,
            start: Bytes::new(),
            end: None,
            generation: 1,
            replicas: BTreeMap::from([(ReplicaId(1), NodeId(1))]),
        })
    }

    /// A mock service that responds with the result of a function.
    struct Scripted<F>(F);

    impl<F: Fn(Request) -> Outcome + Send + Sync + 'static> Service for Scripted<F> {
        fn submit(&self, request: Request, ticket: Ticket) {
            ticket.answer(self.0(request));
        }

        fn group_of(&self, _key: &[u8]) -> GroupId {
            RIGHT
        }

        fn ranges(&self) -> Vec<RangeRoute> {
            Vec::new()
        }

        fn layout(&self) -> u64 {
            0
        }
    }

    fn merger(respond: impl Fn(Request) -> Outcome + Send + Sync + 'static) -> Merger {
        let service: Arc<dyn Service> = Arc::new(Scripted(respond));
        Merger {
            node: NodeId(1),
            client: MetaClient::new(service.clone(), TIMEOUT),
            service,
            timeout: TIMEOUT,
        }
    }

    #[tokio::test]
    async fn a_freeze_is_retried_a_few_times_while_transactions_are_open() {
        let after = |refusals: u64| {
            let attempts = AtomicU64::new(0);
            merger(
                move |_| match attempts.fetch_add(1, Ordering::Relaxed) < refusals {
                    true => Outcome::Refused(Refusal::Overloaded),
                    false => Outcome::Answered(Answer::Done(range()).encode()),
                },
            )
        };
        let freeze = Merge::Freeze {
            generation: 1,
            into: 2,
        };
        assert!(after(2).freeze(RIGHT, &freeze).await.is_ok());
        assert!(
            after(3)
                .freeze(RIGHT, &freeze)
                .await
                .is_err_and(|why| why.contains("txn ls"))
        );
    }

    #[tokio::test]
    async fn a_range_that_turns_out_too_large_is_not_handed_over_to_its_end() {
        let mebibytes = AtomicU64::new(70);
        let merger = merger(move |request| {
            let answer = match request.target {
                Target::Group(RIGHT) => Answer::Rows {
                    rows: vec![(vec![0; 1 << 10], Vec::new()); 1 << 10],
                    next: (mebibytes.fetch_sub(1, Ordering::Relaxed) > 1).then(Vec::new),
                },
                _ => Answer::Done(range()),
            };
            Outcome::Answered(answer.encode())
        });
        let frozen = Frozen {
            at: 1,
            range: range(),
            totals: Totals::of(&BTreeMap::<Bytes, Bytes>::new()),
        };
        let handed = merger.hand_over(RIGHT, GroupId(2), &frozen, 9).await;
        assert!(
            matches!(&handed, Err(Stopped::Failed(why)) if why.contains("32 MiB")),
            "{handed:?}"
        );
    }
}
