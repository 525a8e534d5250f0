//! Runs reads of several ranges so that they all show one moment, without locks and without a log entry.
//!
//! The first *pass* asks each range for the versions of its keys, and then for the results of its reads. The second pass
//! begins when all ranges have answered, and asks for the versions again. A key whose version is the same has not changed
//! in between, so its result was still current at the moment between the passes. No clock is involved.
//!
//! A transaction cannot slip through. If one range has shown its changes in the first pass, it held all its locks by
//! then. In the second pass, each of its other keys is therefore locked or has a new version.
//!
//! The answer is that of a batch of reads (`flotilla_kv::read_batch`). It ends before the first read that has no result or
//! whose keys have changed, and the caller decides how to continue.

use crate::limits::PASSES_ANSWER_BYTES_MAX;
use bytes::Bytes;
use flotilla_kv::answer::{many, parts};
use flotilla_kv::info::Keys;
use flotilla_kv::{Answer, MultiGet, Query, Slice, read_batch};
use flotilla_router::service::{Joiner, Kind, Request, Service, Source, Target, joined_tickets};
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Runs `reads`, each of which names keys in the range of its group, and answers `ticket` once.
pub(crate) fn submit(
    service: Arc<dyn Service>,
    source: Source,
    reads: &[(GroupId, &Bytes)],
    timeout: Duration,
    ticket: Ticket,
) {
    let mut places: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (place, (group, _)) in reads.iter().enumerate() {
        places.entry(*group).or_default().push(place);
    }
    let (ranges, requests) = places
        .into_iter()
        .map(|(group, places)| RangeReads::new(&*service, group, &places, reads))
        .unzip();
    let passes = Passes {
        service,
        source,
        ranges,
        deadline: Instant::now() + timeout,
        ticket,
    };
    Pass::begin(&Arc::new(passes), None, requests);
}

/// Returns `true` if the versions of a key in the two passes prove that it has not changed. A key without a version may
/// have come and gone.
fn is_unchanged((before, after): (&Option<Bytes>, &Option<Bytes>)) -> bool {
    before.is_some() && before == after
}

/// The state that both passes share.
struct Passes {
    service: Arc<dyn Service>,
    source: Source,
    ranges: Vec<RangeReads>,
    deadline: Instant,
    ticket: Ticket,
}

/// The reads of one range.
struct RangeReads {
    group: GroupId,
    /// The encoded query for the versions of the keys of all reads.
    versions: Bytes,
    /// The place of each read in the caller's list, and the places of its keys in `versions`.
    reads: Vec<(usize, Range<usize>)>,
}

impl RangeReads {
    /// Describes the reads at `places` in `all`. Also returns the range's request for the first pass.
    fn new(
        service: &dyn Service,
        group: GroupId,
        places: &[usize],
        all: &[(GroupId, &Bytes)],
    ) -> (RangeReads, Bytes) {
        let mut keys = Vec::new();
        let mut reads = Vec::new();
        for place in places {
            let first = keys.len();
            add_keys(all[*place].1, &mut keys);
            reads.push((*place, first..keys.len()));
        }
        let versions = MultiGet::encode_versions(keys, |level| service.allows(level));
        // The versions come first, because a change between a read and a later version would go unnoticed.
        let mut queries = vec![Slice(&versions)];
        queries.extend(places.iter().map(|place| Slice(all[*place].1)));
        let request = read_batch::encode(&queries);
        let range = RangeReads {
            group,
            versions,
            reads,
        };
        (range, request)
    }

    /// Returns the results that the range's answers to the two passes confirm, each with its place.
    fn confirmed(&self, first: Bytes, second: Bytes) -> Option<Vec<(usize, Bytes)>> {
        let mut results = parts(first)?.into_iter();
        let before = versions_in(results.next()?)?;
        let after = versions_in(second)?;
        let mut confirmed = Vec::new();
        for ((place, keys), result) in self.reads.iter().zip(results) {
            // A range may answer for only some of the keys.
            if let (Some(before), Some(after)) = (before.get(keys.clone()), after.get(keys.clone()))
                && before.iter().zip(after).all(is_unchanged)
            {
                confirmed.push((*place, result));
            }
        }
        Some(confirmed)
    }
}

/// Appends the keys that the encoded `read` names to `keys`.
fn add_keys<'a>(read: &'a [u8], keys: &mut Vec<Slice<'a>>) {
    if let Ok(read) = MultiGet::decode(read) {
        return keys.extend(read.keys);
    }
    let query = Query::decode(read).expect("the gateway has encoded the query");
    let Keys::Named(named) = query.info().keys else {
        unreachable!("a read of a span runs alone");
    };
    keys.extend(named.iter().map(|(key, _)| key));
}

fn versions_in(answer: Bytes) -> Option<Vec<Option<Bytes>>> {
    match Answer::decode(answer)? {
        Answer::Values(versions) => Some(versions),
        _ => None,
    }
}

/// The outcomes of one request to each range.
struct Pass {
    passes: Arc<Passes>,
    /// The answers to the first pass, if this is the second.
    first: Option<Vec<Bytes>>,
    /// The answer of each range. It is empty if the answer is missing or was dropped.
    answers: Vec<Bytes>,
    /// The total size of `answers`, in bytes.
    bytes: usize,
    /// The outcome of a request whose range was unavailable until the timeout.
    failure: Option<Outcome>,
}

impl Pass {
    fn begin(passes: &Arc<Passes>, first: Option<Vec<Bytes>>, requests: Vec<Bytes>) {
        let is_first = first.is_none();
        let pass = Pass {
            passes: passes.clone(),
            first,
            answers: vec![Bytes::new(); requests.len()],
            bytes: 0,
            failure: None,
        };
        let tickets = joined_tickets(requests.len(), pass);
        let timeout = passes.deadline.saturating_duration_since(Instant::now());
        for ((range, payload), ticket) in passes.ranges.iter().zip(requests).zip(tickets) {
            let target = Target::Batch {
                group: range.group,
                commands: if is_first { range.reads.len() as u64 } else { 0 },
                is_shared: false,
            };
            let request = Request::new(target, Kind::Read, payload, timeout);
            passes.service.submit_for(passes.source.clone(), request, ticket);
        }
    }
}

impl Joiner for Pass {
    fn add(&mut self, range: usize, outcome: Outcome) {
        match outcome {
            Outcome::Answered(answer) if self.bytes + answer.len() <= PASSES_ANSWER_BYTES_MAX => {
                self.bytes += answer.len();
                self.answers[range] = answer;
            }
            // The caller can still get these results in another way.
            Outcome::Answered(_) | Outcome::Refused(Refusal::NoSuchGroup | Refusal::TooLarge) => {}
            failure => self.failure = Some(failure),
        }
    }

    fn finish(self) {
        let passes = &self.passes;
        if let Some(failure) = self.failure {
            return passes.ticket.clone().answer(failure);
        }
        let Some(first) = self.first else {
            let requests = passes.ranges.iter().map(|range| range.versions.clone()).collect();
            return Pass::begin(passes, Some(self.answers), requests);
        };
        let mut results = BTreeMap::new();
        for ((range, first), second) in passes.ranges.iter().zip(first).zip(self.answers) {
            results.extend(range.confirmed(first, second).unwrap_or_default());
        }
        let leading: Vec<Bytes> = (0..).map_while(|place| results.remove(&place)).collect();
        passes.ticket.clone().answer(Outcome::Answered(many(&leading)));
    }
}
