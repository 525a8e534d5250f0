//! Applies consecutive entries of one group, and passes their commands to the program's machine.
//!
//! The typed work for a command depends on the caller that waits for it on this node:
//!
//! | caller | command | answer |
//! |---|---|---|
//! | none, as on a follower | decoded | dropped, unless a session keeps it |
//! | [`Raft::write`](crate::node::Raft::write) | taken from its [`Exchange`] | put into the exchange |
//! | a session or another node | taken from its [`DecodedCommands`] | encoded |

use super::hangs::CallCounter;
use super::sessions::{Admission, NO_SESSION, OUT_OF_ORDER};
use super::state::{GroupContext, GroupState, answered, failed};
use crate::node::Error;
use crate::node::codec::{Codec, check_encodable, decode_command, share};
use crate::node::entry::{Action, Sequence, session_id};
use crate::node::machine::{ApplyCommand, BatchSource, Context, Machine};
use crate::types::{Entry, EntryId, Payload, Ticket};
use crate::worker::{Clock, CommandTime};
use bytes::Bytes;
use parking_lot::Mutex;

/// The most entries between two readings of the clock. The first entries of a batch are timed more often.
const ENTRIES_PER_TIMING: usize = 16;

/// The attachment of a local write, through which its command and its answer pass without their encodings.
pub(in crate::node) struct Exchange<M: Machine> {
    /// The command as it was decoded from the entry, so that it lacks skipped fields as on other replicas.
    pub(in crate::node) command: Option<M::Command>,
    pub(in crate::node) answer: Option<M::Answer>,
}

/// The attachment of several proposals, which holds the decoded command for each ticket's number.
pub(super) type DecodedCommands<M> = Mutex<Vec<Option<<M as Machine>::Command>>>;

fn attachment<T: 'static>(ticket: Option<&Ticket>) -> Option<&T> {
    ticket?.sink.attachment()?.downcast_ref()
}

/// The entries that remain to be applied, and the place for their responses.
pub(super) struct Cursor<'a> {
    entries: &'a [Entry],
    /// The proposals that wait on this node, or `None` if each entry needs a response.
    tickets: Option<&'a [(EntryId, Ticket)]>,
    responses: &'a mut Vec<Bytes>,
    is_late: &'a mut dyn FnMut() -> bool,
    /// The clock with which the commands are timed, and the place for the result.
    timer: Option<(&'a dyn Clock, &'a mut CommandTime)>,
    pub(super) applied: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(
        entries: &'a [Entry],
        tickets: Option<&'a [(EntryId, Ticket)]>,
        responses: &'a mut Vec<Bytes>,
        is_late: &'a mut dyn FnMut() -> bool,
    ) -> Cursor<'a> {
        Cursor {
            entries,
            tickets,
            responses,
            is_late,
            timer: None,
            applied: 0,
        }
    }

    /// Makes the cursor add the commands that pass through `Batch::apply_each` to `time`.
    pub(super) fn timed(mut self, clock: &'a dyn Clock, time: &'a mut CommandTime) -> Cursor<'a> {
        self.timer = Some((clock, time));
        self
    }

    /// Returns the next entry with its action, unless there is none or the time is up.
    #[inline]
    pub(super) fn peek(&self) -> Option<(&'a Entry, Option<Result<Action<'a>, Error>>)> {
        self.entries.first().map(|entry| match &entry.payload {
            Payload::Command(_, payload) => (entry, Some(Action::parse(payload))),
            _ => (entry, None),
        })
    }

    /// Moves past the next entry, which has this `response`.
    #[inline(always)]
    pub(super) fn respond(&mut self, response: Bytes) {
        self.responses.push(response);
        self.entries = &self.entries[1..];
        self.applied += 1;
        let is_timed = self.applied.is_power_of_two() || self.applied.is_multiple_of(ENTRIES_PER_TIMING);
        if is_timed && !self.entries.is_empty() && (self.is_late)() {
            self.entries = &[];
        }
    }

    /// Returns the ticket of the proposal that created `entry`. One of another term may wait for its index.
    #[inline]
    fn ticket(&mut self, entry: EntryId) -> Option<&'a Ticket> {
        let tickets = self.tickets.as_mut()?;
        while tickets.first()?.0.index < entry.index {
            *tickets = &tickets[1..];
        }
        let (id, ticket) = tickets.first()?;
        (*id == entry).then_some(ticket)
    }
}

/// Everything but the machine that is needed to apply a group's entries.
pub(super) struct Applier<'a, 'c> {
    pub(super) state: &'a mut GroupState,
    pub(super) around: GroupContext<'a>,
    pub(super) cursor: Cursor<'c>,
    pub(super) calls: &'a CallCounter,
    /// A reusable buffer for the encoded answer to one command.
    pub(super) encoded: Vec<u8>,
}

impl Applier<'_, '_> {
    /// Applies the next entry, which must not be a block of an import.
    #[inline(always)]
    pub(super) fn apply_next<M: Machine>(
        &mut self,
        entry: &Entry,
        action: Option<Result<Action<'_>, Error>>,
        apply: &mut ApplyCommand<'_, M>,
    ) {
        self.calls.begin();
        self.state.advance(entry);
        let response = match action {
            Some(Ok(action)) => self.respond::<M>(action, apply),
            Some(Err(why)) => Err(why),
            None => Ok(Bytes::new()),
        };
        self.cursor
            .respond(response.unwrap_or_else(|why| self.state.cannot_apply(self.around.fatal, &why)));
    }

    #[inline(always)]
    fn respond<M: Machine>(
        &mut self,
        action: Action<'_>,
        apply: &mut ApplyCommand<'_, M>,
    ) -> Result<Bytes, Error> {
        let state = &mut *self.state;
        match action {
            Action::Command(_) if state.is_deleted => Ok(state.deleted()),
            Action::Command(_) | Action::OpenSession if state.is_importing() => Ok(state.not_imported()),
            // The client reacts by opening a new session, and then learns the reason.
            Action::Sequenced(..) if state.is_importing() => Ok(NO_SESSION),
            Action::Command(command) => self.execute::<M>(None, command, apply),
            Action::Sequenced(sequence, command) => match state.sessions.admit(sequence) {
                // A refused command does not advance its session, so the next one seems out of order.
                Admission::Respond(response) if state.is_deleted && response == OUT_OF_ORDER => {
                    Ok(state.deleted())
                }
                Admission::Respond(response) => Ok(response),
                Admission::AnswerLost => Ok(failed(Error::Unknown)),
                // A command that was applied before the deletion still gets its answer above.
                Admission::Apply if state.is_deleted => Ok(state.deleted()),
                Admission::Apply => self.execute::<M>(Some(sequence), command, apply),
            },
            Action::Mark => answered(&state.applied.index.0),
            Action::OpenSession => {
                let session = session_id(state.applied);
                state.sessions.open(session, state.applied.index.0);
                answered(&session)
            }
            Action::CloseSession(session) => {
                state.sessions.close(session);
                answered(&())
            }
            Action::Delete => {
                state.is_deleted = true;
                answered(&())
            }
            Action::Import(..) => unreachable!("the group applies an import, which may load the machine"),
        }
    }

    #[inline(always)]
    fn execute<M: Machine>(
        &mut self,
        sequence: Option<Sequence>,
        command: &[u8],
        apply: &mut ApplyCommand<'_, M>,
    ) -> Result<Bytes, Error> {
        let entry = self.state.applied;
        let ticket = self.cursor.ticket(self.state.applied);
        let is_awaited = ticket.is_some() || self.cursor.tickets.is_none();
        self.encoded.clear();
        let has_answer = !self.around.reflects(entry.index)
            && {
                let mut exchange = attachment::<Mutex<Exchange<M>>>(ticket).map(Mutex::lock);
                let decoded = match &mut exchange {
                    Some(exchange) => exchange.command.take(),
                    None => attachment::<DecodedCommands<M>>(ticket)
                        .and_then(|all| all.lock()[ticket?.number as usize].take()),
                };
                let command = match decoded {
                    Some(command) => command,
                    None => decode_command(command)?,
                };
                self.state.is_saved = false;
                let answer = Ok::<_, Error>(apply(command, &mut self.state.context(&mut self.around)));
                let passed = match &mut exchange {
                    Some(exchange) => check_encodable(&answer).map(|()| exchange.answer = answer.ok()),
                    None if is_awaited || sequence.is_some() => {
                        Codec::Named.encode_into(&mut self.encoded, &answer)
                    }
                    None => Ok(()),
                };
                if let Err(why) = &passed {
                    tracing::error!(group = self.state.id.0, %why, "a command was applied, but its answer cannot be encoded");
                }
                passed.is_ok()
            };
        if !has_answer {
            // The response is not a failure, because the command has taken effect.
            self.encoded = failed(Error::Unknown).into();
        }
        if let Some(sequence) = sequence {
            self.state.sessions.record(sequence, entry.index.0, &self.encoded);
        }
        Ok(if is_awaited {
            share(&self.encoded)
        } else {
            Bytes::new()
        })
    }
}

impl<M: Machine> BatchSource<M> for Applier<'_, '_> {
    fn apply_each(&mut self, apply: &mut ApplyCommand<'_, M>) {
        let before = self.cursor.applied;
        let began = self.cursor.timer.as_ref().map(|(clock, _)| clock.now());
        while let Some((entry, action)) = self.cursor.peek()
            && !matches!(action, Some(Ok(Action::Import(..))))
        {
            self.apply_next::<M>(entry, action, apply);
        }
        if let Some(((clock, time), began)) = self.cursor.timer.as_mut().zip(began) {
            time.count += (self.cursor.applied - before) as u64;
            time.took += clock.now() - began;
        }
    }

    fn context(&mut self) -> Context<'_> {
        self.state.context(&mut self.around)
    }
}
