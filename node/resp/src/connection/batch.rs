//! Combines the requests that a connection may have in flight together into one request for each range.
//!
//! A *batch* has one ticket, one entry in the router and, if it writes, one mark and one log entry. Its
//! members are all reads, or all writes to different keys. Each keeps its place in the order of its group, so a connection
//! can have several batches in flight. That distinguishes a batch from the joined requests of `group_order.rs`.
//!
//! Each member also keeps its own outcome. If a batch is rejected for a reason that may concern only some of its members,
//! such as a lock, a split or a full disk, they are sent again individually, each with a full timeout.

use super::group_order::{QueuedRequest, joined_command};
use crate::fanout::part::Keys;
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BATCH_TYPED_READS_MAX};
use flotilla_kv::answer::{is_failed, parts};
use flotilla_kv::description::{Description, Involvement};
use flotilla_kv::{Slice, read_batch};
use flotilla_service::memory::Account;
use flotilla_service::{Kind, Request, Service, Target};
use multiraft::{Outcome, Refusal};

/// Returns how many of the first `requests` fit into one batch. `usual` is the expected size of one answer in bytes.
pub(super) fn length(requests: &[QueuedRequest], usual: usize) -> usize {
    let mut bytes = 0_usize;
    let mut typed_reads = 0;
    let fits = |next: &&QueuedRequest| {
        let claim = &next.claim;
        let first = &requests[0].claim;
        let is_alike = (claim.group, claim.kind) == (first.group, first.kind);
        if !is_alike || !next.joins || !matches!(claim.keys, Keys::One(_)) {
            return false;
        }
        bytes = bytes.saturating_add(claim.weight.max(usual.min(claim.answer_bytes)));
        if claim.kind == Kind::Read && Description::of(next.request.step()).collections == Involvement::Reads
        {
            typed_reads += 1;
        }
        bytes <= BATCH_BYTES_MAX && typed_reads <= BATCH_TYPED_READS_MAX
    };
    requests.iter().take(BATCH_COMMANDS_MAX).take_while(fits).count()
}

/// Returns the request that combines the `members` of a batch.
pub(super) fn request(service: &dyn Service, members: &[QueuedRequest]) -> Request {
    let Request { kind, timeout, .. } = members[0].request;
    let payload = match kind {
        Kind::Read => {
            let queries: Vec<_> = members
                .iter()
                .map(|member| Slice(&member.request.payload))
                .collect();
            read_batch::encode(&queries)
        }
        Kind::Write => joined_command(service, members),
    };
    let group = members[0].claim.group;
    let commands = members.len() as u64;
    Request {
        target: Target::Batch { group, commands },
        kind,
        payload,
        timeout,
    }
}

/// Returns the outcome of each member of a batch that has ended with `outcome`. `None` stands for a member that had no
/// effect and must be sent individually. The iterator never ends.
pub(super) fn outcomes(kind: Kind, outcome: Outcome) -> impl Iterator<Item = Option<Outcome>> {
    let (answers, others) = match outcome {
        _ if kind == Kind::Read && Account::is_discarded(&outcome) => (None, Some(outcome)),
        Outcome::Answered(answer) if is_failed(&answer) => (None, None),
        Outcome::Answered(answer) => (parts(answer), (kind == Kind::Write).then_some(Outcome::Unknown)),
        Outcome::Refused(Refusal::NoSpace | Refusal::NoSuchGroup | Refusal::TooLarge) => (None, None),
        Outcome::Refused(_) | Outcome::Unknown => (None, Some(outcome)),
    };
    let answered = answers.into_iter().flatten().map(move |answer| {
        // The service waits for the lock that a single read meets, or follows its key.
        (kind == Kind::Write || !is_failed(&answer)).then_some(Outcome::Answered(answer))
    });
    answered.chain(std::iter::repeat(others))
}
