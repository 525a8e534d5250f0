//! Merges a range that this node leads into its left neighbour, and ends the replicas of ranges that were merged away. What the steps
//! mean: `merge.rs` at the top.
//!
//! A merge that stops anywhere is taken up by whoever leads the range next: a frozen range is either absorbed already, or thawed once its
//! neighbour has promised not to absorb it.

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
use multiraft::{Control, GroupId, NodeId, Outcome, ReplicaId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How long each step may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// A range may have grown since it was weighed, and the answers that it keeps are not weighed at all.
const HANDED_BYTES_MAX: u64 = 2 * MERGED_BYTES_MAX;
/// How often to look for ranges that were merged away.
const INTERVAL: Duration = Duration::from_secs(2);

/// Merges ranges. Cheap to clone.
#[derive(Clone)]
pub struct Merger {
    /// This node.
    pub node: NodeId,
    /// The way to the ranges.
    pub service: Arc<dyn Service>,
    /// The way to the meta group.
    pub client: MetaClient,
    /// How long each step may take.
    pub timeout: Duration,
}

/// Why a merge did not come to its end.
#[derive(Debug)]
pub enum Stopped {
    /// Another node has taken it up, as after a change of leaders: it must be left alone.
    Superseded,
    /// Anything else.
    Failed(String),
}

impl From<String> for Stopped {
    fn from(why: String) -> Stopped {
        Stopped::Failed(why)
    }
}

/// A frozen range.
struct Frozen {
    /// By this entry of its log.
    at: u64,
    range: Described,
    totals: crate::kv::split::Totals,
}

impl Merger {
    /// Merges the range into its neighbour: Ok when that has its keys. If not, the range serves them as before, or somebody has to come
    /// back to it.
    pub async fn merge(&self, right: GroupId, into: GroupId, generation: u64) -> Result<(), Stopped> {
        // A neighbour that does not answer now would leave the keys without service.
        let nothing = Query::Exists { keys: Vec::new() }.encode();
        if is_wrong_range(&self.ask(into, Kind::Read, nothing).await?) {
            return Err(format!("range {} is being merged itself", into.0).into());
        }
        // A unique ID keeps the rows of two simultaneous attempts apart. It is fetched before the freeze, so that the keys
        // stay in service while the meta group does not answer.
        let fresh = self.client.grant(self.node, 1).await;
        let attempt = fresh.map_err(|why| why.to_string())?.start;
        let freeze = Merge::Freeze {
            generation,
            into: into.0,
        };
        let frozen = match self.step(right, &freeze).await? {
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

    /// A frozen range that nobody merges goes on, unless its neighbour has its keys already. True: that is so.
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

    /// What a range decided, whoever was merged with it knows since.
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

    /// The same for whoever does not know since when it is frozen.
    pub async fn resume(&self, right: GroupId, into: GroupId) -> Result<(), String> {
        // It may be over. Then its neighbour may hold up the replicas that it would need to agree on anything itself.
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
            Answer::Refused { .. } => Ok(()), // it is not frozen any more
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
            return Ok(()); // whoever led the range before has done it
        }
        let (mut parts, mut bytes, mut from) = (0, 0, Some(Vec::new()));
        while let Some(start) = from {
            let query = Export { from: Slice(&start) }.encode();
            let answer = self.ask(right, Kind::Read, query).await?;
            bytes += answer.len() as u64;
            if bytes > HANDED_BYTES_MAX {
                let most = MERGED_BYTES_MAX >> 20;
                return Err(format!("it holds more than the {most} MiB that are merged").into());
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

    /// From now on every node that has a replica of it may remove it.
    async fn end(&self, right: GroupId, into: GroupId) -> Result<(), String> {
        let ended = self.client.end_group(right, into).await;
        ended.map_err(|why| why.to_string())
    }

    /// True: the left range has all keys already.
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
        let request = Request {
            target: Target::Group(group),
            kind,
            payload,
            timeout: self.timeout,
        };
        match ask(&self.service, request).await {
            Some(Outcome::Answered(answer)) => Ok(answer),
            Some(Outcome::Refused(refusal)) => Err(format!("range {}: {refusal}", group.0)),
            Some(Outcome::Unknown) | None => Err(format!("range {} did not answer", group.0)),
        }
    }
}

fn unexpected(answer: Answer) -> String {
    match answer {
        Answer::Refused { why, range } => format!("range {}: {why}", range.group.0),
        _ => not_understood(),
    }
}

fn not_understood() -> String {
    "the leader of the range runs another version of flotilla".to_owned()
}

/// Ends the replicas here of ranges that were merged away. Each node does it for itself: the group need not agree on its own end, and
/// cannot once some of its replicas are gone.
pub(crate) struct Remover {
    pub(crate) client: MetaClient,
    pub(crate) view: View,
    pub(crate) intake: Intake,
}

impl Remover {
    /// Runs until it is dropped.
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
                    Err(why) => tracing::debug!(%why, "ranges that were merged away are looked for later"),
                }
            }
        }
    }

    fn remove(&self, group: GroupId, into: GroupId) {
        tracing::info!(
            range = group.0,
            into = into.0,
            "a range was merged away: its replica here ends"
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

    /// Agrees to everything, and the right range has so many parts of 1 MiB left.
    struct Large(AtomicU64);

    impl Service for Large {
        fn submit(&self, request: Request, ticket: Ticket) {
            let answer = match request.target {
                Target::Group(RIGHT) => Answer::Rows {
                    rows: vec![(vec![0; 1 << 10], Vec::new()); 1 << 10],
                    next: (self.0.fetch_sub(1, Ordering::Relaxed) > 1).then(Vec::new),
                }
                .encode(),
                _ => Answer::Done(range()).encode(),
            };
            ticket.answer(Outcome::Answered(answer));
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

    #[tokio::test]
    async fn a_range_that_turns_out_too_large_is_not_handed_over_to_its_end() {
        let service: Arc<dyn Service> = Arc::new(Large(AtomicU64::new(70)));
        let merger = Merger {
            node: NodeId(1),
            client: MetaClient::new(service.clone(), TIMEOUT),
            service,
            timeout: TIMEOUT,
        };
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
