//! Adds and removes the feeds that backups read.

use crate::cut;
use crate::error::{Error, Result};
use crate::format::{Scope, sha256};
use crate::job::Job;
use crate::span_set::SpanSet;
use flotilla_client::internal::protocol::Reason;
use flotilla_client::internal::protocol::spans::{Feed, KeySpan, SpanRequest};
use flotilla_client::{Client, Error as ClientError, SpanError};
use std::time::Duration;

/// The greatest length of a feed's name in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Returns the name of the feed that serves `purpose` for the repository at the absolute `location`.
pub(crate) fn name(purpose: &str, location: &str) -> String {
    let name = format!("{purpose}:{location}");
    if name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control) {
        name
    } else {
        format!("{purpose}:{}", sha256(location.as_bytes()))
    }
}

/// Returns the settings of a feed for the keys of `job`.
pub(crate) fn settings(job: &Job, name: String, keep: Duration, bytes_max: u64) -> Feed {
    let Scope { database, prefix } = Scope::from(&job.scope);
    Feed {
        name,
        database,
        prefix,
        keep_ms: u64::try_from(keep.as_millis()).unwrap_or(u64::MAX),
        bytes_max,
    }
}

/// Adds `feed` to the keys of `job`, or updates its settings, and removes it from the keys that stay out of backups.
/// Fails at once if the cluster is out of disk space.
pub(crate) async fn add(job: &Job, feed: &Feed) -> Result<()> {
    let all = Scope::from(&job.scope).spans();
    let wanted: SpanSet = match &job.scope {
        cut::Scope::BackedUp(spans) => spans.iter().cloned().collect(),
        _ => all.iter().cloned().collect(),
    };
    let change = async {
        send(job, wanted.spans(), &|span| {
            SpanRequest::AddFeed(span, feed.clone())
        })
        .await?;
        let unwanted = wanted.complement(&all);
        send(job, unwanted.spans(), &|span| {
            SpanRequest::RemoveFeed(span, feed.name.clone())
        })
        .await
    };
    change
        .await
        .map_err(|error| error.context(format!("cannot add the feed {}", feed.name)))
}

/// Removes the feed with this name from the keys of `job`. Nothing is written if no range has that feed.
pub(crate) async fn remove(job: &Job, name: &str) -> Result<()> {
    let hull = &job.scope.hull();
    let describe = |client: Client| async move { client.segments(hull).await };
    let segments = job.cluster.retry(None, describe).await?;
    let mut feeds = segments.iter().flat_map(|segment| &segment.feeds);
    if feeds.any(|feed| feed.name == name) {
        let spans = Scope::from(&job.scope).spans();
        send(job, &spans, &|span| {
            SpanRequest::RemoveFeed(span, name.to_owned())
        })
        .await
    } else {
        Ok(())
    }
}

/// Sends a request to all ranges of `spans`.
async fn send(job: &Job, spans: &[KeySpan], request: &(dyn Fn(KeySpan) -> SpanRequest + Sync)) -> Result<()> {
    for span in spans {
        let call = |client: Client| async move {
            match client.span_call_all(span, request).await {
                // A full disk rarely ends within the time of the retries, so this error bypasses them.
                Err(full @ SpanError::Request(ClientError::Refused(Reason::NoSpace))) => Ok(Some(full)),
                outcome => outcome.map(|_| None),
            }
        };
        match job.cluster.retry(None, call).await {
            Ok(None) => {}
            Ok(Some(error)) | Err(error) => return Err(Error::during_backup(error)),
        }
    }
    Ok(())
}
