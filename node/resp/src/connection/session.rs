//! The protocol logic of one Redis connection, without I/O.
//!
//! A `Session` parses commands from its input buffer, executes them, and writes their replies to its output
//! buffer in order. `connection.rs` handles the socket and the timeouts, and the `commands` module implements
//! the commands.

use super::pipeline::Pipeline;
use super::slot::ReplyFormat;
use crate::commands::call::{
    self, Call, Handler, Replies, SessionState, as_c_string, check_length, wrong_arity,
};
use crate::commands::table::{self, COMMANDS};
use crate::commands::transaction::{is_done_at_once, queue};
use crate::database::Database;
use crate::limits::{KEPT_BUFFER_BYTES, OUTPUT_BYTES_SOFT};
use crate::node::{Client, Node};
use crate::protocol::codec::{Decoder, ProtocolError};
use crate::protocol::reply::{Protocol, Refused, Reply};
use crate::protocol::spec::Spec;
use bytes::{Buf, BytesMut};
use multiraft::{AnswerSink, Outcome};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The state of one Redis connection, without its socket.
pub(crate) struct Session {
    node: Arc<Node>,
    state: SessionState,
    decoder: Decoder,
    pipeline: Pipeline,
    /// The bytes that were received and belong to commands that have not been executed yet.
    pub(crate) input: BytesMut,
    /// Whether the client has closed its side of the connection. The commands already received are still
    /// executed, because a client may close its side and continue to read.
    has_ended: bool,
    /// The encoded replies that have not been written to the socket yet.
    pub(crate) out: BytesMut,
    /// Whether `out` has grown beyond `OUTPUT_BYTES_SOFT`, and should be freed once it is empty.
    is_large: bool,
    /// The buffer for encoding a reply that must wait for the replies to earlier commands.
    scratch: BytesMut,
}

impl Session {
    pub(crate) fn new(node: Arc<Node>, client: Arc<Client>, sink: Arc<dyn AnswerSink>) -> Session {
        let state = SessionState {
            protocol: Protocol::Two,
            authenticated: node.options.password.is_none(),
            was_authenticated: false,
            database: Some(Database::ZERO),
            tentative: None,
            replies: Replies::On,
            closing: false,
            client,
            transaction: None,
            watches: Vec::new(),
        };
        Session {
            pipeline: Pipeline::new(&node, state.client.clone(), sink),
            node,
            state,
            decoder: Decoder::default(),
            input: BytesMut::new(),
            has_ended: false,
            out: BytesMut::new(),
            is_large: false,
            scratch: BytesMut::new(),
        }
    }

    /// Returns `true` if the connection should read from its socket, even if it can only buffer the commands.
    /// Buffering is needed because a client may write a whole pipeline before it reads.
    pub(crate) fn takes_input(&self) -> bool {
        let is_kept = self.state.authenticated && self.input.len() < self.pipeline.input_max();
        !self.has_ended && (self.wants_input() || (is_kept && !self.state.closing))
    }

    /// Returns `true` if the connection has stopped reading although the client may send more. A client that
    /// reads only after writing its whole pipeline then cannot make progress.
    pub(crate) fn is_stalled(&self) -> bool {
        !self.state.closing && !self.has_ended && !self.takes_input()
    }

    /// Returns the memory used for replies in bytes, including the space reserved for requests in flight.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.pipeline.replies()
    }

    /// Returns the client's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.state.client.address
    }

    /// Returns `true` if the session can start another command.
    pub(crate) fn wants_input(&self) -> bool {
        !self.state.closing && !self.is_full() && !self.state.is_looking()
    }

    /// Returns `true` if all replies have been sent and no more commands will be executed.
    pub(crate) fn is_finished(&self) -> bool {
        self.state.closing && self.pipeline.is_empty() && self.out.is_empty()
    }

    /// Returns `true` if the client is authenticated, or was authenticated before a RESET.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.state.authenticated || self.state.was_authenticated
    }

    /// Records that the client has closed its side of the connection.
    pub(crate) fn end(&mut self) {
        self.has_ended = true;
    }

    /// Stops executing commands. Pending replies are still sent.
    pub(crate) fn close(&mut self) {
        self.state.closing = true;
    }

    /// Returns how many bytes to reserve in the input buffer for the rest of the current argument.
    pub(crate) fn wanted(&self) -> usize {
        self.decoder.wanted(self.input.len())
    }

    /// Passes the outcome of request `number` to the pipeline.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome) {
        self.pipeline.on_answer(number, outcome);
    }

    /// Executes as many buffered commands as possible, sends their requests, and writes the completed replies
    /// to `out`.
    pub(crate) fn advance(&mut self) {
        self.state.settle_select();
        self.pipeline.drain(&mut self.out);
        let mut input = std::mem::take(&mut self.input);
        while self.wants_input() {
            match self.decoder.decode(&input, self.state.authenticated) {
                Ok(None) => {
                    self.state.closing |= self.has_ended;
                    break;
                }
                Ok(Some(length)) => {
                    self.execute(&input);
                    input.advance(length);
                    self.decoder.next();
                    self.pipeline.note_unsent(self.out.len());
                }
                Err(error) => self.on_protocol_error(&error),
            }
        }
        self.input = keep_or_give_back(input);
        self.pipeline.drain(&mut self.out);
        self.is_large |= self.out.len() > OUTPUT_BYTES_SOFT;
        self.pipeline.settle(self.input.len());
    }

    /// Frees the output buffer if a large reply made it grow. Call this when the buffer has been sent
    /// completely.
    pub(crate) fn sent(&mut self) {
        if std::mem::take(&mut self.is_large) {
            self.out = BytesMut::new();
        }
    }

    fn is_full(&self) -> bool {
        let is_unauthenticated = !self.state.authenticated && self.out.len() >= OUTPUT_BYTES_SOFT;
        self.pipeline.is_full() || is_unauthenticated
    }

    fn on_protocol_error(&mut self, error: &ProtocolError) {
        self.node
            .options
            .counters
            .protocol_errors
            .fetch_add(1, Ordering::Relaxed);
        self.state.closing = true;
        let mut reply = Reply {
            out: &mut self.scratch,
            protocol: self.state.protocol,
        };
        reply.error([b"ERR Protocol error: ", &error.0[..]].concat());
        let silent = self.state.replies != Replies::On;
        let format = ReplyFormat {
            spec: &UNKNOWN_COMMAND.spec,
            protocol: self.state.protocol,
            silent,
        };
        self.pipeline.reply(format, self.scratch.split().freeze());
    }

    /// Executes the command that the decoder has just parsed.
    fn execute(&mut self, input: &BytesMut) {
        let arguments = self.decoder.arguments(input);
        if arguments.len() == 0 {
            return;
        }
        self.state.replies = self.state.replies.of_next();
        let handler = match table::find(arguments.get(0)) {
            Some(at) => {
                self.node.options.counters.called(at);
                COMMANDS[at]
            }
            None => &UNKNOWN_COMMAND,
        };
        let spec = &handler.spec;
        let layout = self.node.service.layout();
        let direct = self.pipeline.is_empty();
        let out = if direct { &mut self.out } else { &mut self.scratch };
        let start = out.len();
        let mut call = Call {
            node: &self.node,
            session: &mut self.state,
            spec,
            arguments,
            out,
            is_queued: false,
        };
        let is_queued = call.session.transaction.is_some() && !is_done_at_once(spec);
        let checked = check(&call);
        // As in Redis, a malformed command aborts the transaction even if it would not have been queued.
        let spoils = is_queued || checked.is_err();
        let outcome = checked.and_then(|()| match is_queued && !spec.name.is_empty() {
            true => queue(&mut call, handler),
            false => call.run(handler),
        });
        let work = outcome.unwrap_or_else(|refused| {
            call.node.options.counters.errors.fetch_add(1, Ordering::Relaxed);
            call.out.truncate(start);
            call.reply().error(&refused.0);
            if spoils {
                call.session.spoil();
            }
            None
        });
        let silent = matches!(self.state.replies, Replies::Off | Replies::Skip);
        let format = ReplyFormat {
            spec,
            protocol: self.state.protocol,
            silent,
        };
        match work {
            Some(work) => self.pipeline.push(format, work, layout),
            None if direct && silent => self.out.truncate(start),
            None if direct => {}
            None => self.pipeline.reply(format, self.scratch.split().freeze()),
        }
    }
}

/// The handler for every command name that is not in the table.
static UNKNOWN_COMMAND: Handler = Handler {
    spec: Spec {
        name: "",
        arity: -1,
        flags: &[],
        keys: (0, 0, 0),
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

/// Performs the checks that apply to every command: arity, authentication, the selected database, and the
/// lengths of keys and values.
fn check(call: &Call<'_>) -> Result<(), Refused> {
    let (spec, count) = (call.spec, call.arguments.len());
    if !spec.takes(count) {
        return Err(wrong_arity(spec.name));
    }
    if !call.session.authenticated && !spec.is_open() && !spec.name.is_empty() {
        return Err("NOAUTH Authentication required.".into());
    }
    call.check_database()?;
    let longest = spec.keys_of(&call.arguments).map(<[u8]>::len).max().unwrap_or(0);
    check_length("key", longest, call.node.options.key_bytes_max)?;
    let longest = call.arguments.iter().map(<[u8]>::len).max().unwrap_or(0);
    check_length("argument", longest, call.node.options.value_bytes_max)
}

/// Returns the input buffer for the next read. A large buffer is replaced with a new one once it is empty.
fn keep_or_give_back(input: BytesMut) -> BytesMut {
    if input.is_empty() && input.capacity() > KEPT_BUFFER_BYTES {
        BytesMut::new()
    } else {
        input
    }
}
