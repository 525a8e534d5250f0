//! Carries out the range splits that an operator or `split_auto.rs` requests.
//!
//! The splitter finds the range of each split key, measures its contents, takes IDs for the new ranges, and
//! proposes the split. It starts over if the range has changed in the meantime. The state machine decides
//! whether the split is valid when it applies the command.

use crate::meta_client::Ids;
use crate::ranges::split_journal::{Reason, SplitJournal};
use crate::requests::ask_until;
use bytes::Bytes;
use flotilla_client::internal::protocol::{self, PartRow, Rejection, SplitReport};
use flotilla_kv::txn::locks::ignoring_locks;
use flotilla_kv::{Answer, Query, Slice};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::split::crossings::RequestSpans;
use flotilla_range::split::{self, Part, Refused, Split, border};
use flotilla_range::view::View;
use flotilla_router::service::{Kind, Service, Target};
use multiraft::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store_redb::internal::Store;

mod divide;
mod profile;

/// The pause before a retry after a temporary obstacle.
const PAUSE: Duration = Duration::from_millis(50);
/// The time that must be left to propose a requested split again. A proposal waits for up to a second until the
/// range has no open transaction, and a timeout in that wait would hide the reason from the operator.
const RETRY_TIME_MIN: Duration = Duration::from_secs(2);
/// The number of keys that one size query measures. It is limited because the query blocks the worker.
const WEIGHED_KEYS: u32 = 1024;

/// Carries out split requests.
#[derive(Clone)]
pub(crate) struct Splitter {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) view: View,
    pub(crate) store: Weak<Store>,
    pub(crate) ids: Arc<Ids>,
    /// Records each completed split and its reason.
    pub(crate) journal: SplitJournal,
    /// The number of this node's workers, over which the IDs of new ranges must spread.
    pub(crate) workers: u64,
}

/// A request to split one or more ranges.
#[derive(Clone, Debug)]
pub(crate) struct SplitJob {
    /// The range to split, or `None` to split whichever ranges hold the split keys.
    pub(crate) range: Option<GroupId>,
    /// If set, the split is rejected unless the range has this generation.
    pub(crate) generation: Option<u64>,
    pub(crate) at: SplitPoints,
    /// The worker of this node on which the first new range should run, or `None` for any worker.
    pub(crate) worker: Option<usize>,
    /// Whether this is a dry run, which only reports what would be done.
    pub(crate) is_dry: bool,
    /// The time that the request had when it was made.
    pub(crate) timeout: Duration,
    pub(crate) until: Instant,
    pub(crate) reason: Reason,
}

impl SplitJob {
    /// Returns the time by which all ranges must be measured. The rest is for the proposal, whose outcome
    /// would be unknown after a timeout, or for an error to reach the client.
    fn measuring_deadline(&self) -> Instant {
        self.until - (self.timeout / 4).min(RETRY_TIME_MIN)
    }

    /// Returns the reason to report for a size query that was sent at `sent`, and failed with `rejection`.
    ///
    /// A read that times out is refused as if its range had no leader. That is misleading for the last of
    /// many queries, which gets only the rest of the request's time.
    fn query_failure(&self, rejection: Rejection, sent: Instant) -> Rejection {
        let was_late = sent + self.timeout / 2 > self.until;
        match rejection {
            Rejection::Refused(protocol::Reason::NoLeader) | Rejection::Unknown if was_late => {
                Rejection::Refused(protocol::Reason::TimedOut)
            }
            other => other,
        }
    }
}

/// The way in which the split keys are chosen.
#[derive(Clone, Debug)]
pub(crate) enum SplitPoints {
    /// Split so that each of these keys starts a range.
    Keys(BTreeSet<Bytes>),
    /// Split into this many parts of about equal size.
    Parts(u64),
    /// Split at the key that divides the load in half. The caller must first resolve this to `Keys`.
    Load,
    /// Split into at least two equal parts of about this many bytes each.
    Bytes(u64),
}

/// The size of a key span, in keys and in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Weight {
    pub(super) keys: u64,
    bytes: u64,
}

type Outcomes<T> = Result<T, Rejection>;

impl Splitter {
    /// Carries out the split request. After an error, the splits that have already completed remain in
    /// effect.
    pub(crate) async fn run(&self, job: SplitJob) -> Outcomes<SplitReport> {
        let keys = match &job.at {
            SplitPoints::Keys(keys) => keys.clone(),
            SplitPoints::Parts(_) | SplitPoints::Bytes(_) => {
                self.divide(&job, &RequestSpans::default()).await?
            }
            SplitPoints::Load => unreachable!("the caller resolves a split by load to a key"),
        };
        keys.iter().try_for_each(|key| check_tag(key))?;
        let mut report = SplitReport::default();
        // A dry run leaves the range as it is, so a second step would report the whole range again.
        let step_keys_max = if job.is_dry { usize::MAX } else { split::PARTS_MAX };
        let mut left = keys;
        while let Some(key) = left.first().cloned() {
            let mut range = self.locate(&key, job.until).await?;
            if range.start == key {
                // The key already seems to be a boundary, so no proposal would reveal a merge that has just
                // removed it. Refresh the route with a read.
                self.visit(&key, job.until).await?;
                range = self.locate(&key, job.until).await?;
            }
            check_range(&job, &range)?;
            let mut here: Vec<Bytes> = left
                .iter()
                .take_while(|key| range.span().contains(key))
                .take(step_keys_max)
                .cloned()
                .collect();
            if here[0] == range.start {
                report.borders.push(here.remove(0).to_vec());
                left.pop_first();
            }
            if !here.is_empty() && self.split(&job, &range, &here, &mut report).await? {
                for key in &here {
                    left.remove(key);
                }
            }
        }
        Ok(report)
    }

    /// Splits one range at `keys`. Returns `false` if the range has changed, in which case the caller must
    /// retry.
    async fn split(
        &self,
        job: &SplitJob,
        range: &RangeDescriptor,
        keys: &[Bytes],
        report: &mut SplitReport,
    ) -> Outcomes<bool> {
        // Skip measuring the parts of an automatic split, because its report is not shown.
        let weights = if job.reason.is_by_hand() {
            self.weigh_parts(range, keys, job).await?
        } else {
            vec![Weight::default(); keys.len() + 1]
        };
        if job.is_dry {
            let nobody = vec![0; keys.len()];
            note(report, range, &planned(range, keys, &nobody), &weights);
            return Ok(true);
        }
        let groups = self.take_group_ids(job, range, keys.len()).await?;
        let parts = keys.iter().zip(&groups);
        let command = Split {
            generation: range.generation,
            parts: parts
                .map(|(start, group)| Part {
                    start: Slice(start),
                    group: *group,
                })
                .collect(),
        };
        match self.propose(range.group, command.encode(), job).await? {
            split::Answer::Done(ranges) => {
                let ranges: Vec<RangeDescriptor> = ranges.into_iter().map(|range| range.0).collect();
                self.view.learn(&ranges);
                self.journal.note(range, &ranges, &job.reason);
                note(report, range, &ranges, &weights);
                Ok(true)
            }
            split::Answer::Refused { why, range } => {
                self.view.learn(std::slice::from_ref(&range.0));
                match why {
                    Refused::Generation(_) | Refused::Changing | Refused::Ids => pause(job.until, &why).await,
                    _ => Err(Rejection::BadRequest(why.to_string())),
                }
            }
        }
    }

    /// Proposes a split, and returns the range's answer. If the range is overloaded or still has open
    /// transactions, an operator's split is retried. An automatic split is not, because each attempt delays the
    /// range's new transactions, and `split_auto.rs` repeats it later.
    async fn propose(&self, group: GroupId, payload: Bytes, job: &SplitJob) -> Outcomes<split::Answer> {
        let may_retry = || job.reason.is_by_hand() && Instant::now() + RETRY_TIME_MIN < job.until;
        let answer = loop {
            let target = Target::Group(group);
            match ask_until(&self.service, target, Kind::Write, payload.clone(), job.until).await {
                Err(Rejection::Refused(protocol::Reason::Overloaded)) if may_retry() => {
                    // pace: An overloaded node refuses at once, so wait before retrying.
                    tokio::time::sleep(PAUSE).await;
                }
                answer => break answer?,
            }
        };
        split::Answer::decode(&answer).ok_or_else(|| {
            Rejection::BadRequest(
                "cannot decode the response of the range's leader, which runs another version of flotilla"
                    .to_owned(),
            )
        })
    }

    /// Returns the descriptor of the range that holds `key`. Queries the range's replicas if the route table
    /// lacks it.
    async fn locate(&self, key: &Bytes, until: Instant) -> Outcomes<RangeDescriptor> {
        loop {
            let routes = self.view.routes();
            let group = routes.group_of(key);
            let known = routes.descriptors().find(|range| range.group == group).cloned();
            if let Some(range) = known.filter(|range| range.span().contains(key)) {
                return Ok(range);
            }
            drop(routes);
            self.visit(key, until).await?;
            pause(until, &"no range serves the key at the moment; try again").await?;
        }
    }

    /// Sends a read for `key`, which updates the route table with the range that serves it.
    async fn visit(&self, key: &Bytes, until: Instant) -> Outcomes<()> {
        let keys = vec![Slice(key)];
        let query = Query::Exists { keys }.encode();
        ask_until(&self.service, Target::Key(key.clone()), Kind::Read, query, until).await?;
        Ok(())
    }

    /// Returns the group IDs for `count` new parts of `range`. The IDs after each are free for its replicas.
    async fn take_group_ids(
        &self,
        job: &SplitJob,
        range: &RangeDescriptor,
        count: usize,
    ) -> Outcomes<Vec<u64>> {
        let stride = id_stride(range.replicas.len() as u64, self.workers);
        // One of any `workers` consecutive IDs selects the wanted worker.
        let skipped_max = job.worker.map_or(0, |_| self.workers - 1);
        let ids = self
            .take_ids(skipped_max + stride * count as u64, job.until)
            .await?;
        let is_elsewhere = |id: &u64| {
            job.worker
                .is_some_and(|worker| id % self.workers != worker as u64)
        };
        let stride = usize::try_from(stride).expect("few replicas");
        Ok(ids.skip_while(is_elsewhere).step_by(stride).take(count).collect())
    }

    /// Takes IDs for new groups and their replicas, waiting for a refill if necessary. This node's pool can
    /// run out while the meta group has no majority.
    async fn take_ids(&self, count: u64, until: Instant) -> Outcomes<std::ops::Range<u64>> {
        loop {
            if let Some(ids) = self.ids.take(count) {
                return Ok(ids);
            }
            let why = "this node has no IDs left for new ranges, and received none from the meta group: check \
                 that the meta group has a majority";
            pause(until, &why).await?;
        }
    }

    /// Returns the size of each part that splitting `range` at `keys` would create.
    async fn weigh_parts(
        &self,
        range: &RangeDescriptor,
        keys: &[Bytes],
        job: &SplitJob,
    ) -> Outcomes<Vec<Weight>> {
        let starts = std::iter::once(&range.start).chain(keys);
        let ends = keys.iter().map(Some).chain([range.end.as_ref()]);
        let mut weights = Vec::with_capacity(keys.len() + 1);
        for (start, end) in starts.zip(ends) {
            let mut weight = Weight::default();
            let mut next = Some(start.clone());
            while let Some(from) = next {
                // The leader already knows the size of the whole range, unless it is still counting.
                let most = if keys.is_empty() { u32::MAX } else { WEIGHED_KEYS };
                let found = self.weigh_for(job, &from, end, most).await?;
                weight.keys += found.0.keys;
                weight.bytes += found.0.bytes;
                next = found.1;
            }
            weights.push(weight);
        }
        Ok(weights)
    }

    /// Measures keys as [`Splitter::weigh`] does, within the time that `job` has for that.
    async fn weigh_for(
        &self,
        job: &SplitJob,
        start: &Bytes,
        end: Option<&Bytes>,
        keys: u32,
    ) -> Outcomes<(Weight, Option<Bytes>)> {
        let sent = Instant::now();
        let weighed = self.weigh(start, end, keys, job.measuring_deadline()).await;
        weighed.map_err(|rejection| job.query_failure(rejection, sent))
    }

    /// Measures up to `keys` keys from `start`. Returns their size, and the next key if more remain.
    pub(super) async fn weigh(
        &self,
        start: &Bytes,
        end: Option<&Bytes>,
        keys: u32,
        until: Instant,
    ) -> Outcomes<(Weight, Option<Bytes>)> {
        let first = Slice(start);
        let end = end.map(|end| Slice(end));
        let query = Query::Weigh {
            start: first,
            end,
            keys,
        }
        .encode();
        // The size only guides a split, so it need not wait for the changes of open transactions.
        let query = ignoring_locks(&query);
        let target = Target::Key(start.clone());
        let answer = ask_until(&self.service, target, Kind::Read, query, until).await?;
        let number = |value: &Option<Bytes>| Some(u64::from_le_bytes(value.as_deref()?.try_into().ok()?));
        match Answer::decode(answer) {
            Some(Answer::Values(values)) if values.len() == 3 => {
                let weight = Weight {
                    keys: number(&values[0]).unwrap_or_default(),
                    bytes: number(&values[1]).unwrap_or_default(),
                };
                Ok((weight, values[2].clone()))
            }
            _ => Err(Rejection::BadRequest(
                "the range's leader did not report the size of the range".to_owned(),
            )),
        }
    }
}

/// Pauses before a retry and returns `Ok(false)`. Fails with `why` if no time is left for a retry.
async fn pause(until: Instant, why: &(impl ToString + Sync)) -> Outcomes<bool> {
    if Instant::now() + PAUSE < until {
        // pace: The obstacle to the split is temporary, so wait before retrying.
        tokio::time::sleep(PAUSE).await;
    } else {
        return Err(Rejection::BadRequest(why.to_string()));
    }
    Ok(false)
}

fn unknown(range: GroupId) -> Rejection {
    Rejection::BadRequest(format!(
        "there is no range {}: list the ranges with `flotilla range ls`",
        range.0
    ))
}

fn shown(key: &[u8]) -> String {
    format!("\"{}\"", key.escape_ascii())
}

/// Rejects a split key that would separate keys with the same tag. The error suggests the tag's boundary
/// instead.
fn check_tag(key: &[u8]) -> Outcomes<()> {
    let border = border(key);
    if border == key {
        Ok(())
    } else {
        Err(Rejection::BadRequest(format!(
            "{} lies inside the tag {}, whose keys stay together: split at {1} instead",
            shown(key),
            shown(border)
        )))
    }
}

/// Rejects a range that is not the one that `job` names. The error omits the split key, because it may be
/// logged.
fn check_range(job: &SplitJob, range: &RangeDescriptor) -> Outcomes<()> {
    let id = range.group.0;
    if job.range.is_some_and(|wanted| wanted != range.group) {
        let wanted = job.range.map_or(0, |wanted| wanted.0);
        let hint = "find a key's range with `flotilla range locate`";
        return Err(Rejection::BadRequest(format!(
            "a split key lies in range {id}, not in range {wanted}: {hint}"
        )));
    }
    match job.generation {
        Some(wanted) if wanted != range.generation => Err(Rejection::BadRequest(format!(
            "range {id} is now at generation {}, not {wanted}: check it with `flotilla range show {id}`",
            range.generation
        ))),
        _ => Ok(()),
    }
}

/// Returns the number of IDs to take for each new range, which needs one for its group and one for each
/// replica.
///
/// A group's ID modulo the number of workers selects its worker. The result has no common divisor with that
/// number, so that consecutive ranges go to all workers in turn. For example, a stride of four would put all
/// ranges with three replicas on one of four workers.
fn id_stride(replicas: u64, workers: u64) -> u64 {
    let divides_both =
        |stride: u64, divisor| stride.is_multiple_of(divisor) && workers.is_multiple_of(divisor);
    let mut strides = replicas + 1..;
    let found = strides.find(|stride| !(2..=workers).any(|divisor| divides_both(*stride, divisor)));
    found.expect("one of any `workers` consecutive numbers is coprime to it")
}

/// Returns the descriptors that a split would create, for a dry run. They have no replicas, and `ids` are
/// placeholders.
fn planned(range: &RangeDescriptor, keys: &[Bytes], ids: &[u64]) -> Vec<RangeDescriptor> {
    let starts = std::iter::once(&range.start).chain(keys);
    let ends = keys.iter().cloned().map(Some).chain([range.end.clone()]);
    let groups = std::iter::once(range.group.0).chain(ids.iter().copied());
    let part = |((start, end), group): ((&Bytes, Option<Bytes>), u64)| RangeDescriptor {
        group: GroupId(group),
        start: start.clone(),
        end,
        generation: range.generation + 1,
        replicas: BTreeMap::new(),
    };
    starts.zip(ends).zip(groups).map(part).collect()
}

fn note(report: &mut SplitReport, range: &RangeDescriptor, parts: &[RangeDescriptor], weights: &[Weight]) {
    let sum = weights.iter().fold(Weight::default(), |sum, weight| Weight {
        keys: sum.keys + weight.keys,
        bytes: sum.bytes + weight.bytes,
    });
    report.before.push(row(range, sum));
    let parts = parts.iter().zip(weights);
    report
        .after
        .extend(parts.map(|(part, weight)| row(part, *weight)));
}

fn row(range: &RangeDescriptor, weight: Weight) -> PartRow {
    PartRow {
        id: range.group.0,
        start: range.start.to_vec(),
        end: range.end.as_ref().map(|end| end.to_vec()),
        generation: range.generation,
        keys: weight.keys,
        bytes: weight.bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Reason::{NoLeader, Stopping, TimedOut};

    #[test]
    fn a_missing_leader_is_reported_only_if_the_query_had_time_to_find_one() {
        let start = Instant::now();
        let timeout = Duration::from_secs(1);
        let job = SplitJob {
            range: None,
            generation: None,
            at: SplitPoints::Parts(2),
            worker: None,
            is_dry: false,
            timeout,
            until: start + timeout,
            reason: Reason::by_hand("at keys", "admin"),
        };
        let late = job.measuring_deadline();
        assert!(late < job.until);
        for (reason, sent, expected) in [
            (NoLeader, start, NoLeader),
            (NoLeader, late, TimedOut),
            (Stopping, late, Stopping),
        ] {
            let failure = job.query_failure(Rejection::Refused(reason), sent);
            assert_eq!(failure, Rejection::Refused(expected));
        }
    }
}
