//! Runs an EXEC that contains a script, a PUBLISH or TIME as one program.
//!
//! The other commands are the same requests as in any EXEC. Messages are sent after the transaction has taken effect,
//! and the reply waits for the numbers of their receivers.

use crate::dispatch::pubsub::Message;
use crate::dispatch::routine::{Publications, Routine};
use crate::dispatch::task::{Class, Task};
use crate::fanout::exec::Exec;
use crate::limits::GATHERED_BYTES_MAX;
use crate::memory::Charge;
use crate::node::Node;
use crate::protocol::reply::Protocol;
use bytes::Bytes;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{Answer, Command, Slice, Step, Watched};
use flotilla_router::programs::{Environment, Job, Limit, Program};
use flotilla_router::service::{Kind, Request};
use multiraft::{Outcome, Refusal, Ticket};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// One queued command that needs more than its handler.
pub(crate) enum Action {
    Request(Request),
    /// A script, with the index of its command in the transaction.
    Routine(usize, Routine),
    /// A PUBLISH, with the index of its command in the transaction.
    Publish(usize, Message),
}

impl Action {
    pub(crate) fn as_request(&self) -> Option<&Request> {
        match self {
            Action::Request(part) => Some(part),
            Action::Routine(..) | Action::Publish(..) => None,
        }
    }
}

/// Returns the task that runs `actions` for the connection `client`, unless one of the `watched` keys has changed.
pub(crate) fn task(
    exec: Exec,
    actions: Vec<Action>,
    watched: &[Watched<'_>],
    client: u64,
    protocol: Protocol,
) -> Task {
    let owned = |watched: &Watched<'_>| (Bytes::copy_from_slice(watched.key.0), watched.version);
    let watched: Vec<_> = watched.iter().map(owned).collect();
    let mut keys: Vec<Bytes> = watched.iter().map(|(key, _)| key.clone()).collect();
    let mut bytes = 0;
    let mut is_read = true;
    for action in &actions {
        match action {
            Action::Request(part) => {
                keys.extend(Footprint::of_request(part.step()).keys().cloned());
                bytes += part.payload.len();
                is_read = is_read && part.kind == Kind::Read;
            }
            Action::Routine(_, routine) => {
                keys.extend(routine.keys.iter().cloned());
                bytes += routine.bytes;
                is_read = is_read && routine.is_read;
            }
            Action::Publish(_, message) => bytes += message.bytes(),
        }
    }
    let unstarted = UnstartedExec(Some(exec));
    Task::new(Class::Program, bytes, move |node, ticket| {
        let publishes = actions.iter().any(|action| matches!(action, Action::Publish(..)));
        let program = Box::new(ExecProgram {
            node: node.clone(),
            actions,
            watched,
            results: None,
            pending: PendingReply {
                exec: unstarted.start(),
                charge: Charge::default(),
                protocol,
                ticket,
            },
        });
        if publishes && node.bus.is_full() {
            return program.finish(Err(Outcome::Refused(Refusal::Overloaded)));
        }
        let deadline = Instant::now() + node.options.request_timeout;
        node.router.run(Job {
            client,
            keys,
            is_read,
            deadline,
            program,
        });
    })
}

/// An EXEC whose task may be refused instead of being started. Its connection waits until it knows which.
struct UnstartedExec(Option<Exec>);

impl UnstartedExec {
    fn start(mut self) -> Option<Exec> {
        self.0.take()
    }
}

impl Drop for UnstartedExec {
    fn drop(&mut self) {
        if let Some(exec) = &self.0 {
            exec.was_executed.get_or_init(|| false);
        }
    }
}

struct ExecProgram {
    node: Arc<Node>,
    actions: Vec<Action>,
    watched: Vec<(Bytes, Option<u64>)>,
    /// The results of the last run, or `None` if a watched key had changed.
    results: Option<Results>,
    pending: PendingReply,
}

#[derive(Default)]
struct Results {
    answers: Vec<Answer>,
    /// The reply of each script, with the index of its command.
    replies: Vec<(usize, Bytes)>,
    publications: Publications,
    /// For each PUBLISH, its index among `publications` and the index of its command.
    publishers: Vec<(usize, usize)>,
}

impl ExecProgram {
    fn are_watched_keys_unchanged(&self, environment: &mut Environment<'_, '_>) -> Result<bool, Limit> {
        if self.watched.is_empty() {
            return Ok(true);
        }
        let watched = self.watched.iter().map(|(key, version)| Watched {
            key: Slice(key),
            version: *version,
        });
        let check = Command::Transaction {
            watched: watched.collect(),
            steps: Vec::new(),
        };
        Ok(environment.run(Step::Write(Slice(&check.encode())))? != Answer::Nil.encode())
    }
}

impl Program for ExecProgram {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        self.results = None;
        if !self.are_watched_keys_unchanged(environment)? {
            return Ok(());
        }
        let mut results = Results::default();
        let mut bytes = self.pending.exec().kept();
        for action in &mut self.actions {
            match action {
                Action::Request(part) => {
                    let answer = environment.run(part.step())?;
                    bytes += answer.len();
                    results
                        .answers
                        .push(Answer::decode(answer).expect("this node has encoded it"));
                }
                Action::Routine(at, routine) => {
                    let reply = routine.body.run(environment, &mut results.publications)?;
                    bytes += reply.len();
                    results.replies.push((*at, reply));
                }
                Action::Publish(at, message) => {
                    results.publishers.push((results.publications.len(), *at));
                    results.publications.add(message.clone())?;
                }
            }
            if bytes > GATHERED_BYTES_MAX {
                return Err(Limit::Reply);
            }
        }
        self.pending.charge = environment.charge(bytes)?;
        self.results = Some(results);
        Ok(())
    }

    fn is_wanted(&self) -> bool {
        flotilla_router::service::is_wanted(&self.pending.ticket)
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        let ExecProgram {
            node,
            results,
            mut pending,
            ..
        } = *self;
        let exec = pending.exec();
        let results = match (result, results) {
            (Ok(()), Some(results)) => results,
            (result, _) => {
                let outcome = result.err().unwrap_or(Outcome::Answered(Answer::Nil.encode()));
                return drop(exec.take(0, outcome, &*node.service));
            }
        };
        exec.take_answers(results.answers, &*node.service);
        results
            .replies
            .into_iter()
            .for_each(|(at, reply)| exec.supply(at, reply));
        let pending = Arc::new(Mutex::new(pending));
        let mut publishers = results.publishers.into_iter().peekable();
        results.publications.send(&node, |message| {
            let publisher = publishers.next_if(|(index, _)| *index == message);
            // The reply also waits for the messages of scripts.
            let pending = pending.clone();
            move |receivers| {
                if let Some((_, at)) = publisher {
                    let mut pending = pending.lock();
                    pending.exec().supply(at, format!(":{receivers}\r\n").into());
                }
            }
        });
    }
}

/// The reply to the EXEC, which is sent when this value is dropped.
struct PendingReply {
    exec: Option<Exec>,
    charge: Charge,
    protocol: Protocol,
    ticket: Ticket,
}

impl PendingReply {
    fn exec(&mut self) -> &mut Exec {
        self.exec.as_mut().expect("it is taken only by `drop`")
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        // The node may stop before the transaction has run, or before its messages have arrived.
        let reply = self.exec.take().filter(Exec::is_decided).map(|mut exec| {
            exec.next_stage();
            self.protocol.encode(|reply| exec.write(reply))
        });
        self.charge = Charge::default();
        self.ticket.sink.answer(
            self.ticket.number,
            reply.map_or(Outcome::Unknown, Outcome::Answered),
        );
    }
}
