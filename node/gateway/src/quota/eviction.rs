//! Chooses the keys that a cache evicts, and deletes them with ordinary writes.
//!
//! An ordered store can list consecutive keys cheaply, but cannot draw random ones as Redis does. A *hand* therefore walks
//! through the tenant's keys page by page, and evicts those that no node has used for at least a *threshold*.
//!
//! The threshold adapts until it selects about a quarter of the keys that the hand passes. Each page moves it only in
//! proportion to the page's share of all keys, so a long run of hot keys with one prefix does not make it collapse.
//!
//! Every gateway whose clients write runs a hand of its own. Each evicts only a part of the excess that it has just
//! measured, so together they take little more than is needed.

use super::recency::{UNUSED, hash_of};
use super::{Quota, Size, is_within, send};
use crate::database::pieces_within;
use crate::fanout::part::keys_part;
use crate::peer_call::{for_tenant, peer_message};
use bytes::Bytes;
use flotilla_kv::database::{self, HIDDEN};
use flotilla_kv::{Answer, KeyCommand, Slice};
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Kind, Request, Target, ask_peer};
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The number of keys in a page.
const PAGE_KEYS: u32 = 1024;
/// The share of the passed keys that should be old enough. A lower one resembles LRU more, and lists more keys.
const EVICTED_SHARE: f64 = 0.25;
/// The number of times that the threshold halves while the hand passes all keys without finding an old one.
const HALVINGS_PER_LAP: f64 = 4.0;
/// The part of the limit that an eviction frees beyond the excess, so that its entries are not tiny.
const SLACK_DIVISOR: u64 = 100;
/// The part of the limit that one gateway frees at most before it measures again, and the number of pages that it passes.
const STEP_DIVISOR: u64 = 25;
const STEP_PAGES_MAX: usize = 16;
/// The time for which a page waits for the ages of another node, and for which a node that has missed it is not asked.
const AGES_TIMEOUT: Duration = Duration::from_millis(50);
const SILENT_PAUSE: Duration = Duration::from_millis(500);

/// A request for the ages of the keys with these hashes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgesRequest(pub(crate) Vec<u32>);
peer_message!(AgesRequest, KeyAges);

/// The response to an [`AgesRequest`], with one age for each hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ages(pub(crate) Vec<u32>);
peer_message!(Ages);

impl Quota {
    /// Returns the response to the [`AgesRequest`] of another node, or `None` if that is malformed.
    pub(crate) fn respond(&self, call: &[u8]) -> Option<Bytes> {
        let AgesRequest(hashes) = AgesRequest::decode(call)?;
        Some(Ages(self.recency.load().ages(&hashes)).encode())
    }

    /// Evicts the stored `keys`, which lie in the range of `group`. Returns `None` if that has failed.
    async fn delete(&self, group: GroupId, keys: &[&Bytes]) -> Option<()> {
        let Some(&first) = keys.first() else {
            return Some(());
        };
        let evict = KeyCommand::Evict {
            keys: keys.iter().map(|key| Slice(key)).collect(),
        };
        let request = Request::in_group(group, Target::Key(first.clone()), Kind::Write, evict.encode());
        let Answer::Integer(count) = send(&self.service, request).await? else {
            return None;
        };
        self.evicted.fetch_add(count.unsigned_abs(), Ordering::Relaxed);
        Some(())
    }
}

/// The state of one gateway's walk through the keys of a cache.
#[derive(Default)]
pub(super) struct Sweep {
    /// The stored key at which the next page begins, or `None` before the first page.
    hand: Option<Bytes>,
    /// The age from which a key is evicted, or `None` until a page has had a key that was used.
    threshold: Option<f64>,
    /// The time at which each node has last failed to send its ages in time.
    silent: BTreeMap<NodeId, Instant>,
}

impl Sweep {
    /// Evicts some old keys from a cache that has this `size`. Returns `None` if a request has failed, or if the cache has
    /// no key that may be evicted.
    pub(super) async fn evict(&mut self, quota: &Quota, size: Size) -> Option<()> {
        let limit = quota.limit();
        let ranges = pieces_within(&quota.service.ranges(), &quota.tenant.spans());
        let excess = size.bytes.saturating_sub(limit) + limit / SLACK_DIVISOR;
        let key_bytes = (size.bytes / size.keys.max(1)).max(1);
        let mut wanted = excess.min(limit / STEP_DIVISOR).div_ceil(key_bytes) as usize;
        for _ in 0..STEP_PAGES_MAX {
            let (group, keys) = self.next_page(quota, &ranges, size).await?;
            let ages = self.ages(quota, &keys).await;
            // The operator may have made the tenant a store meanwhile, whose keys must never be evicted. Without the lease
            // on the table, this node would not know that.
            if !quota.is_cache() || quota.limit() != limit || !quota.guard.is_current() {
                return None;
            }
            let chosen: Vec<&Bytes> = self
                .choose(&ages, wanted, size.keys)
                .into_iter()
                .map(|at| &keys[at])
                .collect();
            quota.delete(group, &chosen).await?;
            wanted -= chosen.len();
            if wanted == 0 {
                break;
            }
        }
        Some(())
    }

    /// Moves the hand over the next page that has keys, and returns its group and its keys.
    async fn next_page(
        &mut self,
        quota: &Quota,
        ranges: &[RangeRoute],
        size: Size,
    ) -> Option<(GroupId, Vec<Bytes>)> {
        // Expired keys count towards the size, so a whole lap may find nothing.
        let lap = ranges.len() + (size.keys / u64::from(PAGE_KEYS)) as usize;
        for _ in 0..=lap {
            let range = self.next_range(ranges)?;
            let Answer::Page(page) =
                send(&quota.service, keys_part(&range, &range.start, None, PAGE_KEYS)).await?
            else {
                return None;
            };
            let mut keys: Vec<Bytes> = page.rows.into_iter().map(|(key, _)| key).collect();
            keys.retain(|key| database::split(key).0.number() != HIDDEN);
            let next = page.next.filter(|next| is_within(&range, next)).or(range.end);
            self.hand = Some(next.unwrap_or_default());
            if !keys.is_empty() {
                return Some((range.group, keys));
            }
        }
        None
    }

    /// Returns the time since any node has last used each of the stored `keys`.
    async fn ages(&mut self, quota: &Quota, keys: &[Bytes]) -> Vec<u32> {
        let request = AgesRequest(keys.iter().map(|key| hash_of(key)).collect());
        let mut ages = quota.recency.load().ages(&request.0);
        let message = for_tenant(quota.tenant, request.encode());
        let ask = |peer| {
            let service = quota.service.clone();
            let message = message.clone();
            async move {
                (
                    peer,
                    timeout(AGES_TIMEOUT, ask_peer(&*service, peer, message)).await,
                )
            }
        };
        self.silent.retain(|_, at| at.elapsed() < SILENT_PAUSE);
        let peers = quota.service.peers().into_iter();
        let mut calls = JoinSet::from_iter(peers.filter(|peer| !self.silent.contains_key(peer)).map(ask));
        while let Some(Ok((peer, response))) = calls.join_next().await {
            let Ok(response) = response else {
                self.silent.insert(peer, Instant::now());
                continue;
            };
            let theirs = response.and_then(|bytes| Ages::decode(&bytes));
            for (age, theirs) in ages
                .iter_mut()
                .zip(theirs.into_iter().flat_map(|theirs| theirs.0))
            {
                *age = theirs.min(*age);
            }
        }
        ages
    }

    /// Returns the rest of the range in which the hand stands, among the tenant's `ranges`.
    fn next_range(&self, ranges: &[RangeRoute]) -> Option<RangeRoute> {
        let Some(hand) = &self.hand else {
            // The hands of several nodes begin apart, so that they seldom choose the same keys.
            return ranges.get(rand::random_range(..ranges.len().max(1))).cloned();
        };
        let Some(range) = ranges.iter().find(|range| is_within(range, hand)) else {
            return ranges.first().cloned();
        };
        let start = hand.max(&range.start).clone();
        Some(RangeRoute {
            start,
            ..range.clone()
        })
    }

    /// Returns the positions of up to `wanted` keys that are old enough, oldest first, and adapts the threshold. `ages`
    /// are those of one page, and the cache has `total` keys.
    fn choose(&mut self, ages: &[u32], wanted: usize, total: u64) -> Vec<usize> {
        let mut order: Vec<usize> = (0..ages.len()).collect();
        order.sort_by_key(|at| Reverse(ages[*at]));
        let oldest_used = order.iter().map(|at| ages[*at]).find(|age| *age != UNUSED);
        self.threshold = self.threshold.or(oldest_used.map(f64::from));
        let threshold = self.threshold.map_or(UNUSED, |threshold| threshold as u32);
        order.retain(|at| ages[*at] >= threshold);

        let surplus = order.len() as f64 / ages.len() as f64 / EVICTED_SHARE - 1.0;
        let lap = (ages.len() as f64 / total.max(1) as f64).min(1.0 / (2.0 * HALVINGS_PER_LAP));
        // Keys that were never used say nothing about the right age, and would raise the threshold without bound.
        let selects_used = order.last().is_some_and(|at| ages[*at] != UNUSED);
        if let Some(threshold) = self.threshold.as_mut().filter(|_| surplus < 0.0 || selects_used) {
            // Below one tick every key is old enough, so the eviction always ends.
            *threshold = (*threshold * (surplus * lap * HALVINGS_PER_LAP).exp2()).max(0.5);
        }
        order.truncate(wanted);
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threshold_settles_where_it_selects_the_oldest_quarter() {
        let ages: Vec<u32> = (0..1000).collect();
        for first in [1.0, 1e6] {
            let mut sweep = Sweep {
                threshold: Some(first),
                ..Sweep::default()
            };
            (0..1000).for_each(|_| drop(sweep.choose(&ages, 1000, 20_000)));
            let chosen = sweep.choose(&ages, 1000, 20_000);
            assert!(
                (240..260).contains(&chosen.len()) && chosen[0] == 999,
                "{chosen:?}"
            );
        }
    }

    #[test]
    fn a_run_of_hot_keys_is_spared() {
        let mut sweep = Sweep {
            threshold: Some(1000.0),
            ..Sweep::default()
        };
        // Half of all keys are hot, and lie together.
        for _ in 0..50 {
            assert_eq!(sweep.choose(&[100; 1000], 1000, 100_000), [0; 0]);
        }
    }

    #[test]
    fn keys_that_are_all_in_use_are_evicted_in_the_end() {
        let mut sweep = Sweep {
            threshold: Some(1e6),
            ..Sweep::default()
        };
        assert!((0..100).any(|_| sweep.choose(&[0, 0], 1, 2) == [0]));
    }
}
