//! The protocol logic of one Redis connection, without I/O.
//!
//! A `Session` parses commands from its input buffer, executes them, and writes their replies to its output
//! buffer in order. `connection.rs` handles the socket and the timeouts, and the `commands` module implements
//! the commands.

pub(super) mod held_reads;
mod lease;
mod tenancy;

use super::blocked::BlockedCommand;
use super::invalidator::Invalidator;
use super::pipeline::Pipeline;
use super::slot::ReplyFormat;
use crate::clients::client::{Activity, Client};
use crate::commands::call::{
    self, Call, Handler, PendingEdit, QueuedCommand, Replies, SessionState, as_c_string, check_length,
    discarded, wrong_arity,
};
use crate::commands::table::{self, COMMANDS, IDS};
use crate::commands::transaction::{is_done_at_once, queue};
use crate::commands::{cluster, permission, pubsub, users};
use crate::fairness::large_values::{SMALL_BYTES_MAX, ValueTurn};
use crate::fairness::long_work::{self, SHORT_BYTES_MAX, SHORT_ITEMS_MAX};
use crate::limits::{
    ALLOWANCE_BYTES, ANNOUNCED_BYTES_MAX, BULK_BYTES_MAX, GATHERED_BYTES_MAX, INPUT_BYTES_MAX,
    KEPT_BUFFER_BYTES, KEPT_OUTPUT_BYTES, MODERATE_COMMAND_BYTES, OUTPUT_BYTES_SOFT,
    OUTPUT_BYTES_UNAUTHENTICATED, READ_BYTES, STALL_TIMEOUT,
};
use crate::login::Login;
use crate::meters::{Blame, ConnectionMeter, MeterId, TimedCall};
use crate::node::Node;
use crate::protocol::codec::{Decoder, DiscardReason, INVALID_BULK_LENGTH, ProtocolError};
use crate::protocol::refusal::{CLOSING, OVERLOADED, is_refusal};
use crate::protocol::reply::{Protocol, Refused, Reply};
use crate::protocol::spec::Spec;
use crate::value_limit::ValueLimit;
use flotilla_router::sharing::UserLink;

use crate::memory::{Turn, UPLOAD_STALLED_AFTER};
use bytes::{Buf, Bytes, BytesMut};
use flotilla_access::{Certificate, CommandId, Refusal};
use held_reads::{HELD_READS, HeldReads};
use lease::LeaseState;
use multiraft::internal::layout::{prefetch, prefetch_end};
use multiraft::{AnswerSink, Outcome};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tenancy::Tenancy;
use tokio::time::Instant;

/// The memory that a watched key uses in addition to its name, in bytes.
const WATCHED_KEY_BYTES: usize = 64;

/// The state of one Redis connection, without its socket.
pub(crate) struct Session {
    /// The state of the tenant for which commands run. It follows that of the login between two commands.
    node: Arc<Node>,
    state: SessionState,
    decoder: Decoder,
    /// The index of the previous command in `COMMANDS`. Clients often repeat a command, which saves a search.
    last_command: Option<usize>,
    /// The entry of that command or of its subcommand in the catalog.
    last_id: Option<CommandId>,
    pipeline: Pipeline,
    /// The reads that wait outside the pipeline, and the sink for their confirmation.
    held: HeldReads,
    sink: Arc<dyn AnswerSink>,
    /// The link to the user who has sent the latest command.
    pub(super) user_link: UserLink,
    /// The bytes that were received and belong to commands that have not been executed yet.
    pub(crate) input: BytesMut,
    /// The size of the allocation of `input`, which includes the commands that were removed from its front.
    input_allocated: usize,
    /// The result of the last count of the memory for commands.
    memory: CommandMemory,
    /// The connection's request to continue a large command although its memory is exhausted.
    turn: Option<Turn>,
    value_turn: Option<ValueTurn>,
    /// Whether the client has closed its side of the connection. The commands already received are still
    /// executed, because a client may close its side and continue to read.
    has_ended: bool,
    /// Whether the session has stopped at the end of its input, and needs more to continue.
    lacks_input: bool,
    /// The number of bytes at the front of `input` that were received before a command timed out.
    overdue_bytes: usize,
    /// The error that all further commands get, because the connection is about to be closed.
    refusal: Option<&'static str>,
    /// The encoded replies that have not been written to the socket yet.
    pub(crate) out: BytesMut,
    /// The number of bytes that were sent from the front of `out`, and may still be part of its allocation.
    out_sent: usize,
    /// The buffer for encoding a reply that must wait for the replies to earlier commands.
    scratch: BytesMut,
    /// The progress of a command that changes users.
    edit: Option<EditProgress>,
    /// Whether the next command stays in the input buffer until all earlier replies are in `out`. Messages are
    /// written directly to `out`, so a change of subscriptions must be confirmed there at the moment it is made.
    awaits_replies: bool,
    tenancy: Tenancy,
    /// The blocking command that has not been answered yet.
    blocked: Option<BlockedCommand>,
    invalidator: Invalidator,
    lease: LeaseState,
    /// The number of reads after which `advance` stops executing commands, so that the caller can yield its thread.
    pub(super) reads_left: usize,
}

/// The state of a connection's memory for commands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandMemory {
    /// The connection may hold more.
    Available,
    /// The node's memory is tight, and the connection holds too much to continue without a turn.
    Exhausted,
}

/// The reason why a command that changes users blocks the later commands of its connection.
enum EditProgress {
    /// The command is still in the input buffer, because earlier commands have not been answered. Its rights
    /// are therefore checked only when it starts.
    Postponed,
    /// The cluster has not answered yet.
    Started(ReplyFormat, PendingEdit),
}

impl Session {
    /// Returns the session of a new connection. `certificate` is the one that the TLS handshake has verified.
    pub(crate) fn new(
        node: Arc<Node>,
        client: Arc<Client>,
        certificate: Option<Certificate>,
        sink: Arc<dyn AnswerSink>,
    ) -> Session {
        let state = SessionState::new(Login::new(node, client.clone(), certificate), client);
        let mut session = Session::with_state(state, sink);
        if !session.state.login.refresh() {
            let error = if session.state.login.refusal() == Some(Refusal::Left) {
                "WRONGPASS the client certificate belongs to a node that has left the cluster"
            } else {
                "WRONGPASS the client certificate was revoked"
            };
            session.close_with(MeterId::UNKNOWN, error.as_bytes());
        }
        session.state.login.report_certificate();
        session
    }

    /// Returns a session without a socket, whose only commands are those in `input`.
    pub(super) fn detached(state: SessionState, input: BytesMut, sink: Arc<dyn AnswerSink>) -> Session {
        let mut session = Session::with_state(state, sink);
        session.input_allocated = input.capacity();
        session.input = input;
        session.end();
        session
    }

    fn with_state(state: SessionState, sink: Arc<dyn AnswerSink>) -> Session {
        let node = state.login.node().clone();
        Session {
            pipeline: Pipeline::new(&node, state.client.clone(), sink.clone()),
            held: HeldReads::default(),
            sink,
            user_link: UserLink::new(node.options.memory.sharing.clone(), state.client.id),
            decoder: Decoder::new(ValueLimit::of_received(&node).bytes),
            node,
            state,
            last_command: None,
            last_id: None,
            input: BytesMut::new(),
            input_allocated: 0,
            memory: CommandMemory::Available,
            turn: None,
            value_turn: None,
            has_ended: false,
            lacks_input: true,
            overdue_bytes: 0,
            refusal: None,
            out: BytesMut::new(),
            out_sent: 0,
            scratch: BytesMut::new(),
            edit: None,
            awaits_replies: false,
            tenancy: Tenancy::default(),
            blocked: None,
            invalidator: Invalidator::default(),
            lease: LeaseState::default(),
            reads_left: usize::MAX,
        }
    }

    /// Returns `true` if the connection should read from its socket, even if it can only buffer the commands.
    /// Buffering is needed because a client may write a whole pipeline before it reads.
    pub(crate) fn takes_input(&self) -> bool {
        let is_kept = self.state.login.is_authenticated() && self.input.len() < INPUT_BYTES_MAX;
        // A blocked command must notice the end of its input, however much memory it holds.
        let has_memory = self.memory == CommandMemory::Available
            || (self.turn_deadline().is_some() && self.needs_turn())
            || (self.blocked.is_some() && self.input.len() < ALLOWANCE_BYTES);
        !self.has_ended && has_memory && (self.wants_input() || (is_kept && !self.state.closing))
    }

    /// Returns `true` if only more input can free the connection's memory, because it waits for no answer.
    fn needs_turn(&self) -> bool {
        self.wants_input() && self.pipeline.is_answered()
    }

    /// Returns the time at which the connection must be closed because it has stalled during its turn.
    pub(crate) fn turn_deadline(&self) -> Option<Instant> {
        self.turn.as_ref().filter(|_| !self.waits_for_node())?.deadline()
    }

    /// Returns `true` if a complete command waits for its answer or for its start, and nothing waits for the client.
    fn waits_for_node(&self) -> bool {
        let awaits_start = self.value_turn.as_ref().is_some_and(|turn| turn.is_awaited);
        (awaits_start || !self.pipeline.is_answered()) && self.blocked.is_none() && self.out.is_empty()
    }

    /// Restarts the timeout of the turn if the client was not the reason for the wait that has just ended.
    fn excuse_wait(&mut self) {
        let is_excused = self.turn.is_some() && self.waits_for_node();
        if let Some(turn) = self.turn.as_mut().filter(|_| is_excused) {
            turn.extend();
        }
    }

    /// Joins the queue for a turn unless the connection is in it. Returns `true` if the connection has its turn.
    fn take_turn(&mut self) -> bool {
        let queue = &self.node.options.memory.commands;
        let join = || queue.join(&self.state.client.wake, STALL_TIMEOUT);
        self.turn.get_or_insert_with(join).poll()
    }

    /// Returns the memory that the open transaction uses, in bytes.
    fn transaction_bytes(&self) -> usize {
        self.state.transaction.as_ref().map_or(0, |open| open.memory)
    }

    /// Returns `true` if a connection that holds `bytes` of commands needs a turn to take more.
    fn is_too_much(&self, bytes: usize) -> bool {
        let memory = &self.node.options.memory;
        // Each client that stalls in its turn delays the queue for seconds, so moderate commands use the reserve instead.
        let fits_reserve = || bytes < MODERATE_COMMAND_BYTES && memory.admits(bytes, 0);
        bytes >= ALLOWANCE_BYTES && memory.is_tight() && !fits_reserve()
    }

    /// Returns `true` if the next command must wait for a turn, because it may enlarge a large transaction.
    fn awaits_turn(&mut self) -> bool {
        self.is_too_much(self.transaction_bytes()) && !self.take_turn()
    }

    /// Adds the connection's memory to that of the node, and requests or ends a turn.
    fn count_memory(&mut self) {
        let watched = self.state.watches.iter().flat_map(|watch| &watch.keys);
        let buffered = self.input_allocated
            + self.decoder.memory()
            + self.transaction_bytes()
            + watched.map(|key| key.len() + WATCHED_KEY_BYTES).sum::<usize>();
        self.pipeline
            .settle(buffered, self.out_sent + self.out.len() + self.held.memory());
        let held = buffered + self.pipeline.request_bytes();
        self.memory = if self.is_too_much(held) {
            CommandMemory::Exhausted
        } else {
            CommandMemory::Available
        };
        // A complete command keeps the turn until it is answered, because only that frees its memory.
        let keeps_turn =
            self.turn.is_some() && (self.transaction_bytes() >= ALLOWANCE_BYTES || self.waits_for_node());
        if self.memory == CommandMemory::Exhausted && (keeps_turn || self.needs_turn()) {
            self.take_turn();
        } else if self.turn.take().is_some() {
            // Buffered commands may have been waiting for the turn.
            self.state.client.wake.notify_one();
        }
    }

    /// Returns `true` if the connection receives or sends a long value, each step of which can take milliseconds.
    pub(crate) fn is_transferring_long_value(&self) -> bool {
        self.decoder.awaits_long_argument() || self.decoder.is_discarded() || self.out_sent > BULK_BYTES_MAX
    }

    /// Returns `true` if the connection has stopped reading although the client may send more. A client that
    /// reads only after writing its whole pipeline then cannot make progress.
    pub(crate) fn is_stalled(&self) -> bool {
        !self.state.closing && !self.has_ended && !self.takes_input() && self.turn.is_none()
    }

    /// Returns the memory used for replies in bytes, including the space reserved for requests in flight.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.pipeline.replies()
    }

    /// Returns `true` if every command that has arrived has its reply in `out`.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.input.is_empty() && self.pipeline.is_empty() && self.held.is_empty()
    }

    /// Returns the client's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.state.client.address
    }

    /// Publishes the connection's state for CLIENT LIST. `received` is the time at which the client last sent data.
    pub(crate) fn publish_activity(&self, received: Instant) {
        let state = &self.state;
        let queued_bytes = self.transaction_bytes();
        let pipeline_bytes = self.pipeline.request_bytes() + self.pipeline.replies();
        state.client.facts.lock().activity = Activity {
            received: Some(received.into_std()),
            command: self.last_id.map(CommandId::name),
            is_resp3: state.protocol == Protocol::Three,
            is_monitor: state.monitor.is_some(),
            queued: state.transaction.as_ref().map(|open| open.queued.len()),
            watched: state.watches.iter().map(|watch| watch.keys.len()).sum(),
            input_bytes: self.input.len(),
            queued_bytes,
            output_bytes: self.out.len(),
            total_bytes: self.input_allocated + queued_bytes + pipeline_bytes,
        };
    }

    /// Returns `true` if the session can start another command.
    pub(crate) fn wants_input(&self) -> bool {
        let is_blocked = self.state.delayed_until.is_some() || self.edit.is_some() || self.state.is_looking();
        !self.state.closing
            && !self.is_full()
            && !is_blocked
            && !self.awaits_replies
            && self.tenancy.retry.is_none()
            && !self.lease.is_blocking()
            && self.blocked.is_none()
            && !self.held.is_closed()
            && !self.value_turn.as_ref().is_some_and(|turn| turn.is_awaited)
    }

    /// Returns `true` if no more commands will be executed.
    pub(crate) fn is_closing(&self) -> bool {
        self.state.closing
    }

    /// Returns `true` if the client has closed its side of the connection.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns `true` if the next reply waits for the cluster, and does not belong to a blocking command.
    pub(crate) fn awaits_answer(&self) -> bool {
        self.has_command_in_flight() && self.blocked.is_none() && self.out.is_empty()
    }

    /// Returns `true` if the connection holds a large command or transaction that only its client can complete.
    pub(crate) fn awaits_upload(&self) -> bool {
        let is_incomplete = !self.input.is_empty() || self.state.transaction.is_some();
        let is_large = self.input_allocated + self.transaction_bytes() > KEPT_BUFFER_BYTES;
        is_incomplete && is_large && (self.lacks_input || self.input.is_empty()) && self.needs_turn()
    }

    /// Returns the time for which the client may send nothing of such an upload while memory is tight.
    pub(crate) fn upload_timeout(&self) -> Duration {
        self.turn.as_ref().map_or(UPLOAD_STALLED_AFTER, Turn::silence_max)
    }

    /// Gives up the connection's turn, because its client has stalled.
    pub(crate) fn leave_turn_stalled(&mut self) {
        if let Some(turn) = self.turn.take() {
            turn.leave_stalled();
        }
    }

    /// Returns `true` if the connection must be closed without sending its pending output.
    pub(crate) fn is_aborted(&self) -> bool {
        self.state.subscriptions.has_missed() || self.is_evicted()
    }

    /// Returns `true` if the connection must be closed, because the node's memory for clients is full.
    pub(crate) fn is_evicted(&self) -> bool {
        self.pipeline.is_evicted()
    }

    /// Returns `true` if all replies have been sent and no more commands will be executed.
    pub(crate) fn is_finished(&self) -> bool {
        let is_waiting = self.edit.is_some() || !self.held.is_empty();
        self.state.closing && self.pipeline.is_empty() && self.out.is_empty() && !is_waiting
    }

    /// Returns the time by which the connection must have a user, or `None` if it has one.
    pub(crate) fn login_deadline(&self) -> Option<Instant> {
        self.state.login.deadline()
    }

    /// Returns the time at which the delay of a failed login ends, the blocking command of a client that has closed its
    /// side, the turn for a large reply or value, or the wait of an invalidation. The session must then be advanced.
    pub(crate) fn delayed_until(&self) -> Option<Instant> {
        let blocked = self
            .blocked
            .as_ref()
            .filter(|_| self.has_ended && !self.state.closing);
        let delay = self
            .state
            .delayed_until
            .or(blocked.map(BlockedCommand::half_closed_until));
        delay
            .into_iter()
            .chain(self.pipeline.turn_deadline())
            .chain(self.lease.deadline())
            .chain(self.tenancy.retry)
            // While output is pending, the session is advanced as soon as the socket has taken it.
            .chain(self.invalidator.deadline().filter(|_| self.out.is_empty()))
            .chain(self.value_turn.as_ref().and_then(|value| value.turn.deadline()))
            .min()
    }

    /// Records that the client has closed its side of the connection.
    pub(crate) fn end(&mut self) {
        self.has_ended = true;
    }

    /// Lets the current pipeline come to its end. If `refuses` is set, its remaining commands get an error.
    pub(crate) fn prepare_close(&mut self, refuses: bool) {
        if refuses {
            self.refusal = Some(CLOSING);
        }
        // A blocking command that is alone needs no reply, and its client then repeats it on another node.
        let is_alone = self.pipeline.burst() == 1 && self.input.is_empty();
        if let Some(blocked) = self.blocked.as_ref().filter(|_| !is_alone) {
            blocked.fail(CLOSING);
        }
    }

    /// Stops executing commands. Pending replies are still sent.
    pub(crate) fn close(&mut self) {
        self.state.closing = true;
    }

    /// Loads the state that every command uses into the processor's cache. With hundreds of connections it has left that cache
    /// since the last command, and the misses would otherwise follow each other.
    pub(crate) fn prefetch(&self) {
        prefetch(self);
        prefetch_end(&self.input);
        prefetch_end(&self.out);
        self.pipeline.prefetch();
    }

    /// Makes space in the input buffer, and returns how many bytes may be read into it. Returns 0 if memory has
    /// become short while the connection waited for input, so that the connection must not be read now.
    pub(crate) fn prepare_read(&mut self) -> usize {
        let is_tight = self.node.options.memory.is_tight();
        if is_tight {
            self.count_memory();
            if !self.takes_input() {
                return 0;
            }
        }
        let length = self.input.len();
        // A client can announce a long argument without sending it, so its length is believed only up to a limit.
        let wanted = if is_tight && self.turn.is_none() {
            READ_BYTES
        } else {
            READ_BYTES + self.decoder.wanted(length).min(ANNOUNCED_BYTES_MAX)
        };
        if !self.input.try_reclaim(READ_BYTES) {
            let growth = wanted.max(length / 2);
            // Turns do not bound the memory of long arguments, so a few concurrent ones could fill the budget, and
            // connections would then be closed.
            if self.decoder.awaits_long_argument()
                && !self.node.options.memory.admits(self.input_allocated, growth)
            {
                self.decoder.abandon_long_argument();
                return 0;
            }
            self.move_input(length + growth);
        }
        let space = self.input.capacity() - length;
        // While memory is tight, a connection must not read far beyond its current command.
        if is_tight { space.min(wanted) } else { space }
    }

    /// Records that `bytes` have been read into the input buffer.
    pub(crate) fn note_received(&mut self, bytes: usize) {
        if let Some(turn) = &mut self.turn {
            turn.note_transferred(bytes);
        }
    }

    /// Moves the buffered input into a new allocation of `capacity` bytes.
    fn move_input(&mut self, capacity: usize) {
        // Freeing a long buffer takes milliseconds too.
        long_work::run(self.input_allocated > BULK_BYTES_MAX, || {
            let mut input = BytesMut::with_capacity(capacity);
            input.extend_from_slice(&self.input);
            self.input = input;
        });
        self.input_allocated = capacity;
    }

    /// Passes the outcome of request `number` to the pipeline.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome) {
        // The reads were evaluated when their commands started, so a later change of the users does not concern them.
        if number == HELD_READS {
            return self.on_confirmation(&outcome);
        }
        let Some(outcome) = self.screen_answer(number, outcome) else {
            return;
        };
        self.excuse_wait();
        let is_long = matches!(&outcome, Outcome::Answered(answer) if answer.len() > SHORT_BYTES_MAX);
        let timeouts = self.pipeline.timeouts();
        long_work::run(is_long, || self.pipeline.on_answer(number, outcome));
        if self.pipeline.timeouts() > timeouts {
            self.overdue_bytes = self.input.len();
        }
    }

    /// Executes as many buffered commands as possible, sends their requests, and writes the completed replies
    /// to `out`.
    pub(crate) fn advance(&mut self) {
        if self.is_evicted() {
            return;
        }
        if self.state.client.is_dismissed() && self.refusal.is_none() {
            self.refusal = Some(CLOSING);
            // The client can repeat a pipeline of which nothing was sent, so that needs no replies.
            self.state.closing |= self.pipeline.burst() == 0;
        }
        self.excuse_wait();
        self.follow_lease();
        self.state.settle_select();
        self.settle_edit();
        self.drain();
        self.awaits_replies &= !self.pipeline.is_empty();
        self.blocked.take_if(|_| self.pipeline.is_answered());
        let mut input = std::mem::take(&mut self.input);
        let buffered = input.len();
        while !self.held.is_closed() {
            self.state.delayed_until.take_if(|until| *until <= Instant::now());
            self.value_turn
                .take_if(|turn| turn.is_over(self.pipeline.is_answered()));
            self.state.closing |= !self.state.login.refresh();
            self.follow_tenant();
            if self.lease.is_held() {
                self.write_messages();
                self.write_monitored();
            }
            self.write_invalidations();
            if let Some(blocked) = &mut self.blocked {
                blocked.review(&self.node, &mut self.state, self.has_ended);
            }
            if self.reads_left == 0 || !self.wants_input() || self.awaits_turn() {
                break;
            }
            let decoded = self.decoder.decode(&input, self.state.login.is_authenticated());
            self.lacks_input = matches!(decoded, Ok(None));
            match decoded {
                Ok(None) if self.decoder.is_discarded() && self.discard(&mut input) => {}
                Ok(None) => {
                    self.state.closing |= self.has_ended;
                    break;
                }
                Ok(Some(length)) if self.decoder.is_discarded() => self.remove_command(&mut input, length),
                Ok(Some(length)) if self.is_large(&input, length) && !self.use_value_turn() => {
                    self.decoder.next()
                }
                Ok(Some(length)) => self.consume(&mut input, length),
                Err(error) => self.on_protocol_error(&error),
            }
            if self.held.is_closed() {
                // Reads that need no confirmation end here, and further ones follow.
                self.confirm_held_reads();
            }
        }
        self.confirm_held_reads();
        let left = input.len();
        self.input = input;
        if left < buffered && self.input_allocated > KEPT_BUFFER_BYTES.max(4 * left) {
            self.move_input(left);
        }
        self.finish_turn();
    }

    /// Writes the replies that are ready, sends the queued requests, and counts the connection's memory.
    fn finish_turn(&mut self) {
        self.drain();
        if self.input.is_empty() {
            self.pipeline.note_input_empty();
        }
        self.write_invalidations();
        self.pipeline.flush();
        if self.out.is_empty() && !self.may_keep_output(self.out.capacity()) {
            // A large reply was built and then discarded.
            self.out = BytesMut::new();
        }
        self.count_memory();
    }

    /// Executes the decoded command, and removes its `length` bytes from `input` unless it is postponed.
    fn consume(&mut self, input: &mut BytesMut, length: usize) {
        let items = self.decoder.arguments(input).len() + self.state.subscriptions.len();
        let is_long = items > SHORT_ITEMS_MAX || length > SHORT_BYTES_MAX;
        long_work::run(is_long, || self.execute(input));
        let removed = if self.has_postponed() { 0 } else { length };
        self.remove_command(input, removed);
        self.pipeline.note_unsent(self.out.len());
    }

    /// Removes `length` bytes of the decoded command from `input`, and resets the decoder.
    #[inline]
    fn remove_command(&mut self, input: &mut BytesMut, length: usize) {
        input.advance(length);
        self.overdue_bytes = self.overdue_bytes.saturating_sub(length);
        self.decoder.next();
    }

    /// Refuses a discarded command at once, and removes the received bytes of its long argument from `input`. Returns `true`
    /// if there were any.
    #[cold]
    fn discard(&mut self, input: &mut BytesMut) -> bool {
        if let Some(reason) = self.decoder.take_discard_reason() {
            let found = self.decoder.arguments(input).iter().next().and_then(table::find);
            let error = match reason {
                DiscardReason::TooLong(bytes) => self.length_error(found, bytes),
                DiscardReason::NoMemory => OVERLOADED.into(),
            };
            self.state.replies = self.state.replies.of_next();
            self.state.fail_transaction();
            self.reject(MeterId::of(found.map(|at| IDS[at])), &error.0);
        }
        let discarded = self.decoder.discard(input);
        self.overdue_bytes = self.overdue_bytes.saturating_sub(discarded);
        discarded > 0
    }

    /// Returns the error for the command with the index `found`, whose long arguments have `bytes` bytes.
    fn length_error(&self, found: Option<usize>, bytes: usize) -> Refused {
        let spec = &found.map_or(&UNKNOWN_COMMAND, |at| COMMANDS[at]).spec;
        let limit = if spec.name == "restore" {
            ValueLimit::of_received(&self.node)
        } else {
            ValueLimit::of(&self.node, spec.group)
        };
        limit.refuse(&self.node, (self.address(), spec.name), "argument", bytes)
    }

    /// Returns `true` if the command that was parsed last must stay in the input buffer.
    fn has_postponed(&self) -> bool {
        matches!(self.edit, Some(EditProgress::Postponed))
            || self.awaits_replies
            || self.tenancy.retry.is_some()
            || self.lease.has_postponed()
    }

    /// Returns `true` if the decoded command of `length` bytes needs a turn among the large values.
    fn is_large(&self, input: &BytesMut, length: usize) -> bool {
        // The node may have room again, but a turn that stays unused would hold up the other connections.
        if self.value_turn.as_ref().is_some_and(|turn| !turn.is_used) {
            return true;
        }
        let arguments = self.decoder.arguments(input);
        if length > SMALL_BYTES_MAX && arguments.iter().any(|argument| argument.len() > SMALL_BYTES_MAX) {
            return true;
        }
        // Short commands are still read while memory is tight, so each connection could otherwise add megabytes.
        self.node.options.memory.is_tight() && arguments.len() > 0 && self.may_expand(arguments.get(0))
    }

    /// Returns `true` if executing the command `name` now can create requests far larger than its arguments.
    fn may_expand(&self, name: &[u8]) -> bool {
        match &self.state.transaction {
            Some(transaction) => transaction.may_expand && name.eq_ignore_ascii_case(b"exec"),
            None => table::find(name).is_some_and(|at| COMMANDS[at].spec.may_expand()),
        }
    }

    /// Joins the queue of large values unless the connection is in it. Returns `true` if a command may start.
    fn use_value_turn(&mut self) -> bool {
        let join = || ValueTurn::join(&self.node.large_values, &self.state.client.wake);
        self.value_turn.get_or_insert_with(join).try_use()
    }

    /// See `Pipeline::has_partial_replies`.
    pub(super) fn has_partial_replies(&self) -> bool {
        self.pipeline.has_partial_replies()
    }

    /// Moves the completed replies to `out`, unless a failed login delays them.
    fn drain(&mut self) {
        if self.state.delayed_until.is_none() {
            self.pipeline.drain(&mut self.out, !self.input.is_empty());
        }
    }

    /// Moves published messages to `out`. Closes the connection if its user has lost the right to a subscription.
    fn write_messages(&mut self) {
        let state = &mut self.state;
        if state.subscriptions.is_empty() {
            return;
        }
        let user = state.login.user();
        state.closing |= !user.is_some_and(|user| state.subscriptions.are_allowed(user));
        if state.closing {
            return state.subscriptions.clear();
        }
        let mut reply = Reply::new(&mut self.out, state.protocol);
        let names = state.login.key_names();
        state.subscriptions.write_messages(
            &mut reply,
            &names,
            OUTPUT_BYTES_SOFT,
            self.pipeline.unwritten().start,
        );
        self.pipeline.note_unsent(self.out.len());
    }

    /// Moves the commands of other connections to `out` if this one is a monitor.
    fn write_monitored(&mut self) {
        let Some(monitor) = &mut self.state.monitor else {
            return;
        };
        let mut reply = Reply::new(&mut self.out, self.state.protocol);
        let rights = self.state.login.user().map(|user| &user.rights);
        if self.state.closing {
            self.state.monitor = None;
        } else if let Err(error) = monitor.write_lines(&mut reply, rights, OUTPUT_BYTES_SOFT) {
            self.state.monitor = None;
            self.close_with(MeterId::UNKNOWN, error.as_bytes());
        }
        self.pipeline.note_unsent(self.out.len());
    }

    fn write_invalidations(&mut self) {
        let mut unwritten = self.pipeline.unwritten();
        // A blocking command may wait for any time, so invalidations do not wait for it.
        unwritten.end -= u64::from(self.blocked.is_some());
        self.invalidator
            .advance(&mut self.state, unwritten, &mut self.out);
    }

    /// Unblocks the connection if a postponed edit can start, or if the cluster has answered an edit.
    fn settle_edit(&mut self) {
        match &self.edit {
            Some(EditProgress::Postponed) if self.pipeline.is_answered() => {}
            Some(EditProgress::Started(format, edit)) => {
                let mut reply = Reply::new(&mut self.scratch, format.protocol);
                match edit.result.get() {
                    Some(Ok(applied)) => (edit.write_success)(&mut reply, applied),
                    Some(Err(error)) => reply.error(users::edit_error(error)),
                    None => return,
                }
                self.pipeline.reply(*format, take_reply(&mut self.scratch));
            }
            _ => return,
        }
        self.edit = None;
    }

    /// Removes `bytes` that have been written to the socket from `out`. Frees the space of large replies once most of it
    /// has been sent.
    pub(crate) fn note_sent(&mut self, bytes: usize) {
        self.out.advance(bytes);
        self.out_sent += bytes;
        self.pipeline.note_read(bytes);
        if !self.may_keep_output(self.out_sent + self.out.capacity()) && self.out.len() <= self.out_sent / 4 {
            long_work::run(self.out_sent > BULK_BYTES_MAX, || {
                self.out = BytesMut::from(&self.out[..]);
            });
            self.out_sent = 0;
        } else if self.out.is_empty() {
            self.out_sent = 0;
        }
    }

    /// Returns `true` if an output buffer of `capacity` bytes may stay allocated for later replies.
    fn may_keep_output(&self, capacity: usize) -> bool {
        capacity <= KEPT_OUTPUT_BYTES && self.node.options.memory.may_keep(capacity)
    }

    fn is_full(&self) -> bool {
        let is_unauthenticated =
            !self.state.login.is_authenticated() && self.pipeline.replies() >= OUTPUT_BYTES_UNAUTHENTICATED;
        self.pipeline.is_full() || is_unauthenticated
    }

    fn on_protocol_error(&mut self, error: &ProtocolError) {
        self.node
            .options
            .counters
            .protocol_errors
            .fetch_add(1, Ordering::Relaxed);
        if *error.0 == *INVALID_BULK_LENGTH.as_bytes() && self.node.long_value_log.admits() {
            let client = self.address();
            tracing::warn!(%client, "refused a value whose length is invalid or above 512 MiB");
        }
        self.close_with(
            MeterId::UNKNOWN,
            &[b"ERR Protocol error: ", &error.0[..]].concat(),
        );
    }

    /// Stops executing commands, and sends `error` after the pending replies.
    fn close_with(&mut self, command: MeterId, error: &[u8]) {
        self.state.closing = true;
        self.reject(command, error);
    }

    /// Sends `error` after the pending replies, instead of executing `command`.
    fn reject(&mut self, command: MeterId, error: &[u8]) {
        self.end_held_reads();
        self.pipeline.meter.count_received(self.state.login.name());
        let mut reply = Reply::new(&mut self.scratch, self.state.protocol);
        reply.error(error);
        let silent = self.state.replies != Replies::On;
        let format = ReplyFormat {
            spec: &UNKNOWN_COMMAND.spec,
            protocol: self.state.protocol,
            silent,
            blame: Blame::Rejected(command),
        };
        self.pipeline.reply(format, take_reply(&mut self.scratch));
    }

    /// Executes the command that the decoder has just parsed, or postpones it if it must wait for earlier commands.
    fn execute(&mut self, input: &BytesMut) {
        let arguments = self.decoder.arguments(input);
        if arguments.len() == 0 {
            return;
        }
        let found = find_command(arguments.get(0), self.last_command);
        self.last_command = found;
        let handler = found.map_or(&UNKNOWN_COMMAND, |at| COMMANDS[at]);
        let spec = &handler.spec;
        self.last_id = found.and_then(|at| permission::resolve(spec, IDS[at], &arguments).ok());
        let meter = MeterId::of(
            self.last_id
                .or_else(|| permission::named_subcommand(spec, &arguments)),
        );
        if let Some(error) = self.refusal {
            return self.reject(meter, error.as_bytes());
        }
        let mark = self.prepare_held_reads(spec);
        let arguments = self.decoder.arguments(input);
        if spec.name == "client" {
            self.publish_activity(Instant::now());
        }
        if !self.node.admits(&self.state.client, spec) {
            // The node is cut off, so it closes the connection, after an error that redirects the client if possible.
            return match cluster::redirection(&self.node, &self.state.client, spec, &arguments) {
                Some(error) => self.close_with(meter, error.as_bytes()),
                None => self.close(),
            };
        }
        if self.postpones(spec, input) {
            return;
        }
        self.count_command(spec);
        let arguments = self.decoder.arguments(input);
        self.state.replies = self.state.replies.of_next();
        let direct = self.pipeline.is_empty() && self.held.is_empty();
        let out = if direct { &mut self.out } else { &mut self.scratch };
        let start = out.len();
        let mut call = Call {
            node: &self.node,
            session: &mut self.state,
            spec,
            arguments,
            out,
            is_queued: false,
            direct: self.pipeline.is_empty().then_some(&self.held.replies),
            executor: None,
        };
        let mut metering = Metering {
            connection: &self.pipeline.meter,
            command: self.last_id,
            blame: Blame::Rejected(meter),
            timed: None,
        };
        let work = dispatch(&mut call, handler, found.map(|at| IDS[at]), &mut metering);
        let Metering { blame, timed, .. } = metering;
        if let (Some(call::Work::Task(_)), Some(at)) = (&work, found) {
            let command = || QueuedCommand::new(handler, arguments.iter());
            self.blocked = BlockedCommand::of(&self.state, IDS[at], command);
        }
        self.state.has_opted &= spec.name == "client" || self.state.transaction.is_some();
        if self.held.keep(mark, (handler, arguments), meter, timed) {
            return self.count_held_answers();
        }
        self.end_held_reads();
        self.time_command(timed, work.is_some());
        self.queue_result(spec, blame, work, direct.then_some(start));
        let end = self.pipeline.unwritten().end;
        self.state.subscriptions.note_command(spec, end);
    }

    /// Counts the command `spec`, which is about to start, for its user and its tenant.
    #[inline]
    fn count_command(&mut self, spec: &Spec) {
        let user = self.state.login.name();
        let is_about_data = spec.is_about_data();
        self.pipeline.meter.count_received(user);
        self.user_link.note_command(user, is_about_data);
        self.tenancy.has_used_data |= is_about_data;
        self.reads_left -= usize::from(self.user_link.is_node_shared() || spec.flags.contains(&"readonly"));
    }

    /// Returns `true` if the decoded command `spec` must stay in the input buffer, and records what it waits for.
    #[inline]
    fn postpones(&mut self, spec: &Spec, input: &BytesMut) -> bool {
        if self.lease.postpones(spec) || self.tenancy.postpones(&self.node, spec) {
            return true;
        }
        if !self.pipeline.is_answered() && users::is_edit(spec, &self.decoder.arguments(input)) {
            self.edit = Some(EditProgress::Postponed);
            return true;
        }
        if !self.pipeline.is_empty() && (affects_messages(spec, &self.state) || self.may_change_tenant(spec))
        {
            self.pipeline.drain(&mut self.out, true);
            self.awaits_replies = !self.pipeline.is_empty();
            return self.awaits_replies;
        }
        false
    }

    /// Ends the `timed` call of the command that was just executed, or lets the pipeline end it if the command `has_work`.
    fn time_command(&mut self, timed: Option<TimedCall>, has_work: bool) {
        match timed {
            // The wait of a blocking command says nothing about the node.
            Some(call) if has_work && self.blocked.is_none() => self.pipeline.time_next(call),
            Some(call) => self.pipeline.meter.end(call),
            None => {}
        }
    }

    /// Queues the `work` or the reply of the command `spec`. `start` is the position of the reply if it was
    /// written to `out`.
    fn queue_result(
        &mut self,
        spec: &'static Spec,
        blame: Blame,
        work: Option<call::Work>,
        start: Option<usize>,
    ) {
        // As in Redis, CLIENT REPLY does not suppress the confirmations of subscriptions.
        let silent = matches!(self.state.replies, Replies::Off | Replies::Skip)
            && !pubsub::changes_subscriptions(spec);
        let format = ReplyFormat {
            spec,
            protocol: self.state.protocol,
            silent,
            blame,
        };
        if let Some(edit) = self.state.edit.take() {
            self.edit = Some(EditProgress::Started(format, edit));
            return self.settle_edit();
        }
        match (work, start) {
            (Some(work), _) => {
                if self.overdue_bytes > 0 {
                    self.pipeline.refuse_next();
                }
                self.pipeline.push(format, work);
            }
            (None, Some(start)) if silent => {
                self.pipeline.meter.note_reply(blame, &self.out[start..]);
                self.out.truncate(start);
            }
            // The pipeline chooses the code of a refusal, once it knows whether more commands follow.
            (None, Some(start)) if self.state.delayed_until.is_some() || is_refusal(&self.out[start..]) => {
                self.pipeline.reply(format, self.out.split_off(start).freeze())
            }
            (None, Some(start)) => self.pipeline.meter.note_reply(blame, &self.out[start..]),
            (None, None) => self.pipeline.reply(format, take_reply(&mut self.scratch)),
        }
    }
}

/// Returns the index of the command `name` in `COMMANDS`. It tries the index of the `previous` command first.
fn find_command(name: &[u8], previous: Option<usize>) -> Option<usize> {
    let is_repeated = |at: &usize| COMMANDS[*at].spec.name.as_bytes().eq_ignore_ascii_case(name);
    previous.filter(is_repeated).or_else(|| table::find(name))
}

/// Takes the reply out of `scratch`, which keeps its allocation only if that is small.
fn take_reply(scratch: &mut BytesMut) -> Bytes {
    if scratch.capacity() > KEPT_BUFFER_BYTES {
        Bytes::copy_from_slice(&std::mem::take(scratch))
    } else {
        scratch.split().freeze()
    }
}

/// Returns `true` if the command changes which messages the connection receives, or their protocol.
fn affects_messages(spec: &Spec, state: &SessionState) -> bool {
    pubsub::changes_subscriptions(spec)
        || spec.name == "monitor"
        || (matches!(spec.name, "hello" | "reset") && !state.subscriptions.is_empty())
}

/// Returns an error if the connection is in subscribed mode, and that mode does not permit the command.
fn check_subscribed_mode(call: &Call<'_>, id: CommandId) -> Result<(), Refused> {
    let spec = call.spec;
    let is_permitted =
        || pubsub::changes_subscriptions(spec) || matches!(spec.name, "ping" | "quit" | "reset");
    if !call.session.is_in_subscribed_mode() || is_permitted() {
        return Ok(());
    }
    let name = permission::resolve(spec, id, &call.arguments)?.name();
    Err(format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
         this context"
    )
    .into())
}

/// The counting of one command, which depends on the result of its checks.
struct Metering<'m> {
    connection: &'m ConnectionMeter,
    /// The command or subcommand, or `None` if it is unknown or its subcommand has the wrong number of arguments.
    command: Option<CommandId>,
    blame: Blame,
    timed: Option<TimedCall>,
}

impl Metering<'_> {
    /// Counts the command as executed. Without a valid name, it stays rejected although a handler writes its error.
    fn begin(&mut self) {
        if self.command.is_some() {
            let meter = MeterId::of(self.command);
            self.blame = Blame::Failed(meter);
            self.timed = self.connection.begin(meter);
        }
    }

    /// Makes EXEC count the command, which has just been added to the transaction of `state`.
    fn note_queued(&self, state: &mut SessionState) {
        let transaction = state.transaction.as_mut().expect("a transaction is open");
        let meter = transaction
            .meter
            .get_or_insert_with(|| self.connection.for_transaction());
        meter.push(MeterId::of(self.command));
    }
}

/// Checks a command, and then runs or queues it. Returns its requests, or `None` if it needs none. `id` is the
/// command's entry in the catalog, or `None` if the command is unknown.
fn dispatch(
    call: &mut Call<'_>,
    handler: &'static Handler,
    id: Option<CommandId>,
    metering: &mut Metering<'_>,
) -> Option<call::Work> {
    let start = call.out.len();
    let is_queued = call.session.transaction.is_some() && !is_done_at_once(call.spec);
    let checked = check(call, id);
    // As in Redis, a malformed command aborts the transaction even if it would not have been queued.
    let spoils = is_queued || checked.is_err();
    let outcome = checked.and_then(|()| {
        call.count_for_range();
        if call.node.monitors.has_any() {
            show_to_monitors(call, id);
        }
        if is_queued && id.is_some() {
            queue(call, handler).inspect(|_| metering.note_queued(call.session))
        } else {
            metering.begin();
            call.run(handler)
        }
    });
    // A change of subscriptions has one short reply for each name.
    let is_too_long =
        call.out.len() - start > GATHERED_BYTES_MAX && !pubsub::changes_subscriptions(call.spec);
    let outcome = if is_too_long {
        Err(format!(
            "ERR the reply would be too long: the limit is {} MiB",
            GATHERED_BYTES_MAX >> 20
        )
        .into())
    } else {
        outcome
    };
    outcome.unwrap_or_else(|refused| {
        call.out.truncate(start);
        call.reply().error(&refused.0);
        if spoils {
            call.session.fail_transaction();
        }
        None
    })
}

/// Shows a command that has passed its checks to the monitors. An unknown command or subcommand is left out,
/// because its arguments could be passwords.
fn show_to_monitors(call: &Call<'_>, id: Option<CommandId>) {
    if let Some(command) = id.and_then(|id| permission::resolve(call.spec, id, &call.arguments).ok()) {
        let monitors = &call.node.monitors;
        monitors.show(
            &call.session.client,
            call.database().number(),
            command,
            call.arguments,
        );
    }
}

/// The handler for every command name that is not in the table.
static UNKNOWN_COMMAND: Handler = Handler {
    spec: Spec {
        name: "",
        arity: -1,
        flags: &[],
        keys: (0, 0, 0),
        access: &[],
        group: "",
        summary: "",
        subcommands: &[],
    },
    run: unknown_command,
};

/// Returns `true` if the command `name` shows that the input is an HTTP request.
///
/// A web page can make a browser send an HTTP request with Redis commands in its body to a loopback port.
/// Like Redis, the gateway therefore executes nothing that follows.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

fn unknown_command(call: &mut Call<'_>) -> call::Outcome {
    const SHOWN_MAX: usize = 128;
    if is_http(call.argument(0)) {
        call.session.closing = true;
        return Err("ERR this port speaks the Redis protocol, not HTTP".into());
    }
    let mut shown = Vec::new();
    for at in 1..call.arguments.len() {
        if shown.len() >= SHOWN_MAX {
            break;
        }
        let argument = as_c_string(call.argument(at), SHOWN_MAX - shown.len());
        shown.extend_from_slice(&[b"'", argument, b"' "].concat());
    }
    let name = as_c_string(call.argument(0), SHOWN_MAX);
    let error = [
        b"ERR unknown command '",
        name,
        b"', with args beginning with: ",
        &shown,
    ];
    Err(Refused(error.concat().into()))
}

/// Performs the checks that apply to every command: arity, the user's rights, the selected database, and the
/// lengths of keys and values.
fn check(call: &mut Call<'_>, id: Option<CommandId>) -> Result<(), Refused> {
    let spec = call.spec;
    let count = call.arguments.len();
    if !spec.takes(count) {
        return Err(wrong_arity(spec.name));
    }
    // Check the lengths of keys first, because they bound the time that matching the user's patterns takes.
    let longest = call.keys_without_data().map(<[u8]>::len).max().unwrap_or(0);
    if call.session.login.is_authenticated() {
        check_length("key", longest, call.node.options.key_bytes_max)?;
    }
    match id.map_or(Ok(()), |id| permission::check(call, id)) {
        Err(denied) if spec.name == "exec" && call.session.transaction.is_some() => {
            call.session.forget_transaction();
            return Err(discarded(&denied));
        }
        checked => checked?,
    }
    id.map_or(Ok(()), |id| check_subscribed_mode(call, id))?;
    cluster::check_read_only(call)?;
    call.node.quota.check(spec)?;
    call.check_values()
}
