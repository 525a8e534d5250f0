//! Builds the index of a list or a sorted set in which a program needs a rank.
//!
//! Each step is an ordinary write, which any node may send and repeat. The progress is stored with the collection,
//! so the next program continues where one has stopped.

use super::pending::Pending;
use crate::service::{Kind, Request, Service, Target};
use bytes::Bytes;
use flotilla_kv::head;
use flotilla_kv::types::list::ListOperation;
use flotilla_kv::types::sorted_set::SortedSetOperation;
use flotilla_kv::{Answer, Command, Tree, Typed};
use multiraft::Outcome;
use std::time::Instant;

/// The number of steps that share a round of the log.
const STEPS_IN_FLIGHT: usize = 4;

/// Sends steps for `key` until `deadline`. Returns `true` if the index is complete.
pub(super) fn build(service: &dyn Service, key: &Bytes, kind: head::Kind, deadline: Instant) -> bool {
    let step = Command::Typed(match kind {
        head::Kind::List => Typed::of_key(key, ListOperation::Index),
        _ => Typed::of_key(key, SortedSetOperation::Index),
    });
    let [unfinished, complete] =
        [false, true].map(|is_last| Outcome::Answered(Answer::Tree(Tree::from(is_last)).encode()));
    while let Some(timeout) = deadline.checked_duration_since(Instant::now()) {
        let request = Request::new(Target::Key(key.clone()), Kind::Write, step.encode(), timeout);
        let outcomes = [(); STEPS_IN_FLIGHT]
            .map(|()| Pending::submit(service, request.clone()))
            .map(|pending| pending.wait());
        if outcomes.iter().any(|outcome| *outcome != unfinished) {
            return outcomes.contains(&complete);
        }
    }
    false
}
