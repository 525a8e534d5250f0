//! Acknowledges pending entries, and moves them between consumers, for XACK, XCLAIM and XAUTOCLAIM.

use super::entries::pair;
use super::group::{Delivery, Group};
use super::id::{Id, IdRange};
use super::storage::{AccessResult, ParsedArguments, Stream, accept};
use crate::collection::Outcome;
use crate::encoding::Slice;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number of pending entries that XAUTOCLAIM examines for each one that it may return, as in Redis.
const EXAMINED_PER_CLAIM: u64 = 10;

/// The time that a claim records as the last delivery. A time before 1970 or in the future means the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryTime {
    /// This many milliseconds before the range's time.
    Ago(i64),
    /// This many milliseconds after 1970.
    At(i64),
}

/// The arguments of XCLAIM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim<'a> {
    /// The name of the consumer that receives the entries.
    #[serde(borrow)]
    pub consumer: Slice<'a>,
    /// The time in milliseconds that must have passed since an entry's last delivery.
    pub idle_min: u64,
    /// The IDs of the entries.
    pub ids: Vec<Id>,
    /// The time that is recorded as the last delivery.
    pub time: DeliveryTime,
    /// The number of deliveries to record, instead of counting this one.
    pub deliveries: Option<u64>,
    /// Whether entries that are not pending are claimed too.
    pub is_forced: bool,
    /// Whether the answer has only IDs. The claim then does not count as a delivery.
    pub has_only_ids: bool,
    /// The ID to which the group's position advances, if it is still before it.
    pub last_delivered: Id,
}

/// The arguments of XAUTOCLAIM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoClaim<'a> {
    /// The name of the consumer that receives the entries.
    #[serde(borrow)]
    pub consumer: Slice<'a>,
    /// The time in milliseconds that must have passed since an entry's last delivery.
    pub idle_min: u64,
    /// The least ID to examine.
    pub first: Id,
    /// The maximum number of claimed and deleted entries in the answer.
    pub count: u64,
    /// Whether the answer has only IDs. The claim then does not count as a delivery.
    pub has_only_ids: bool,
}

/// Runs XACK.
pub(super) fn acknowledge(
    stream: &mut Stream<'_>,
    group: &[u8],
    ids: &ParsedArguments<'_, Vec<Id>>,
) -> Outcome {
    let Some(mut group) = Group::find(stream, group)? else {
        return Ok(Tree::Integer(0));
    };
    let mut count = 0;
    for id in accept(ids)? {
        count += i64::from(group.acknowledge(stream, *id)?);
    }
    group.save(stream)?;
    Ok(Tree::Integer(count))
}

/// Runs XCLAIM. A pending entry that has been deleted from the stream is acknowledged.
pub(super) fn claim(
    stream: &mut Stream<'_>,
    group: &[u8],
    claim: &ParsedArguments<'_, Claim<'_>>,
) -> Outcome {
    let mut group = Group::open(stream, group)?;
    let claim = accept(claim)?;
    group.note_attempt(stream, claim.consumer.0)?;
    let now = stream.context.now();
    group.state.last_delivered = group.state.last_delivered.max(claim.last_delivered);
    let time = match claim.time {
        DeliveryTime::Ago(ms) => u64::try_from(ms).ok().and_then(|ms| now.checked_sub(ms)),
        DeliveryTime::At(ms) => u64::try_from(ms).ok(),
    };
    let mut claimed = Vec::new();
    for &id in &claim.ids {
        let Some(value) = stream.entry(id)? else {
            group.acknowledge(stream, id)?;
            continue;
        };
        let count = match group.delivery(stream, id)? {
            Some(old) if old.is_idle(now, claim.idle_min) => old.count,
            None if claim.is_forced => 1,
            _ => continue,
        };
        let count = claim
            .deliveries
            .unwrap_or(count.saturating_add(u64::from(!claim.has_only_ids)));
        let delivery = Delivery::to(claim.consumer.0, time.unwrap_or(now).min(now), count);
        claimed.push(transfer(
            stream,
            &mut group,
            id,
            &delivery,
            (!claim.has_only_ids).then_some(value),
        )?);
    }
    group.save(stream)?;
    Ok(Tree::Array(claimed))
}

/// Records `delivery` for the entry `id`. Returns the entry if its stored `value` is given, and otherwise its ID.
fn transfer(
    stream: &mut Stream<'_>,
    group: &mut Group,
    id: Id,
    delivery: &Delivery,
    value: Option<Bytes>,
) -> AccessResult<Tree> {
    group.deliver(stream, id, delivery)?;
    group.note_delivery(stream, &delivery.consumer, true)?;
    match value {
        Some(value) => Ok(pair((id, stream.fields(&value)?))),
        None => Ok(id.into()),
    }
}

impl AutoClaim<'_> {
    /// Answers with the ID at which to continue, the claimed entries, and the IDs of the pending entries that it has
    /// acknowledged because they were deleted from the stream.
    pub(super) fn run(&self, stream: &mut Stream<'_>, group: &[u8]) -> Outcome {
        let mut group = Group::open(stream, group)?;
        group.note_attempt(stream, self.consumer.0)?;
        let now = stream.context.now();
        let mut claimed = Vec::new();
        let mut deleted = Vec::new();
        let mut rest = IdRange::starting_at(self.first);
        let mut attempts = self.count.saturating_mul(EXAMINED_PER_CLAIM);
        loop {
            let wanted = attempts.min(self.count - (claimed.len() + deleted.len()) as u64);
            let page = group.pending(stream, None, rest, wanted)?;
            if page.is_empty() {
                break;
            }
            for (id, old) in page {
                rest = IdRange::after(id);
                attempts -= 1;
                let Some(value) = stream.entry(id)? else {
                    group.acknowledge(stream, id)?;
                    deleted.push(id.into());
                    continue;
                };
                if old.is_idle(now, self.idle_min) {
                    let count = old.count.saturating_add(u64::from(!self.has_only_ids));
                    let delivery = Delivery::to(self.consumer.0, now, count);
                    claimed.push(transfer(
                        stream,
                        &mut group,
                        id,
                        &delivery,
                        (!self.has_only_ids).then_some(value),
                    )?);
                }
            }
        }
        let next = group
            .pending(stream, None, rest, 1)?
            .pop()
            .map_or(Id::MIN, |(id, _)| id);
        group.save(stream)?;
        Ok(Tree::Array(vec![
            next.into(),
            Tree::Array(claimed),
            Tree::Array(deleted),
        ]))
    }
}
