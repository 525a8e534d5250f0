//! The clients that put and get a few shared keys, and record the history for the linearizability checker.
//!
//! Each client stays with one node, so a deposed leader keeps receiving reads while the new one accepts
//! writes. Every put writes a unique value, which lets the checker use its fast path.

use super::api::{Api, CLIENT_TIMEOUT, Failure, NODES, Reply};
use flotilla_history::rng::Rng;
use flotilla_history::{Answer, Ask, NOT_A_VALUE, Operation, Outcome, Seen};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The number of keys in use at a time.
const KEYS: u64 = 2;
/// The clients move to new keys after this many seconds, so that a violation is quick to explain.
const KEY_SECONDS: u64 = 15;
/// The time for which a reader waits. It is short, so that the reader keeps asking a node that is cut off.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads through `node` until the clients are stopped, and returns the reads that were answered.
pub(super) fn read(api: &Api, node: usize, mut rng: Rng) -> Vec<Operation> {
    let mut history = Vec::new();
    while api.next_turn(&mut rng) {
        let key = draw_key(api, &mut rng);
        let called = api.now();
        let value = match api.send(node, &format!("GET /keys/{key}"), "", READ_TIMEOUT) {
            Reply::Absent => None,
            reply @ Reply::Done(_) => Some(reply.json().unwrap_or_default()),
            _ => continue,
        };
        history.push(operation(key, called, Ask::Get, found(api, value)));
    }
    history
}

/// Writes through `node` until the clients are stopped, and returns the writes that were sent.
pub(super) fn write(api: &Api, node: usize, mut rng: Rng) -> Vec<Operation> {
    let mut history = Vec::new();
    while api.next_turn(&mut rng) {
        let value = (history.len() * 10 + node) as i64;
        let key = draw_key(api, &mut rng);
        let called = api.now();
        let outcome = match api.send(
            node,
            &format!("PUT /keys/{key}"),
            &value.to_string(),
            CLIENT_TIMEOUT,
        ) {
            Reply::Done(_) => Outcome::Answered(api.now(), Answer::Done),
            Reply::Refused(_) | Reply::Absent => Outcome::Refused,
            Reply::Unknown => Outcome::Unknown,
            Reply::NotSent => continue,
        };
        history.push(operation(key, called, Ask::Put(value), outcome));
    }
    history
}

/// Adds a read of every key through every node, which reveals lost writes.
pub(super) fn read_finally(api: &Api, history: &mut Vec<Operation>) -> Result<(), Failure> {
    let keys: BTreeSet<u64> = history.iter().map(|operation| operation.key).collect();
    for key in keys {
        for node in NODES {
            let called = api.now();
            let value = api.read(node, &key.to_string())?;
            history.push(operation(key, called, Ask::Get, found(api, value)));
        }
    }
    Ok(())
}

fn draw_key(api: &Api, rng: &mut Rng) -> u64 {
    api.elapsed().as_secs() / KEY_SECONDS * KEYS + rng.below(KEYS)
}

fn found(api: &Api, value: Option<String>) -> Outcome {
    let seen = value.map(|value| Seen {
        value: value.parse().unwrap_or(NOT_A_VALUE),
        version: None,
    });
    Outcome::Answered(api.now(), Answer::Found(seen))
}

/// Creates an operation with a client number of its own. The checker orders the operations of one client,
/// but requests on separate connections have no such order.
fn operation(key: u64, called: u64, ask: Ask, outcome: Outcome) -> Operation {
    static CLIENTS: AtomicU32 = AtomicU32::new(0);
    Operation {
        client: CLIENTS.fetch_add(1, Ordering::Relaxed),
        key,
        called,
        ask,
        outcome,
    }
}
