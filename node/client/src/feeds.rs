//! Adds, lists and removes feeds, which keep the changes that a [`Watch`](crate::Watch) reads.
//!
//! Each range stores the feeds of its own keys, and there is no central list. So a call that is interrupted
//! leaves a feed that covers only a part of its prefix, and repeating the call completes it.

use crate::client::Client;
use crate::error::Error;
use crate::internal::protocol::DATABASE_PREFIX;
use crate::internal::protocol::spans::{
    Feed, KeySpan, SpanRequest, SpanResponse, prefix_end, split_stored_key,
};
use crate::spans::{SpanError, retry};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of a new feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedOptions {
    /// The time for which a change is kept. The default is one hour.
    pub keep: Duration,
    /// The size of one range's changes above which the oldest are deleted early. The default is 256 MiB.
    pub bytes_max: u64,
}

impl Default for FeedOptions {
    fn default() -> FeedOptions {
        FeedOptions {
            keep: Duration::from_secs(60 * 60),
            bytes_max: 256 << 20,
        }
    }
}

/// A feed, with the keys that it covers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedStatus {
    /// The feed's name, prefix and settings.
    pub feed: Feed,
    /// The stored keys that it covers, as the fewest possible spans in key order.
    #[doc(hidden)]
    pub spans: Vec<KeySpan>,
    /// The number of ranges that hold these keys.
    pub ranges: usize,
    /// The size of all changes that these ranges keep, for this feed or for others, in bytes.
    pub history_bytes: u64,
}

impl FeedStatus {
    /// Returns `true` if the feed covers its whole prefix. It does not if adding or removing it was interrupted.
    pub fn is_complete(&self) -> bool {
        match self.feed.database {
            Some(database) => self.spans == KeySpan::of_prefix(database, &self.feed.prefix),
            // The feed of a backup leaves out caches and removed tenants.
            None => self.spans.iter().all(|span| {
                is_border_of_tenant(&span.start) && span.end.as_deref().is_none_or(is_border_of_tenant)
            }),
        }
    }
}

impl Client {
    /// Starts to keep the changes of the keys with `prefix` in this client's database. If the feed exists, it
    /// gets the new options and keeps its changes. Returns `true` if it is new.
    ///
    /// # Errors
    ///
    /// Returns [`FeedError::NameTaken`] if a feed for other keys has this name. Otherwise fails if the database
    /// does not exist, if a range has 32 feeds, or if a range is unavailable until the timeout. The feed may
    /// then cover a part of the prefix, and it is safe to repeat the call.
    pub async fn add_feed(
        &self,
        name: &str,
        prefix: &[u8],
        options: &FeedOptions,
    ) -> Result<bool, FeedError> {
        let spans = self.spans_of(prefix).map_err(SpanError::from)?;
        let feed = Feed {
            name: name.to_owned(),
            database: Some(self.database()),
            prefix: Bytes::copy_from_slice(prefix),
            keep_ms: u64::try_from(options.keep.as_millis()).unwrap_or(u64::MAX),
            bytes_max: options.bytes_max,
        };
        let mut namesakes = self.feeds().await?;
        namesakes.retain(|other| other.feed.name == name);
        let is_other =
            |other: &&FeedStatus| other.feed.database != feed.database || other.feed.prefix != prefix;
        if let Some(other) = namesakes.iter().find(is_other) {
            return Err(FeedError::NameTaken(other.feed.clone()));
        }
        self.check_database(prefix).await?;
        for span in &spans {
            let add = || self.span_call_all(span, |part| SpanRequest::AddFeed(part, feed.clone()));
            retry(self.timeout, add).await?;
        }
        Ok(namesakes.is_empty())
    }

    /// Returns the feeds of all databases, in the order of their names. A feed whose options differ between
    /// ranges appears once for each set of options.
    ///
    /// # Errors
    ///
    /// Fails if any range is unavailable until the timeout.
    pub async fn feeds(&self) -> Result<Vec<FeedStatus>, SpanError> {
        let all = KeySpan::ALL;
        let describe = || self.span_call_all(&all, SpanRequest::Describe);
        Ok(summarize(retry(self.timeout, describe).await?))
    }

    /// Removes the feed with this name, in whichever database it is. Returns `true` if it existed.
    ///
    /// # Errors
    ///
    /// Fails if any range is unavailable until the timeout. It is safe to repeat the call.
    pub async fn remove_feed(&self, name: &str) -> Result<bool, SpanError> {
        let mut feeds = self.feeds().await?;
        feeds.retain(|status| status.feed.name == name);
        let spans: Vec<KeySpan> = feeds.into_iter().flat_map(|status| status.spans).collect();
        for span in &spans {
            let remove = || self.span_call_all(span, |part| SpanRequest::RemoveFeed(part, name.to_owned()));
            retry(self.timeout, remove).await?;
        }
        Ok(!spans.is_empty())
    }

    /// Fails if the node has no database with this client's number. Requests for spans do not check that, so
    /// this sends a scan that covers no key. The check is skipped if the client's user may not scan.
    async fn check_database(&self, key: &[u8]) -> Result<(), SpanError> {
        if self.database() == 0 {
            return Ok(());
        }
        match self.scan(key, Some(key), 1, false).await {
            Err(error @ (Error::BadRequest(_) | Error::Unsupported(_))) => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Returns `true` if the keys of a tenant, or its libraries of functions, may begin or end at the stored key `position`.
fn is_border_of_tenant(position: &[u8]) -> bool {
    // The last database holds the tenants, each behind four bytes of ID and one byte for its own database.
    let is_in_last_database = matches!(split_stored_key(position), (u16::MAX, rest) if rest.len() <= 5);
    position.is_empty() || is_in_last_database || prefix_end(DATABASE_PREFIX).as_deref() == Some(position)
}

/// The reason why [`Client::add_feed`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// This feed has the same name, but covers other keys. Nothing was changed.
    #[error("a feed for other keys already has the name `{}`", .0.name)]
    NameTaken(Feed),
    /// A request failed or was refused.
    #[error(transparent)]
    Request(#[from] SpanError),
}

/// Collects the feeds from the responses of all ranges, which are in key order.
fn summarize(responses: Vec<SpanResponse>) -> Vec<FeedStatus> {
    // Each feed is stored with the index of the last response that named it, so that a range counts only once.
    let mut feeds: BTreeMap<Feed, (FeedStatus, Option<usize>)> = BTreeMap::new();
    for (index, response) in responses.into_iter().enumerate() {
        let SpanResponse::Segments {
            segments,
            history_bytes,
            ..
        } = response
        else {
            continue;
        };
        let covered = (segments.iter()).flat_map(|one| one.feeds.iter().map(|feed| (feed, &one.span)));
        for (feed, span) in covered {
            let (status, counted) = feeds.entry(feed.clone()).or_insert_with(|| (empty(feed), None));
            if counted.replace(index) != Some(index) {
                status.ranges += 1;
                status.history_bytes += history_bytes;
            }
            span.append_to(&mut status.spans);
        }
    }
    feeds.into_values().map(|(status, _)| status).collect()
}

fn empty(feed: &Feed) -> FeedStatus {
    FeedStatus {
        feed: feed.clone(),
        spans: Vec::new(),
        ranges: 0,
        history_bytes: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::protocol::spans::Segment;

    fn feed(name: &str, database: Option<u16>, prefix: &'static str) -> Feed {
        Feed {
            name: name.to_owned(),
            database,
            prefix: prefix.into(),
            keep_ms: 1,
            bytes_max: 1,
        }
    }

    fn segment(start: &'static str, end: Option<&'static str>, feeds: &[&Feed]) -> Segment {
        let start = start.into();
        let end = end.map(Bytes::from);
        Segment {
            span: KeySpan { start, end },
            feeds: feeds.iter().copied().cloned().collect(),
            fence: None,
        }
    }

    #[test]
    fn a_feed_is_complete_if_its_segments_cover_its_prefix() {
        let all = feed("all", None, "");
        let whole = feed("b", Some(0), "b");
        let half = feed("c", Some(0), "c");
        let range = |history_bytes, segments| SpanResponse::Segments {
            end: None,
            segments,
            history_bytes,
        };
        let left = vec![
            segment("", Some("b"), &[&all]),
            segment("b", Some("b5"), &[&all, &whole]),
        ];
        let right = vec![
            segment("b5", Some("c"), &[&all, &whole]),
            segment("c", Some("c5"), &[&all, &half]),
            segment("c5", None, &[&all]),
        ];
        let feeds = summarize(vec![range(100, left), range(20, right)]);
        let rows = (feeds.iter()).map(|one| (&one.feed, one.is_complete(), one.ranges, one.history_bytes));
        assert!(rows.eq([
            (&all, true, 2, 120),
            (&whole, true, 2, 120),
            (&half, false, 1, 20)
        ]));
    }
}
