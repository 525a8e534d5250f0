//! Finds the keys that divide a range into parts of about equal size.
//!
//! An automatic split estimates them from the store's catalogue, and reads only a few keys. A scan with size
//! queries serves manual splits, ranges with few keys, and data that the catalogue describes too coarsely.

use super::profile::{Profile, Sample, after_tag};
use super::{Outcomes, SplitJob, SplitPoints, Splitter, WEIGHED_KEYS, Weight, unknown};
use bytes::Bytes;
use flotilla_client::internal::protocol::Rejection;
use flotilla_kv::members::{self, member_rows};
use flotilla_kv::split::rows_of;
use flotilla_kv::state::user_key;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_placement::words::counted;
use flotilla_range::split::crossings::RequestSpans;
use flotilla_range::split::{PARTS_MAX, border, separator};
use std::collections::BTreeSet;
use store_redb::internal::Store;

/// The number of size queries per part in a scan. More queries give more even parts.
const LOOKS_PER_PART: u64 = 16;

/// The search for the split keys of one range.
struct Search<'s> {
    splitter: &'s Splitter,
    job: &'s SplitJob,
    range: RangeDescriptor,
    whole: Weight,
    parts: u64,
    /// The distance in bytes by which a key may move, so that fewer requests cross it.
    slack: u64,
}

impl Splitter {
    /// Returns the keys that divide a range into parts of about equal size. A key moves by up to half a part
    /// if fewer of the requests in `spans` cross it there.
    pub(crate) async fn divide(&self, job: &SplitJob, spans: &RequestSpans) -> Outcomes<BTreeSet<Bytes>> {
        let id = job.range.expect("a split by size names its range");
        let range = self
            .view
            .routes()
            .descriptors()
            .find(|range| range.group == id)
            .cloned();
        let range = range.ok_or_else(|| unknown(id))?;
        let whole = self.weigh_parts(&range, &[], job).await?[0];
        let (parts, least) = match job.at {
            SplitPoints::Parts(parts) => (parts, parts),
            SplitPoints::Bytes(bytes) => ((whole.bytes / bytes).clamp(2, PARTS_MAX as u64), 2),
            SplitPoints::Keys(_) | SplitPoints::Load => unreachable!("only splits by size search for keys"),
        };
        let slack = if spans.is_empty() {
            0
        } else {
            whole.bytes / parts / 2
        };
        let search = Search {
            splitter: self,
            job,
            range,
            whole,
            parts,
            slack,
        };
        let mut profile = search.profile().await?;
        if profile.parts_max() < least {
            return Err(Rejection::BadRequest(format!(
                "range {} holds {}, enough for at most {}, because keys that share a tag stay together",
                id.0,
                counted(usize::try_from(whole.keys).unwrap_or(usize::MAX), "key"),
                counted(profile.borders.len(), "part")
            )));
        }
        let large_tags = match job.at {
            SplitPoints::Bytes(bytes) => profile.enclose_tags(bytes),
            _ => Vec::new(),
        };
        let even = profile.divide(whole.bytes, parts, parts == least);
        let keys = even.iter().map(|even| {
            let window = even.offset.saturating_sub(slack)..=even.offset + slack;
            spans.least_crossed(even, window, &profile.borders)
        });
        search.shorten_all(keys.collect(), spans, &large_tags).await
    }
}

impl Search<'_> {
    /// Cuts each of `keys` to its shortest prefix that leaves the same stored keys and sampled requests on its left.
    /// The start of a large tag stays whole, because other keys could otherwise join the tag's range.
    async fn shorten_all(
        &self,
        keys: BTreeSet<Bytes>,
        spans: &RequestSpans,
        large_tags: &[Bytes],
    ) -> Outcomes<BTreeSet<Bytes>> {
        let mut borders = BTreeSet::new();
        let mut previous = &self.range.start[..];
        for key in &keys {
            if large_tags.contains(key) {
                borders.insert(key.clone());
            } else {
                let floor = previous.max(spans.last_end_before(key).unwrap_or_default());
                borders.insert(self.shorten(floor, key).await?);
            }
            previous = key;
        }
        Ok(borders)
    }

    /// Returns the shortest prefix of `key` above `floor` from which no key is stored up to `key`. A range cannot
    /// return the key before another one, so this is a binary search.
    async fn shorten(&self, floor: &[u8], key: &Bytes) -> Outcomes<Bytes> {
        let lengths = separator::lengths(floor, key);
        let mut least = 0;
        let mut sufficient = lengths.len() - 1;
        while least < sufficient {
            let middle = least.midpoint(sufficient);
            if self.has_keys(&key.slice(..lengths[middle]), Some(key)).await? {
                least = middle + 1;
            } else {
                sufficient = middle;
            }
        }
        Ok(key.slice(..lengths[sufficient]))
    }

    /// Returns the possible split keys of the range.
    async fn profile(&self) -> Outcomes<Profile> {
        if self.is_indivisible().await? {
            return Ok(Profile::new(&self.range.start));
        }
        let mut profile = match self.estimate().await {
            Some(profile) if self.starts_and_ends_with_keys(&profile).await? => profile,
            _ => self.scan().await?,
        };
        // Both methods skip keys, so they cannot show whether any key lies beside a large tag or collection
        // at an end of the range.
        if let Some(second) = profile.borders.get(1)
            && !self.has_keys(&self.range.start, Some(&second.key)).await?
        {
            profile.borders.remove(0);
        }
        if let Some(next) = self.border_after(&profile.last().key).await? {
            profile.push(&next, self.whole.bytes);
        }
        Ok(profile)
    }

    /// Returns `false` if the first or the last half of `profile` has no keys. An estimate includes deleted
    /// rows until the store has merged them, and a queue deletes all rows at one end.
    async fn starts_and_ends_with_keys(&self, profile: &Profile) -> Outcomes<bool> {
        let borders = profile.borders.iter().skip(2);
        let mut later = borders.skip_while(|border| border.offset < self.whole.bytes / 2);
        let Some(middle) = later.next() else {
            return Ok(true);
        };
        Ok(self.has_keys(&self.range.start, Some(&middle.key)).await?
            && self.has_keys(&middle.key, self.range.end.as_ref()).await?)
    }

    /// Returns `true` if the range has at most one key, or only keys of one tag. Reads at most a few keys.
    async fn is_indivisible(&self) -> Outcomes<bool> {
        let (_, Some(second)) = self.weigh(&self.range.start, 1).await? else {
            return Ok(true);
        };
        let second = second.slice_ref(border(&second));
        Ok(!self.has_keys(&self.range.start, Some(&second)).await?
            && self.border_after(&second).await?.is_none())
    }

    /// Returns a key that follows the key or the tag at `border`, or `None` if the range has no later keys.
    async fn border_after(&self, border: &Bytes) -> Outcomes<Option<Bytes>> {
        Ok(match after_tag(border) {
            Some(next) => self
                .has_keys(&next, self.range.end.as_ref())
                .await?
                .then_some(next),
            None => self.weigh(border, 1).await?.1,
        })
    }

    async fn has_keys(&self, start: &Bytes, end: Option<&Bytes>) -> Outcomes<bool> {
        Ok(end.is_none_or(|end| start < end)
            && self.splitter.weigh_for(self.job, start, end, 1).await?.0.keys > 0)
    }

    async fn weigh(&self, start: &Bytes, keys: u64) -> Outcomes<(Weight, Option<Bytes>)> {
        let keys = u32::try_from(keys).unwrap_or(u32::MAX).clamp(1, WEIGHED_KEYS);
        self.splitter
            .weigh_for(self.job, start, self.range.end.as_ref(), keys)
            .await
    }

    /// Returns the profile according to the local store, or `None` if the range must be scanned.
    async fn estimate(&self) -> Option<Profile> {
        if self.job.reason.is_by_hand() || self.whole.keys <= u64::from(WEIGHED_KEYS) {
            return None;
        }
        let store = self.splitter.store.clone();
        let range = self.range.clone();
        let bytes = self.whole.bytes;
        let estimate =
            move || Profile::estimate(&range.start, samples_of(&*store.upgrade()?, &range)?, bytes);
        tokio::task::spawn_blocking(estimate).await.ok()?
    }

    /// Measures the range up to the last key at which it may be split. Reads no members of collections.
    async fn scan(&self) -> Outcomes<Profile> {
        let part_bytes = self.whole.bytes / self.parts;
        let enough = self.whole.bytes - part_bytes + self.slack;
        let usual_keys = self.whole.keys / (self.parts * LOOKS_PER_PART);
        let mut profile = Profile::new(&self.range.start);
        let mut from = self.range.start.clone();
        let mut passed = 0;
        let mut keys = usual_keys;
        // One border more than the parts need is found, because the first one may have no keys before it.
        while profile.last().offset < enough || profile.parts_max() <= self.parts {
            let (weight, next) = self.weigh(&from, keys).await?;
            if weight.keys > 1 && weight.bytes > part_bytes / 2 {
                // These keys include a large value or collection, whose own key may be the best split key.
                keys = weight.keys / 2;
                continue;
            }
            let Some(next) = next else { break };
            from = next;
            passed += weight.bytes;
            keys = usual_keys;
            profile.push(&from, passed);
        }
        Ok(profile)
    }
}

/// Returns the size samples of the keys of `range`, and of the members of its collections.
fn samples_of(store: &Store, range: &RangeDescriptor) -> Option<Vec<Sample>> {
    let [keys, _] = rows_of(range.span());
    let mut samples = Vec::new();
    for (start, end) in [keys, member_rows(range.span())] {
        samples.extend(store.size_samples(range.group, (&start, Some(&end)))?);
    }
    let samples = samples.into_iter().filter_map(|sample| {
        let key = match user_key(&sample.start) {
            Some(key) => key.to_vec(),
            None => members::split(&sample.start)?.0,
        };
        range.span().contains(&key).then_some(Sample {
            key,
            bytes: sample.bytes,
            is_stored: sample.is_stored,
        })
    });
    Some(samples.collect())
}
