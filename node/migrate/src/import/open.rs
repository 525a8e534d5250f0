//! Writes the windows of an import while clients keep using the cluster.

use super::check::Import;
use super::fence::ImportFence;
use super::large::PieceWriter;
use super::window::{Window, Windows};
use crate::rows::{IN_FLIGHT, RowClient, batches, is_permitted};
use flotilla_backup::cut::Cluster;
use flotilla_backup::target::ClusterClock;
use flotilla_backup::{Progress, Result, pieces};
use flotilla_client::internal::limits::TTL_MS_MAX;
use flotilla_client::internal::protocol::collections::{Piece, PieceTotals};
use flotilla_client::internal::protocol::spans::{Record, split_stored_key};
use flotilla_client::{Client, SpanError, Transaction};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

pub(super) async fn write(import: Import, cluster: &Cluster, progress: &Progress) -> Result<()> {
    clear_fences(&import, cluster).await?;
    let rows = RowClient::new(cluster);
    let takes_rows = is_permitted(cluster).await?;
    // An import with pieces counts as unsorted, so it writes one window at a time.
    let large = PieceWriter::new(&rows);
    let clock = import.settings.clock;
    let write = async |window: Window| {
        match &window.records[..] {
            [
                record @ Record {
                    collection: Some(piece),
                    ..
                },
            ] if !piece.is_whole() => large.write(&window, record, piece).await?,
            _ if takes_rows => rows.write(None, &window.changes()).await?,
            records => write_without_rows(&rows, records, clock).await?,
        }
        window.count(progress);
        Ok(())
    };
    let windows_at_once = if import.is_unsorted { 1 } else { 2 };
    let windows = stream::try_unfold(Windows::read(import, false), async |mut windows| {
        Ok(windows.next().await?.map(|window| (window, windows)))
    });
    windows.try_for_each_concurrent(windows_at_once, write).await
}

/// Clears the fences that an interrupted import has left on the large collections of this one.
async fn clear_fences(import: &Import, cluster: &Cluster) -> Result<()> {
    let Some((first, last)) = import.large.first().zip(import.large.last()) else {
        return Ok(());
    };
    for mut fence in ImportFence::find(cluster, &pieces::span_of(first, last)).await? {
        if fence.is_of_key() && import.large.contains(&fence.span.start) {
            fence.clear(cluster).await?;
        }
    }
    Ok(())
}

/// Writes whole keys without `WriteRows`, so that an import of strings does not need the role admin.
async fn write_without_rows(rows: &RowClient, records: &[Record], clock: ClusterClock) -> Result<()> {
    let cluster = &rows.cluster;
    let routes = rows.routes().await?;
    let (strings, collections): (Vec<_>, Vec<_>) = records
        .iter()
        .cloned()
        .partition(|record| record.collection.is_none());
    let batches = [&strings, &collections].into_iter().flat_map(|records| {
        batches(records, &routes, |record| {
            let piece = record.collection.as_ref();
            (
                &record.key,
                record.value.len() + piece.map_or(0, Piece::bytes),
                pieces::member_count(piece),
            )
        })
    });
    let writes = stream::iter(batches).map(async |batch| {
        let span = pieces::span_of(&batch[0].key, &batch[batch.len() - 1].key);
        let leader = routes.locate(&batch[0].key).1;
        let load = |span| pieces::request(span, None, batch, PieceTotals::default());
        match batch[0].collection {
            None => {
                cluster
                    .retry(leader, |client| put_strings(client, batch, clock))
                    .await
            }
            Some(_) => cluster.write_span(leader, span, load).await,
        }
    });
    Ok(writes.buffer_unordered(IN_FLIGHT).try_collect().await?)
}

/// Makes one attempt to write strings of one database. This request takes a time to live instead of a
/// deadline.
async fn put_strings(client: Client, strings: &[Record], clock: ClusterClock) -> Result<(), SpanError> {
    let now_ms = clock.now_ms();
    let put = |transaction: Transaction, record: &Record| {
        let (_, key) = split_stored_key(&record.key);
        match record
            .deadline
            .map(|deadline| deadline.saturating_sub(now_ms).clamp(1, TTL_MS_MAX))
        {
            Some(ms) => transaction.put_with_ttl(key, &record.value, Duration::from_millis(ms)),
            None => transaction.put(key, &record.value),
        }
    };
    let transaction = strings.iter().fold(Transaction::new(), put);
    let client = client.with_database(split_stored_key(&strings[0].key).0);
    Ok(client.transact(&transaction).await.map(drop)?)
}
