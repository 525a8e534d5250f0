//! Imports a collection of several pieces as staged rows (`node/kv/src/spans/staging.rs`).
//!
//! The key keeps its old value until the request after the last piece replaces it. The range deletes the
//! pieces of an import that has stopped, and two imports of one key use different generations.

use crate::rows::{RowClient, request};
use bytes::Bytes;
use flotilla_backup::cut::wrong_response;
use flotilla_backup::{Error, ErrorKind, Result, pieces};
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::collections::{Member, Piece};
use flotilla_client::internal::protocol::spans::{Record, SpanRefusal, SpanRequest, SpanResponse};
use flotilla_kv::limits::STAGED_KEPT_MS;
use flotilla_kv::spans::protocol::{Action, Adoption, Body, Reply};
use flotilla_kv::{Slice, Stage, head};

/// The times for which a new generation is kept until its first piece arrives, in milliseconds. Each is used
/// only if the one before it was too short.
const OPENING_KEPT_MS: [u32; 3] = [2000, 15_000, STAGED_KEPT_MS];

/// A range's answer to a staged piece.
#[derive(Clone, Copy)]
struct Receipt {
    generation: u64,
    kept_until: u64,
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
    let send = |request| async move { rows.cluster.call(leader, &request).await };
    match send_piece(&send, record, piece, previous).await {
        Err(SpanError::Refused(SpanRefusal::PiecesMissing)) => {
            let message = format!(
                "the pieces of a collection are gone, because the import has paused for {} s",
                STAGED_KEPT_MS / 1000
            );
            Err(Error::new(ErrorKind::Conflict, message))
        }
        outcome => outcome.map_err(Error::from),
    }
}

/// Passes the requests of [`write_piece`] to `send`, and returns the generation.
async fn send_piece<F: Future<Output = Result<SpanResponse, SpanError>>>(
    send: &impl Fn(SpanRequest) -> F,
    record: &Record,
    piece: &Piece,
    previous: Option<u64>,
) -> Result<u64, SpanError> {
    let receipt = match previous {
        Some(_) => receipt_in(&send(stage(&record.key, previous, STAGED_KEPT_MS, &piece.members)).await?)?,
        None => stage_first(send, &record.key, &piece.members).await?,
    };
    if piece.next.is_none() {
        let head = head::with_summary(&record.value, |summary| summary.generation = receipt.generation);
        let adopt = Action::Adopt(Adoption {
            key: Slice(&record.key),
            head: Slice(&head),
            deadline: record.deadline,
            kept_until: receipt.kept_until,
        });
        send(request(&pieces::span_of(&record.key, &record.key), adopt)).await?;
    }
    Ok(receipt.generation)
}

/// Opens a generation, stages the first `members` in it, and returns their receipt.
///
/// Each copy of a request without a generation opens another one, and a range cannot be merged while it keeps
/// any. So that request is empty, and asks for only a short time.
async fn stage_first<F: Future<Output = Result<SpanResponse, SpanError>>>(
    send: &impl Fn(SpanRequest) -> F,
    key: &Bytes,
    members: &[Member],
) -> Result<Receipt, SpanError> {
    for keep_ms in OPENING_KEPT_MS {
        let opened = receipt_in(&send(stage(key, None, keep_ms, &[])).await?)?;
        match send(stage(key, Some(opened.generation), STAGED_KEPT_MS, members)).await {
            Err(SpanError::Refused(SpanRefusal::PiecesMissing)) => {}
            outcome => return receipt_in(&outcome?),
        }
    }
    Err(SpanRefusal::PiecesMissing.into())
}

/// Returns the request that stages `members`.
fn stage(key: &Bytes, generation: Option<u64>, keep_ms: u32, members: &[Member]) -> SpanRequest {
    let members = members
        .iter()
        .filter_map(|member| Some((Slice(&member.part), Slice(member.value.as_deref()?))));
    let action = Action::Stage(Stage {
        key: Slice(key),
        generation,
        keep_ms,
        members: members.collect(),
        value: None,
    });
    request(&pieces::span_of(key, key), action)
}

fn receipt_in(response: &SpanResponse) -> Result<Receipt, SpanError> {
    if let SpanResponse::Rows(reply) = response
        && let Some(Body::Staged {
            generation,
            kept_until,
        }) = Reply::decode(reply).map(|reply| reply.body)
    {
        return Ok(Receipt {
            generation,
            kept_until,
        });
    }
    Err(wrong_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    fn staged(generation: u64) -> SpanResponse {
        let body = Body::Staged {
            generation,
            kept_until: 0,
        };
        SpanResponse::Rows(Reply { end: None, body }.encode())
    }

    #[tokio::test]
    async fn a_generation_is_opened_for_a_short_time_and_again_if_it_was_swept() {
        let key = Bytes::from_static(b"key");
        let members = [Member {
            part: "\0a".into(),
            value: Some("value".into()),
        }];
        let swept = SpanError::Refused(SpanRefusal::PiecesMissing);
        let script = RefCell::new(vec![
            (stage(&key, None, 2000, &[]), Ok(staged(1))),
            (stage(&key, Some(1), STAGED_KEPT_MS, &members), Err(swept)),
            (stage(&key, None, 15_000, &[]), Ok(staged(2))),
            (stage(&key, Some(2), STAGED_KEPT_MS, &members), Ok(staged(2))),
        ]);
        let send = |request: SpanRequest| {
            let (expected, outcome) = script.borrow_mut().remove(0);
            assert_eq!(request, expected);
            std::future::ready(outcome)
        };
        let receipt = stage_first(&send, &key, &members).await.unwrap();
        assert_eq!(receipt.generation, 2);
        assert!(script.borrow().is_empty());
    }
}
