//! Splits ranges, as an operator or `split_auto.rs` orders: finds the range of each key, looks at what it holds, takes ids and
//! proposes. If a range has changed meanwhile, it looks again. Whether a range may be split there is decided when the command is
//! applied.

use crate::kv::{Answer, Query, Slice};
use crate::meta::descriptor::RangeDescriptor;
use crate::meta_client::Ids;
use crate::range_ops::split::{self, Part, Refused, Split, border};
use crate::ranges::split_journal::{Reason, SplitJournal};
use crate::rejection::refused;
use crate::service::{Kind, Request, Service, Target, ask};
use crate::view::View;
use bytes::Bytes;
use flotilla_client::protocol::{PartRow, Rejection, SplitReport};
use multiraft::{GroupId, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Between two attempts at what is in somebody's way.
const PAUSE: Duration = Duration::from_millis(50);
/// Keys that a worker weighs at a time: it does nothing else meanwhile.
const WEIGHED_KEYS: u32 = 1024;
/// How many looks at a range decide where one part of it ends.
const LOOKS_PER_PART: u64 = 16;

/// Splits ranges.
#[derive(Clone)]
pub(crate) struct Splitter {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) view: View,
    pub(crate) ids: Arc<Ids>,
    /// Hears what was split, and why.
    pub(crate) journal: SplitJournal,
}

/// What is wanted.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    /// Only this range; None: whichever hold the keys.
    pub(crate) range: Option<GroupId>,
    /// Only while the range is of this generation.
    pub(crate) generation: Option<u64>,
    pub(crate) at: At,
    /// Only say what would be done.
    pub(crate) is_dry: bool,
    pub(crate) until: Instant,
    pub(crate) reason: Reason,
}

/// Where to split.
#[derive(Clone, Debug)]
pub(crate) enum At {
    /// Before these keys.
    Keys(BTreeSet<Bytes>),
    /// Into so many parts of about the same size.
    Parts(u64),
    /// Where its load falls into halves; whoever knows the load finds out before.
    Load,
    /// Into parts of the same size, two at least, with about so many bytes each.
    Bytes(u64),
}

/// Keys and bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Weight {
    keys: u64,
    bytes: u64,
}

type Outcomes<T> = Result<T, Rejection>;

impl Splitter {
    /// Does it, or says why not. What was done before something failed stays done.
    pub(crate) async fn run(&self, order: Order) -> Outcomes<SplitReport> {
        let keys = match &order.at {
            At::Keys(keys) => keys.clone(),
            At::Parts(_) | At::Bytes(_) => self.divide(&order).await?,
            At::Load => unreachable!("a key was found"),
        };
        keys.iter().try_for_each(|key| check_tag(key))?;
        let mut report = SplitReport::default();
        let mut left = keys;
        while let Some(key) = left.first().cloned() {
            let mut range = self.locate(&key, order.until).await?;
            if range.start == key {
                // Nothing would be proposed that could show that this border was merged away a moment ago.
                self.visit(&key, order.until).await?;
                range = self.locate(&key, order.until).await?;
            }
            check_range(&order, &range, &key)?;
            let mut here: Vec<Bytes> = left
                .iter()
                .take_while(|key| range.span().contains(key))
                .take(split::PARTS_MAX)
                .cloned()
                .collect();
            if here[0] == range.start {
                report.borders.push(here.remove(0).to_vec());
                left.pop_first();
            }
            if !here.is_empty() && self.split(&order, &range, &here, &mut report).await? {
                left.retain(|key| !here.contains(key));
            }
        }
        Ok(report)
    }

    /// One range at these keys. False: it has changed meanwhile, look again.
    async fn split(
        &self,
        order: &Order,
        range: &RangeDescriptor,
        keys: &[Bytes],
        report: &mut SplitReport,
    ) -> Outcomes<bool> {
        // Nobody looks at what a node reports to itself.
        let weights = match order.reason.is_by_hand() {
            true => self.weigh_parts(range, keys, order.until).await?,
            false => vec![Weight::default(); keys.len() + 1],
        };
        if order.is_dry {
            let nobody = vec![0; keys.len()];
            note(report, range, &planned(range, keys, &nobody), &weights);
            return Ok(true);
        }
        let count = 1 + range.replicas.len() as u64;
        let ids = self.take_ids(count * keys.len() as u64, order.until).await?;
        let groups: Vec<u64> = ids
            .step_by(usize::try_from(count).expect("few replicas"))
            .collect();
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
        match self.propose(range.group, command.encode(), order.until).await? {
            split::Answer::Done(ranges) => {
                let ranges: Vec<RangeDescriptor> = ranges.into_iter().map(|range| range.0).collect();
                self.view.learn(&ranges);
                self.journal.note(range, &ranges, &order.reason);
                note(report, range, &ranges, &weights);
                Ok(true)
            }
            split::Answer::Refused { why, range } => {
                self.view.learn(std::slice::from_ref(&range.0));
                match why {
                    Refused::Generation(_) | Refused::Changing | Refused::Ids => {
                        pause(order.until, &why).await
                    }
                    _ => Err(Rejection::BadRequest(why.to_string())),
                }
            }
        }
    }

    async fn propose(&self, group: GroupId, payload: Bytes, until: Instant) -> Outcomes<split::Answer> {
        let answer = self
            .ask(Target::Group(group), Kind::Write, payload, until)
            .await?;
        split::Answer::decode(&answer).ok_or_else(|| {
            Rejection::BadRequest("the leader of the range runs another version of flotilla".to_owned())
        })
    }

    /// The range that holds a key, as its own replicas know it.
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
            pause(until, &"nobody serves the key").await?;
        }
    }

    /// Whoever serves the key answers, and on the way this node learns who that is.
    async fn visit(&self, key: &Bytes, until: Instant) -> Outcomes<()> {
        let keys = vec![Slice(key)];
        let query = Query::Exists { keys }.encode();
        self.ask(Target::Key(key.clone()), Kind::Read, query, until)
            .await?;
        Ok(())
    }

    /// The ids of new groups and their replicas. Those of this node may be used up while the meta group has no quorum.
    async fn take_ids(&self, count: u64, until: Instant) -> Outcomes<std::ops::Range<u64>> {
        loop {
            if let Some(ids) = self.ids.take(count) {
                return Ok(ids);
            }
            let why =
                "this node has no ids left for new ranges, and the meta group gives none: has it a quorum?";
            pause(until, &why).await?;
        }
    }

    /// What each part of a range holds that these keys make.
    async fn weigh_parts(
        &self,
        range: &RangeDescriptor,
        keys: &[Bytes],
        until: Instant,
    ) -> Outcomes<Vec<Weight>> {
        let starts = std::iter::once(&range.start).chain(keys);
        let ends = keys.iter().map(Some).chain([range.end.as_ref()]);
        let mut weights = Vec::with_capacity(keys.len() + 1);
        for (start, end) in starts.zip(ends) {
            let mut weight = Weight::default();
            let mut next = Some(start.clone());
            while let Some(from) = next {
                // The leader knows the weight of the whole, unless it is counting.
                let most = if keys.is_empty() { u32::MAX } else { WEIGHED_KEYS };
                let found = self.weigh(&from, end, most, until).await?;
                weight.keys += found.0.keys;
                weight.bytes += found.0.bytes;
                next = found.1;
            }
            weights.push(weight);
        }
        Ok(weights)
    }

    /// The next keys from `start` on, and the one after them.
    async fn weigh(
        &self,
        start: &Bytes,
        end: Option<&Bytes>,
        keys: u32,
        until: Instant,
    ) -> Outcomes<(Weight, Option<Bytes>)> {
        let (first, end) = (Slice(start), end.map(|end| Slice(end)));
        let query = Query::Weigh {
            start: first,
            end,
            keys,
        }
        .encode();
        let answer = self
            .ask(Target::Key(start.clone()), Kind::Read, query, until)
            .await?;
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
                "the range's leader did not weigh it".to_owned(),
            )),
        }
    }

    /// The keys that cut a range into parts of about the same size.
    async fn divide(&self, order: &Order) -> Outcomes<BTreeSet<Bytes>> {
        let id = order.range.expect("the caller sees to it");
        let range = self
            .view
            .routes()
            .descriptors()
            .find(|range| range.group == id)
            .cloned();
        let range = range.ok_or_else(|| unknown(id))?;
        let whole = self.weigh_parts(&range, &[], order.until).await?[0];
        let (parts, least) = match order.at {
            At::Parts(parts) => (parts, parts),
            At::Bytes(bytes) => ((whole.bytes / bytes).clamp(2, split::PARTS_MAX as u64), 2),
            At::Keys(_) | At::Load => unreachable!("there are keys"),
        };
        let keys = whole.keys / (parts * LOOKS_PER_PART);
        let keys = u32::try_from(keys).unwrap_or(u32::MAX).clamp(1, WEIGHED_KEYS);
        let (mut passed, mut found, mut next) = (0, BTreeSet::new(), Some(range.start.clone()));
        while let Some(from) = next.take_if(|_| (found.len() as u64) + 1 < parts) {
            let due = whole.bytes * (found.len() as u64 + 1) / parts;
            if passed >= due {
                let border = Bytes::copy_from_slice(border(&from));
                if border > range.start && found.last().is_none_or(|last| border > *last) {
                    found.insert(border);
                }
            }
            let (weight, after) = self.weigh(&from, range.end.as_ref(), keys, order.until).await?;
            passed += weight.bytes;
            next = after;
        }
        match found.len() as u64 + 1 >= least {
            true => Ok(found),
            false => Err(Rejection::BadRequest(format!(
                "range {} holds {} keys, which make {} parts at most: keys that share a tag stay together",
                id.0,
                whole.keys,
                found.len() + 1
            ))),
        }
    }

    async fn ask(&self, target: Target, kind: Kind, payload: Bytes, until: Instant) -> Outcomes<Bytes> {
        let request = Request {
            target,
            kind,
            payload,
            timeout: until.saturating_duration_since(Instant::now()),
        };
        match ask(&self.service, request).await {
            Some(Outcome::Answered(answer)) => Ok(answer),
            Some(Outcome::Refused(refusal)) => Err(refused(refusal)),
            Some(Outcome::Unknown) | None => Err(Rejection::Unknown),
        }
    }
}

/// Waits a moment before another look; an error when there is no time left for one.
async fn pause(until: Instant, why: &(impl ToString + Sync)) -> Outcomes<bool> {
    match Instant::now() + PAUSE < until {
        true => tokio::time::sleep(PAUSE).await, // pace: what is in the way ends by itself
        false => return Err(Rejection::BadRequest(why.to_string())),
    }
    Ok(false)
}

fn unknown(range: GroupId) -> Rejection {
    Rejection::BadRequest(format!(
        "there is no range {}: `flotilla range ls` lists them",
        range.0
    ))
}

fn shown(key: &[u8]) -> String {
    format!("\"{}\"", key.escape_ascii())
}

/// Keys that share a tag stay together: whoever names one of them means something else.
fn check_tag(key: &[u8]) -> Outcomes<()> {
    let border = border(key);
    match border == key {
        true => Ok(()),
        false => Err(Rejection::BadRequest(format!(
            "{} lies inside the tag {}, whose keys stay together: split at {1} instead",
            shown(key),
            shown(border)
        ))),
    }
}

fn check_range(order: &Order, range: &RangeDescriptor, key: &[u8]) -> Outcomes<()> {
    let id = range.group.0;
    if order.range.is_some_and(|wanted| wanted != range.group) {
        let wanted = order.range.map_or(0, |wanted| wanted.0);
        let (key, hint) = (shown(key), "`flotilla range locate` tells where keys are");
        return Err(Rejection::BadRequest(format!(
            "{key} lies in range {id}, not in range {wanted}: {hint}"
        )));
    }
    match order.generation {
        Some(wanted) if wanted != range.generation => Err(Rejection::BadRequest(format!(
            "range {id} is of generation {} by now, not {wanted}: look at it again with `flotilla range show {id}`",
            range.generation
        ))),
        _ => Ok(()),
    }
}

/// What a split would make, as far as it is known before; new ranges have no ids yet.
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
