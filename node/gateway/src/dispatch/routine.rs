//! Describes a script as the rest of the gateway sees it, and runs it as a program of its own.
//!
//! A script can also be one step of an EXEC (`commands/exec_program.rs`).

use crate::dispatch::pubsub::{self, Message};
use crate::dispatch::task::{self, Class, Task};
use crate::limits::PUBLISHED_BYTES_MAX;
use crate::memory::Charge;
use crate::node::Node;
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::shape::{Shape, write_outcome};
use crate::protocol::spec::Spec;
use bytes::Bytes;
use flotilla_router::programs::{Environment, Job, Limit, PortableScript, Program};
use multiraft::{Outcome, Ticket};
use std::sync::Arc;
use std::time::Instant;

/// The work of a routine.
pub(crate) trait Body: Send {
    /// Runs the routine once, and returns its encoded reply. It may be called again.
    fn run(
        &mut self,
        environment: &mut Environment<'_, '_>,
        publications: &mut Publications,
    ) -> Result<Bytes, Limit>;

    /// See `Program::is_script`.
    fn is_script(&self) -> bool {
        false
    }

    /// See `Program::inline_identity`.
    fn inline_identity(&mut self) -> Option<u64> {
        None
    }

    /// See `Program::portable`.
    fn portable(&mut self) -> Option<PortableScript<'_>> {
        None
    }
}

/// A body that never publishes.
impl<F: FnMut(&mut Environment<'_, '_>) -> Result<Bytes, Limit> + Send> Body for F {
    fn run(&mut self, environment: &mut Environment<'_, '_>, _: &mut Publications) -> Result<Bytes, Limit> {
        self(environment)
    }
}

/// A command that builds its requests on a program's thread, such as a script or a large RESTORE.
pub(crate) struct Routine {
    /// The stored keys that the command declares.
    pub(crate) keys: Vec<Bytes>,
    pub(crate) is_read: bool,
    /// The memory that the command holds, in bytes.
    pub(crate) bytes: usize,
    pub(crate) body: Box<dyn Body>,
}

/// The messages that a run has published. They are sent only when the run has taken effect.
#[derive(Default)]
pub(crate) struct Publications {
    messages: Vec<Message>,
    bytes: usize,
}

impl Publications {
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn add(&mut self, message: Message) -> Result<(), Limit> {
        self.bytes += message.bytes();
        self.messages.push(message);
        (self.bytes <= PUBLISHED_BYTES_MAX)
            .then_some(())
            .ok_or(Limit::Messages)
    }

    /// Sends the messages in order. `done` returns the callback that gets the number of a message's receivers.
    pub(crate) fn send<F>(self, node: &Arc<Node>, mut done: impl FnMut(usize) -> F)
    where
        F: FnOnce(i64) + Send + 'static,
    {
        for (at, message) in self.messages.into_iter().enumerate() {
            pubsub::publish(node, message, done(at));
        }
    }
}

impl Routine {
    /// Returns the task that runs the routine alone, as the command `spec` of the connection `client`.
    pub(crate) fn into_task(self, client: u64, spec: &'static Spec, protocol: Protocol) -> Task {
        Task::new(Class::Program, self.bytes, move |node, ticket| {
            node.router
                .run(self.into_job(node, client, spec, protocol, ticket));
        })
    }

    /// Returns the job that runs the routine as `into_task` describes, and answers `ticket`.
    pub(crate) fn into_job(
        self,
        node: &Arc<Node>,
        client: u64,
        spec: &'static Spec,
        protocol: Protocol,
        ticket: Ticket,
    ) -> Job {
        Job {
            client,
            keys: self.keys,
            is_read: self.is_read,
            deadline: Instant::now() + node.options.request_timeout,
            program: Box::new(RoutineProgram {
                node: node.clone(),
                body: self.body,
                spec,
                protocol,
                reply: Bytes::new(),
                charge: Charge::default(),
                publications: Publications::default(),
                ticket,
            }),
        }
    }
}

struct RoutineProgram {
    node: Arc<Node>,
    body: Box<dyn Body>,
    spec: &'static Spec,
    protocol: Protocol,
    reply: Bytes,
    charge: Charge,
    publications: Publications,
    ticket: Ticket,
}

impl Program for RoutineProgram {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        self.publications = Publications::default();
        let reply = self.body.run(environment, &mut self.publications)?;
        self.charge = environment.charge(reply.len())?;
        self.reply = reply;
        Ok(())
    }

    fn is_wanted(&self) -> bool {
        flotilla_router::service::is_wanted(&self.ticket)
    }

    fn is_script(&self) -> bool {
        self.body.is_script()
    }

    fn inline_identity(&mut self) -> Option<u64> {
        self.body.inline_identity()
    }

    fn portable(&mut self) -> Option<PortableScript<'_>> {
        self.body.portable()
    }

    fn reply_mut(&mut self) -> Option<&mut Bytes> {
        Some(&mut self.reply)
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        if let Err(outcome) = result {
            let write = |reply: &mut Reply<'_>| write_outcome(reply, self.spec, &Shape::Plain, outcome);
            return task::answer(&self.ticket, self.protocol, write);
        }
        let reply = Arc::new(HeldReply {
            reply: self.reply,
            charge: self.charge,
            ticket: self.ticket,
        });
        // As after a PUBLISH, the client must be able to rely on the subscribers having the messages.
        self.publications.send(&self.node, |_| {
            let reply = reply.clone();
            move |_| drop(reply)
        });
    }
}

/// The reply of a routine that has taken effect, which is sent when this value is dropped.
struct HeldReply {
    reply: Bytes,
    charge: Charge,
    ticket: Ticket,
}

impl Drop for HeldReply {
    fn drop(&mut self) {
        self.charge = Charge::default();
        let reply = Outcome::Answered(std::mem::take(&mut self.reply));
        self.ticket.sink.answer(self.ticket.number, reply);
    }
}
