//! Answers the short reads of a connection outside its pipeline, and holds their replies until they are confirmed.
//!
//! A read that finds the pipeline empty has nothing to overtake. If the service can evaluate it at once, it needs no slot,
//! no round and no memory for a long answer. The reads of one batch of input are evaluated in their order, in whichever
//! ranges they lie, and then wait for one confirmation together. The session executes no other command until that
//! arrives. Their replies can then leave without waking the connection (`connection/answers.rs`).
//!
//! The held reads enter the pipeline as ordinary commands if they are not confirmed. They also do so if another kind of
//! command follows them, because they can then share its round instead of delaying it.

use super::{Session, take_reply};
use crate::commands::call::{Call, Handler, Replies};
use crate::commands::direct_replies::DirectReplies;
use crate::connection::slot::ReplyFormat;
use crate::limits::{BYTES_PER_READ, JOINED_MAX, OUTPUT_BYTES_SOFT, ROWS_PER_READ};
use crate::meters::{Blame, MeterId, TimedCall};
use crate::node::RespCounters;
use crate::protocol::codec::Arguments;
use crate::protocol::spec::Spec;
use bytes::BytesMut;
use flotilla_range::seams::{self, Check};
use flotilla_router::service::Source;
use multiraft::{Outcome, Ticket};
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The number of the ticket of the held reads. The pipeline never reaches it.
pub(in crate::connection) const HELD_READS: u64 = u64::MAX;
/// The length of the longest replies that a connection lends to its queue of answers, in bytes. They stay
/// allocated until the next command.
const LENT_BYTES_MAX: usize = 8 << 10;
/// The memory of the held reads and their replies at which they take no further read, in bytes.
const HELD_BYTES_SOFT: usize = 128 << 10;
/// The number of held reads whose bookkeeping stays allocated.
const KEPT_COMMANDS: usize = 32;

/// The replies to the held reads, once those are complete.
#[derive(Default)]
pub(in crate::connection) struct HeldReply {
    pub(in crate::connection) bytes: BytesMut,
    /// The number of bytes that were written to the socket while the replies were lent.
    pub(in crate::connection) sent: usize,
    /// The misses and the hits, until they have been counted.
    lookups: [u64; 2],
    /// The counters of the connection's tenant while the replies are lent, unless that is the default tenant.
    tenant_counters: Option<Arc<RespCounters>>,
}

impl HeldReply {
    /// Counts the misses and the hits of the confirmed reads, unless they have been counted.
    pub(in crate::connection) fn count_lookups(&mut self, counters: &RespCounters) {
        let tenant_counters = self.tenant_counters.take();
        let counters = tenant_counters.as_deref().unwrap_or(counters);
        for (counter, keys) in counters.lookups.iter().zip(std::mem::take(&mut self.lookups)) {
            if keys > 0 {
                counter.fetch_add(keys, Ordering::Relaxed);
            }
        }
    }
}

/// The reads of a connection that were evaluated outside its pipeline, and whose replies are not released.
#[derive(Default)]
pub(super) struct HeldReads {
    pub(super) replies: RefCell<DirectReplies>,
    commands: Vec<HeldRead>,
    /// The arguments of all `commands`, which are needed to repeat them.
    arguments: Vec<u8>,
    ranges: Vec<Range<usize>>,
    awaited: Option<Awaited>,
}

struct HeldRead {
    handler: &'static Handler,
    /// The position of the command's arguments in `HeldReads::ranges`.
    arguments: Range<usize>,
    meter: MeterId,
    timed: Option<TimedCall>,
    /// The position of the reply among the held replies, if it is an error.
    error_at: Option<usize>,
}

/// The state of held reads that wait for their confirmation.
struct Awaited {
    reply: HeldReply,
    may_lend: bool,
    since: Instant,
}

/// The size of the held replies and their number, before a command.
#[derive(Clone, Copy)]
pub(super) struct HeldMark {
    bytes: usize,
    count: u64,
}

impl HeldReads {
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Returns `true` if the session must execute no further command before the held reads have ended.
    pub(super) fn is_closed(&self) -> bool {
        self.awaited.is_some() || self.commands.len() >= JOINED_MAX || self.memory() >= HELD_BYTES_SOFT
    }

    /// Returns the memory of the reads and their replies, in bytes.
    pub(super) fn memory(&self) -> usize {
        let awaited = self
            .awaited
            .as_ref()
            .map_or(0, |awaited| awaited.reply.bytes.len());
        self.replies.borrow().bytes.len() + awaited + self.arguments.len()
    }

    /// Keeps the command that has just added its reply behind `mark`. Returns `false` if it has added none.
    pub(super) fn keep(
        &mut self,
        mark: HeldMark,
        command: (&'static Handler, Arguments<'_>),
        meter: MeterId,
        timed: Option<TimedCall>,
    ) -> bool {
        let replies = self.replies.get_mut();
        if replies.reads.count == mark.count {
            return false;
        }
        let (handler, arguments) = command;
        let first = self.ranges.len();
        for argument in arguments.iter() {
            self.ranges
                .push(self.arguments.len()..self.arguments.len() + argument.len());
            self.arguments.extend_from_slice(argument);
        }
        self.commands.push(HeldRead {
            handler,
            arguments: first..self.ranges.len(),
            meter,
            timed,
            error_at: (replies.bytes.get(mark.bytes) == Some(&b'-')).then_some(mark.bytes),
        });
        true
    }

    fn clear(&mut self) {
        self.commands.clear();
        self.commands.shrink_to(KEPT_COMMANDS);
        self.ranges.clear();
        self.ranges.shrink_to(2 * KEPT_COMMANDS);
        self.arguments.clear();
        self.arguments.shrink_to(32 * KEPT_COMMANDS);
    }
}

impl Session {
    /// Decides whether the next command, which is `spec`, may join the held reads. If not, they end first.
    pub(super) fn prepare_held_reads(&mut self, spec: &Spec) -> HeldMark {
        let state = &self.state;
        // The pipeline orders replies against messages, and refuses the commands that precede a timeout.
        let is_open = spec.is_read_of_keys()
            && self.pipeline.is_empty()
            && state.transaction.is_none()
            && state.replies == Replies::On
            && state.tracking.is_none()
            && state.subscriptions.is_empty()
            && state.monitor.is_none()
            && self.overdue_bytes == 0
            && self.out.len() < OUTPUT_BYTES_SOFT;
        if !is_open {
            self.end_held_reads();
        }
        let replies = self.held.replies.get_mut();
        replies.is_open = is_open;
        if is_open && self.out.is_empty() && replies.bytes.capacity() == 0 {
            // One allocation then serves both, and returns with the replies.
            std::mem::swap(&mut self.out, &mut replies.bytes);
        }
        HeldMark {
            bytes: replies.bytes.len(),
            count: replies.reads.count,
        }
    }

    /// Charges the connection's turn for the rows and the answers of the latest held read.
    pub(super) fn count_held_answers(&mut self) {
        let replies = self.held.replies.get_mut();
        let reads = replies.answer_bytes / BYTES_PER_READ + replies.reads.rows / ROWS_PER_READ;
        self.reads_left = self.reads_left.saturating_sub(reads);
    }

    /// Ends the held reads without waiting, because a command follows that cannot join them.
    pub(super) fn end_held_reads(&mut self) {
        if self.held.is_empty() || self.held.awaited.is_some() {
            return;
        }
        let replies = self.held.replies.get_mut();
        if replies.reads.unconfirmed.is_empty() {
            return self.confirm_held_reads();
        }
        // The buffer may hold the reply of the command that follows.
        let later_reply = std::mem::take(&mut self.scratch);
        self.repeat_held_reads();
        self.scratch = later_reply;
    }

    /// Requests the confirmation of the held reads, or releases their replies if they need none.
    pub(super) fn confirm_held_reads(&mut self) {
        if self.held.awaited.is_some() {
            return;
        }
        let DirectReplies {
            bytes,
            reads,
            lookups,
            ..
        } = self.held.replies.take();
        if self.held.is_empty() {
            if self.out.capacity() == 0 {
                self.out = bytes;
            }
            return;
        }
        let must_wait = !reads.unconfirmed.is_empty();
        let source = Source {
            command: self.held.commands[0].handler.spec.name,
            client: Some(self.state.client.clone()),
        };
        let ticket = Ticket {
            sink: self.sink.clone(),
            number: HELD_READS,
        };
        self.node.service.finish_reads(source, reads, bytes.len(), ticket);
        let reply = HeldReply {
            tenant_counters: None,
            bytes,
            sent: 0,
            lookups,
        };
        if !must_wait {
            return self.release_held_reads(reply);
        }
        // The metrics of timed calls and of errors must not wait for the connection's next command.
        let is_metered = self
            .held
            .commands
            .iter()
            .any(|read| read.timed.is_some() || read.error_at.is_some());
        self.held.awaited = Some(Awaited {
            may_lend: !is_metered && reply.bytes.len() <= LENT_BYTES_MAX,
            reply,
            since: Instant::now(),
        });
    }

    /// Returns the replies to the held reads, if the session has nothing to do once they are sent.
    ///
    /// They are lent only for the first wait. Whatever ends that wait, such as a change of the users, is
    /// handled only after the reads, so the confirmation must then wake the connection.
    pub(in crate::connection) fn lend_reply(&mut self) -> Option<HeldReply> {
        let awaited = self.held.awaited.as_mut()?;
        let may_lend = std::mem::take(&mut awaited.may_lend);
        // A reply that is sent beside pending output, such as an invalidation, could split it.
        let is_idle = self.input.is_empty() && self.out.is_empty() && !self.has_ended && !self.state.closing;
        (may_lend && is_idle).then(|| HeldReply {
            tenant_counters: (!self.node.tenant.is_default()).then(|| self.node.options.counters.clone()),
            ..std::mem::take(&mut awaited.reply)
        })
    }

    /// Takes back the replies that `lend_reply` has returned.
    pub(in crate::connection) fn restore_reply(&mut self, reply: HeldReply) {
        let awaited = self.held.awaited.as_mut();
        awaited
            .expect("reads end only after their replies are back")
            .reply = reply;
    }

    /// Releases the replies to the held reads, or passes those to the pipeline if they were not confirmed.
    pub(super) fn on_confirmation(&mut self, outcome: &Outcome) {
        let awaited = self.held.awaited.take().expect("a ticket is answered once");
        if matches!(outcome, Outcome::Answered(_)) || seams::skips(Check::HeldReads) {
            return self.release_held_reads(awaited.reply);
        }
        self.pipeline.already_waited = awaited.since.elapsed();
        self.repeat_held_reads();
    }

    fn release_held_reads(&mut self, mut reply: HeldReply) {
        for read in &self.held.commands {
            read.timed
                .into_iter()
                .for_each(|call| self.pipeline.meter.end(call));
            if let Some(at) = read.error_at {
                self.pipeline
                    .meter
                    .note_reply(Blame::Failed(read.meter), &reply.bytes[at..]);
            }
        }
        self.held.clear();
        reply.count_lookups(&self.node.options.counters);
        self.out.unsplit(reply.bytes);
        if reply.sent > 0 {
            self.note_sent(reply.sent);
        }
        self.pipeline.note_unsent(self.out.len());
    }

    /// Discards the replies to the held reads, and queues their requests. The commands have passed their checks already.
    fn repeat_held_reads(&mut self) {
        self.held.replies.take();
        for read in &self.held.commands {
            let spec = &read.handler.spec;
            let format = ReplyFormat {
                spec,
                protocol: self.state.protocol,
                silent: false,
                blame: Blame::Failed(read.meter),
            };
            let mut call = Call {
                node: &self.node,
                session: &mut self.state,
                spec,
                arguments: Arguments::new(&self.held.arguments, &self.held.ranges[read.arguments.clone()]),
                out: &mut self.scratch,
                is_queued: false,
                direct: None,
                executor: None,
            };
            let work = call
                .run(read.handler)
                .inspect_err(|refused| call.reply().error(&refused.0));
            read.timed
                .into_iter()
                .for_each(|call| self.pipeline.time_next(call));
            match work {
                Ok(Some(work)) => self.pipeline.push(format, work),
                Ok(None) | Err(_) => self.pipeline.reply(format, take_reply(&mut self.scratch)),
            }
        }
        self.held.clear();
    }
}
