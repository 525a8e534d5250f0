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

/// Returns `true` if the cluster can stage the pieces of an import. It sends a read that needs the same feature
/// level.
pub(super) async fn is_supported(cluster: &Cluster) -> Result<bool> {
    let probe = SpanRequest::ListFences(pieces::span_of(&Bytes::new(), b""));
    let call = async |client: Client| client.span_call(probe.clone()).await;
    match cluster.retry(None, call).await {
        Ok(_) => Ok(true),
        Err(SpanError::Request(error)) if error.is_unsupported() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Stages the `piece` of `record`, and replaces the key if it is the last one. Returns the generation of
/// the staged rows, which the caller passes as `previous` with the collection's next piece.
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
        generation: previous,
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

/// Sends a request with retries, and returns its response.
async fn send(cluster: &Cluster, leader: Option<u64>, request: SpanRequest) -> Result<SpanResponse> {
    let call = async |client: Client| client.span_call(request.clone()).await;
    match cluster.retry(leader, call).await {
        Err(SpanError::Refused(SpanRefusal::PiecesMissing)) => {
            let message = format!(
                "the pieces of a collection are gone, because the import has paused for {} s or another \
                 client has replaced the key",
                STAGED_KEPT_MS / 1000
            );
            Err(Error::new(ErrorKind::Conflict, message))
        }
        outcome => outcome.map_err(Error::from),
    }
}
