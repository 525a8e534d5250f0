//! Imports a collection of several pieces as staged rows (`node/kv/src/spans/staging.rs`).
//!
//! The key keeps its old value until the request after the last piece replaces it. The range deletes the
//! pieces of an import that has stopped, and two imports of one key use different generations.

use crate::cut::Cluster;
use crate::rows::{RowClient, request};
use crate::{Error, ErrorKind, Result, pieces};
use bytes::Bytes;
use flotilla_client::protocol::collections::Piece;
use flotilla_client::protocol::spans::{Record, SpanRefusal, SpanRequest, SpanResponse};
use flotilla_client::{Client, SpanError};
use flotilla_kv::limits::STAGED_KEPT_MS;
use flotilla_kv::spans::protocol::{Action, Adoption, Body, Reply};
use flotilla_kv::{Slice, Stage, head};
use std::time::{Duration, Instant};

/// The time within which a node that has just started learns that the cluster has feature level 10.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(10);
const LEVEL_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Checks that the cluster can stage the pieces of an import, with a read that needs the same feature level.
pub(super) async fn check_support(cluster: &Cluster) -> Result<()> {
    let probe = SpanRequest::ListFences(pieces::span_of(&Bytes::new(), b""));
    send(cluster, None, probe).await.map(drop)
}

/// Stages the `piece` of `record`, and replaces the key if it is the last one. `previous` is the result of
/// the call for the previous piece. Returns the generation of the staged rows.
pub(super) async fn write_piece(
    rows: &RowClient,
    record: &Record,
    piece: &Piece,
    previous: Option<u64>,
) -> Result<u64> {
    let (_, leader) = rows.routes().await?.locate(&record.key);
    let span = pieces::span_of(&record.key, &record.key);
    let key = Slice(&record.key);
    let members = piece.members.iter();
    let members = members.filter_map(|member| Some((Slice(&member.part), Slice(member.value.as_deref()?))));
    let stage = Action::Stage(Stage {
        key,
        generation: previous.filter(|_| record.is_continuation()),
        keep_ms: STAGED_KEPT_MS,
        members: members.collect(),
    });
    let response = send(&rows.cluster, leader, request(&span, stage)).await?;
    let generation = generation_in(&response)
        .ok_or_else(|| Error::new(ErrorKind::Failed, "the response does not match the request"))?;
    if piece.next.is_none() {
        let head = head::with_summary(&record.value, |summary| summary.generation = generation);
        let adopt = Action::Adopt(Adoption {
            key,
            head: Slice(&head),
            deadline: record.deadline,
        });
        send(&rows.cluster, leader, request(&span, adopt)).await?;
    }
    Ok(generation)
}

fn generation_in(response: &SpanResponse) -> Option<u64> {
    let SpanResponse::Rows(reply) = response else {
        return None;
    };
    match Reply::decode(reply)?.body {
        Body::Staged { generation } => Some(generation),
        _ => None,
    }
}

/// Sends a request that needs feature level 10, with retries, and returns its response.
async fn send(cluster: &Cluster, leader: Option<u64>, request: SpanRequest) -> Result<SpanResponse> {
    let mut first_rejection = None;
    loop {
        let call = async |client: Client| client.span_call(request.clone()).await;
        match cluster.retry(leader, call).await {
            Err(SpanError::Request(error)) if error.is_unsupported() => {}
            Err(SpanError::Refused(SpanRefusal::PiecesMissing)) => {
                let message = format!(
                    "the pieces of a collection are gone, because the import has paused for {} s or another \
                     client has replaced the key",
                    STAGED_KEPT_MS / 1000
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            outcome => return outcome.map_err(Error::from),
        }
        if first_rejection.get_or_insert_with(Instant::now).elapsed() >= LEVEL_TIMEOUT {
            let message = "a large collection needs release 0.1.4 or later on all nodes";
            let hint = "finish the upgrade, or use the command line of 0.1.3";
            return Err(Error::new(ErrorKind::Conflict, message).with_hint(hint));
        }
        // pace: a node learns the level from rounds of heartbeats, and does not announce it to clients.
        tokio::time::sleep(LEVEL_POLL_INTERVAL).await;
    }
}
