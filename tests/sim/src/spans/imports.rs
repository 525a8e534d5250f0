//! Imports large lists as staged pieces, as `node/migrate/src/import/staging.rs` does, and checks `import_whole`.
//!
//! Each key has one importer, which retries a request until it has a response. So the importer knows exactly
//! which list the key must hold, and reads it through a random node after every step. It sometimes stalls for so
//! long that the operator's upkeep entries sweep its pieces. The range must then refuse the rest of that import.
//!
//! Some lists have expired before their adoption. The importer also repeats an adoption after the next import,
//! as if the response had been lost. That repetition must succeed, and must not change the key.

use super::bugs;
use super::requests::BACKOFF;
use super::tasks::Port;
use super::writers::after_key;
use crate::check::IMPORT_WHOLE;
use crate::clock::{MS, Nanos};
use crate::transactions::queues::{element, numbers_in, typed};
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{SpanRefusal, SpanRequest, SpanResponse};
use flotilla_kv::limits::STAGED_KEPT_MS;
use flotilla_kv::record::Record;
use flotilla_kv::spans::KeySpan;
use flotilla_kv::spans::protocol::{Action, Adoption, Body, Reply, Write};
use flotilla_kv::state::user_key;
use flotilla_kv::types::list::{End, ListOperation};
use flotilla_kv::{Answer, Applier, Query, Slice, Stage, Typed, head, members};
use flotilla_router::service::Kind;
use multiraft::Timestamp;
use std::collections::BTreeMap;

/// The length of a list. Every second element is padded, so the list is too large to be packed.
const ELEMENTS: u64 = 8;
const PIECE_ELEMENTS: usize = 2;
/// The longest pause between two imports. A range can be merged away only while it has no staged rows.
const IMPORT_PAUSE: Nanos = 300 * MS;
/// A time for keeping pieces that ends during a stall, in milliseconds.
const SHORT_KEEP_MS: u32 = 100;
const STALL: Nanos = 300 * MS;
/// The share of pieces, in permille, after which an importer stalls.
const STALLS: u64 = 200;
/// The share of lists, in permille, that have expired.
const EXPIRED: u64 = 250;

struct Importer {
    port: Port,
    key: Bytes,
    /// The numbers of the elements of the last adopted list.
    adopted: Vec<u64>,
    /// Whether the range has promised to keep the current pieces for longer than a run lasts.
    is_promised: bool,
    /// The last adoption, if its pieces had that promise.
    repeatable: Option<SpanRequest>,
}

/// Replaces the list that follows key number `key` again and again.
pub(super) async fn run(port: Port, key: u8) {
    let mut importer = Importer {
        port,
        key: after_key(key, " imported"),
        adopted: Vec::new(),
        is_promised: false,
        repeatable: None,
    };
    let mut first = 0;
    while !importer.port.is_quiet().await {
        let numbers: Vec<u64> = (first..first + ELEMENTS).collect();
        first += ELEMENTS;
        if importer.import(&numbers).await.is_some() {
            importer.port.with(|world| world.totals.imports += 1).await;
        }
        importer.port.pause(IMPORT_PAUSE).await;
        importer.check_list().await;
    }
}

impl Importer {
    /// Stages and adopts the list of these elements. Returns `None` if the range refuses a step.
    async fn import(&mut self, numbers: &[u64]) -> Option<()> {
        let key = self.key.clone();
        let rows = rows_of_list(&key, numbers);
        let parts: Vec<_> = rows
            .iter()
            .filter_map(|(row, value)| Some((Slice(members::split(row)?.2), Slice(value))))
            .collect();
        let later_keep_ms = self.port.rng.pick(&[SHORT_KEEP_MS, STAGED_KEPT_MS]);
        let mut generation: Option<u64> = None;
        let mut kept_until = 0;
        self.is_promised = false;
        for piece in parts.chunks(PIECE_ELEMENTS) {
            // Each extra copy of a first piece leaves an abandoned generation, which should be swept soon.
            let keep_ms = generation.map_or(SHORT_KEEP_MS, |_| later_keep_ms);
            let stage = |generation| {
                Action::Stage(Stage {
                    key: Slice(&key),
                    generation,
                    keep_ms,
                    members: piece.to_vec(),
                    value: None,
                })
            };
            let mut response = self.send(stage(generation)).await;
            if response.is_none() && bugs::restarts_staging(self.port.bug) {
                response = self.send(stage(None)).await;
            }
            let (staged, until) = receipt_in(&response?);
            generation = Some(staged);
            kept_until = bugs::promised_time(self.port.bug, until);
            self.is_promised = keep_ms == STAGED_KEPT_MS;
            if self.port.rng.chance(STALLS) {
                self.port.wait(STALL, |_, _| {}).await;
            }
            self.check_list().await;
        }
        let head = head_in(&rows, generation.expect("the list has member rows"));
        // After a short promise, the response to a retry would not show whether an expired list was adopted.
        let has_expired = self.is_promised && self.port.rng.chance(EXPIRED);
        let adopt = Action::Adopt(Adoption {
            key: Slice(&key),
            head: Slice(&head),
            deadline: has_expired.then_some(0),
            kept_until,
        });
        self.send(adopt.clone()).await?;
        self.adopted = if has_expired { Vec::new() } else { numbers.to_vec() };
        self.repeat_earlier_adoption().await;
        self.repeatable = self.is_promised.then(|| self.request(adopt));
        Some(())
    }

    async fn repeat_earlier_adoption(&mut self) {
        let Some(request) = self.repeatable.take() else {
            return;
        };
        let (response, _) = self.port.ask(&request).await;
        if !matches!(response, SpanResponse::Done { .. }) {
            self.fail(&format!("gets {response:?} for a repeated adoption"))
                .await;
        }
    }

    fn request(&self, action: Action<'_>) -> SpanRequest {
        let span = KeySpan {
            start: self.key.to_vec(),
            end: Some([&self.key[..], &[0]].concat()),
        };
        SpanRequest::WriteRows(Write { span, action }.encode())
    }

    /// Retries a step until the range responds. Returns the response, or `None` if the pieces are gone.
    async fn send(&mut self, action: Action<'_>) -> Option<SpanResponse> {
        let request = self.request(action);
        let (response, _) = self.port.ask(&request).await;
        if response != SpanResponse::Refused(SpanRefusal::PiecesMissing) {
            return Some(response);
        }
        if self.is_promised {
            self.fail("has lost its staged pieces before the promised time")
                .await;
        }
        self.port.with(|world| world.totals.imports_swept += 1).await;
        None
    }

    /// Reads the list as any client does, and requires exactly the last adopted elements.
    async fn check_list(&mut self) {
        let query = Query::Typed(Typed {
            keys: vec![Slice(&self.key)],
            seed: 0,
            operation: ListOperation::Range(0, -1).into(),
            orders_whole_names: false,
        })
        .encode();
        let found = loop {
            let answer = self
                .port
                .submit(self.key.clone(), Kind::Read, query.clone())
                .await;
            match answer.and_then(Answer::decode) {
                None | Some(Answer::Failed(_)) => self.port.pause(BACKOFF).await,
                Some(answer) => break numbers_in(&answer),
            }
        };
        if found.as_ref() != Some(&self.adopted) {
            let fault = format!("is {found:?}, but its last import had {:?}", self.adopted);
            self.fail(&fault).await;
        }
    }

    async fn fail(&self, fault: &str) {
        let text = format!("{:?} {fault}", self.key);
        self.port
            .with(|world| world.checkers.fail(IMPORT_WHOLE, text))
            .await;
    }
}

/// Returns the rows of a range that holds only the list of these elements.
fn rows_of_list(key: &[u8], numbers: &[u64]) -> BTreeMap<Bytes, Bytes> {
    let elements: Vec<Vec<u8>> = numbers.iter().copied().map(element).collect();
    let elements = elements.iter().map(|element| Slice(element)).collect();
    let push = typed(vec![Slice(key)], ListOperation::Push(End::Right, elements));
    let mut rows: BTreeMap<Bytes, Bytes> = BTreeMap::new();
    let mut applier = Applier::begin(&mut rows);
    applier.command(Timestamp(1), &push);
    applier.finish();
    rows
}

/// Returns the head of the only collection in `rows`, with another `generation`.
fn head_in(rows: &BTreeMap<Bytes, Bytes>, generation: u64) -> Bytes {
    let record = rows
        .iter()
        .find(|(row, _)| user_key(row).is_some())
        .and_then(|(_, value)| Record::decode(value.clone()))
        .expect("the list exists");
    head::with_summary(&record.value, |summary| summary.generation = generation)
}

/// Returns the generation of a staged piece, and the time until which it is kept.
fn receipt_in(response: &SpanResponse) -> (u64, u64) {
    if let SpanResponse::Rows(reply) = response
        && let Some(Body::Staged {
            generation,
            kept_until,
        }) = Reply::decode(reply).map(|reply| reply.body)
    {
        return (generation, kept_until);
    }
    panic!("a staged piece gets {response:?}")
}
