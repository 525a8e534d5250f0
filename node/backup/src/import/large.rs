//! Chooses how each collection of several pieces is imported.
//!
//! A collection is staged (`staging.rs`), except in two cases in which its key is fenced (`key_fence.rs`):
//!
//! * The cluster is below feature level 10. A node that has just started gives the same response, so the import
//!   asks again before each collection.
//! * A feed covers the key, and the collection is too large for one log entry to record it. Behind a fence, each
//!   piece is recorded by its own entry. Staging would leave a gap in the feed, as `RENAME` does, and so end
//!   every watch of the key with `Compacted`. Programs written for 0.1.3 may rely on watching an import.

use super::key_fence::{self, Fencing};
use super::staging;
use super::window::Window;
use crate::cut::Cluster;
use crate::rows::{LEVEL_TIMEOUT, RowClient};
use crate::{Result, pieces};
use bytes::Bytes;
use flotilla_client::Client;
use flotilla_client::protocol::collections::Piece;
use flotilla_client::protocol::spans::Record;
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
    /// The connections that do not wait for a feature level.
    cluster: &'a Cluster,
    rows: &'a RowClient,
    fencing: Fencing,
    /// Whether some node has shown that the cluster has feature level 10.
    can_stage: Cell<bool>,
    /// The route of the current collection.
    route: Cell<PieceRoute>,
}

impl<'a> PieceWriter<'a> {
    pub(super) fn new(cluster: &'a Cluster, rows: &'a RowClient) -> PieceWriter<'a> {
        PieceWriter {
            cluster,
            rows,
            fencing: Fencing::new(Instant::now()),
            can_stage: Cell::new(false),
            route: Cell::new(PieceRoute::Staged(None)),
        }
    }

    /// Asks the nodes in turn until one has feature level 10, for as long as a node needs after its start.
    pub(super) async fn await_level(&self) {
        let probe = tokio::time::timeout(LEVEL_TIMEOUT, staging::is_supported(&self.rows.cluster)).await;
        self.can_stage.set(matches!(probe, Ok(Ok(true))));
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
                let has_purpose = self.can_stage.get();
                key_fence::write_piece(
                    cluster,
                    leader,
                    record,
                    window.earlier,
                    &self.fencing,
                    has_purpose,
                )
                .await
            }
        }
    }

    async fn choose(&self, key: &Bytes, complete_head: &[u8]) -> Result<PieceRoute> {
        if !self.can_stage.get() && !staging::is_supported(self.cluster).await? {
            return Ok(PieceRoute::Fenced);
        }
        self.can_stage.set(true);
        if recorded_bytes(complete_head).is_none() && self.has_feed(key).await? {
            return Ok(PieceRoute::Fenced);
        }
        Ok(PieceRoute::Staged(None))
    }

    async fn has_feed(&self, key: &Bytes) -> Result<bool> {
        let span = pieces::span_of(key, key);
        let describe = async |client: Client| client.segments(&span).await;
        let segments = self.cluster.retry(None, describe).await?;
        Ok(segments.iter().any(|segment| !segment.feeds.is_empty()))
    }
}
