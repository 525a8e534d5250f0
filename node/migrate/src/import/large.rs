//! Chooses how each collection of several pieces is imported.
//!
//! A collection is staged (`staging.rs`), unless a feed covers its key and it is too large for one log entry to record
//! it. Its key is then fenced (`key_fence.rs`), so that each piece is recorded by its own entry. Staging would leave a
//! gap in the feed, as `RENAME` does, and so end every watch of the key with `Compacted`.

use super::key_fence::{self, Fencing};
use super::staging;
use super::window::Window;
use crate::rows::RowClient;
use bytes::Bytes;
use flotilla_backup::{Result, pieces};
use flotilla_client::Client;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_client::internal::protocol::spans::Record;
use flotilla_kv::spans::recorded_bytes;
use std::cell::Cell;
use std::time::Instant;

/// The way in which the pieces of one collection are written.
#[derive(Clone, Copy)]
enum PieceRoute {
    /// The pieces are staged under this generation, which is `None` before the first piece.
    Staged(Option<u64>),
    Fenced,
}

/// Writes the large collections of one import, one piece at a time.
pub(super) struct PieceWriter<'a> {
    rows: &'a RowClient,
    fencing: Fencing,
    /// The route of the current collection.
    route: Cell<PieceRoute>,
}

impl<'a> PieceWriter<'a> {
    pub(super) fn new(rows: &'a RowClient) -> PieceWriter<'a> {
        PieceWriter {
            rows,
            fencing: Fencing::new(Instant::now()),
            route: Cell::new(PieceRoute::Staged(None)),
        }
    }

    /// Writes the `piece` of `record`, which is the only record of `window`.
    pub(super) async fn write(&self, window: &Window, record: &Record, piece: &Piece) -> Result<()> {
        if !record.is_continuation() {
            let route = self.choose(&record.key, &window.complete_head).await?;
            self.route.set(route);
        }
        match self.route.get() {
            PieceRoute::Staged(previous) => {
                let generation = staging::write_piece(self.rows, record, piece, previous).await?;
                self.route.set(PieceRoute::Staged(Some(generation)));
                Ok(())
            }
            PieceRoute::Fenced => {
                let (_, leader) = self.rows.routes().await?.locate(&record.key);
                let cluster = &self.rows.cluster;
                key_fence::write_piece(cluster, leader, record, window.earlier, &self.fencing).await
            }
        }
    }

    async fn choose(&self, key: &Bytes, complete_head: &[u8]) -> Result<PieceRoute> {
        if recorded_bytes(complete_head).is_none() && self.has_feed(key).await? {
            return Ok(PieceRoute::Fenced);
        }
        Ok(PieceRoute::Staged(None))
    }

    async fn has_feed(&self, key: &Bytes) -> Result<bool> {
        let span = pieces::span_of(key, key);
        let describe = async |client: Client| client.segments(&span).await;
        let segments = self.rows.cluster.retry(None, describe).await?;
        Ok(segments.iter().any(|segment| !segment.feeds.is_empty()))
    }
}
