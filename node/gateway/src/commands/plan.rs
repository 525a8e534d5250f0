//! Arranges the queued commands of a transaction into the stages of an EXEC (see `fanout::exec`).
//!
//! A command that involves all ranges runs before or after the atomic part, so it changes places with some
//! steps. That is correct unless it *conflicts* with one of them: both use the same database, and at least
//! one of them writes. The command runs first if nothing earlier conflicts with it, and last otherwise. If a
//! later step then conflicts with it too, no place is correct, and the transaction is rejected.
//!
//! Watched keys conflict with every flush, because a flush must not run if one of them has changed.
//!
//! Once the cluster has atomic flushes, a flush is never separate from other requests. It must be the first command with
//! a request, and the later ones travel with it (`node/kv/src/txn/flush.rs`). Any other transaction is rejected.

use super::call::{Call, QueuedCommand, Work, check_size, discarded};
use super::exec_program::Action;
use super::isolation::Isolation;
use super::permission;
use crate::database::Database;
use crate::fanout::exec::{Exec, Stage, StageKind, StepReply};
use crate::fanout::gather::Gather;
use crate::fanout::part::payload_bytes;
use crate::limits::{EXEC_BYTES_MAX, EXEC_SEPARATE_MAX, GATHERED_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::protocol::reply::Refused;
use crate::protocol::shape::failure_text;
use crate::protocol::spec::Spec;
use bytes::{Bytes, BytesMut};
use flotilla_kv::Failure;
use flotilla_kv::txn::flush::is_flush;
use flotilla_router::service::{Kind, Request};
use multiraft::{Outcome, Refusal};
use std::collections::BTreeSet;

/// The number of queued commands above which planning takes more than about a millisecond.
const SHORT_COMMANDS_MAX: usize = 1024;
/// The corresponding number of commands without keys, such as COMMAND, whose handlers build whole replies.
const SHORT_LOCAL_COMMANDS_MAX: usize = 16;
/// The corresponding size of the arguments, in bytes.
const SHORT_BYTES_MAX: usize = 256 << 10;

/// The error for a transaction whose flush could not be atomic together with its other commands.
pub(crate) const MISPLACED_FLUSH: &str = "EXECABORT FLUSHDB or FLUSHALL must be the first command on keys in its \
    transaction, without WATCH, and only commands that name keys of the flushed database may follow it: nothing was \
    changed; send the flush outside MULTI";

/// Returns `true` if planning the `queued` commands may take long.
pub(crate) fn is_long(queued: &[QueuedCommand]) -> bool {
    queued.len() > SHORT_COMMANDS_MAX
        || queued
            .iter()
            .filter(|command| !command.handler.spec.has_keys())
            .count()
            > SHORT_LOCAL_COMMANDS_MAX
        || queued.iter().map(|command| command.bytes.len()).sum::<usize>() > SHORT_BYTES_MAX
}

/// The way in which a command uses the keys of a database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    /// The database, or `None` if the command may use several.
    database: Option<Database>,
    is_write: bool,
}

impl Access {
    fn of(call: &Call<'_>, spec: &Spec, is_write: bool) -> Access {
        let uses_several = matches!(spec.name, "copy" | "flushall" | "move");
        Access {
            database: (!uses_several).then_some(call.database()),
            is_write,
        }
    }

    fn conflicts_with(self, other: Access) -> bool {
        let are_apart = self
            .database
            .zip(other.database)
            .is_some_and(|(one, other)| one != other);
        !are_apart && (self.is_write || other.is_write)
    }
}

/// The requests of a transaction's commands, and the replies to build from their answers.
#[derive(Default)]
pub(crate) struct Plan {
    /// The steps of the atomic part.
    pub(crate) actions: Vec<Action>,
    replies: Vec<StepReply>,
    /// The size of the replies that the gateway has built itself, in bytes.
    ready_bytes: usize,
    /// The size of the requests of the atomic part, in bytes. It can far exceed that of the queued commands.
    step_bytes: usize,
    /// The size of the requests of the separate commands, in bytes.
    separate_bytes: usize,
    /// The separate commands that run before the atomic part.
    before: Vec<Stage>,
    /// The separate commands that run after the atomic part.
    after: Vec<(Stage, &'static Spec, Access)>,
    /// The accesses of the atomic part and of the commands after it.
    accesses: BTreeSet<Access>,
    /// The number of commands that ask all nodes, such as CLIENT KILL.
    node_commands: usize,
    pub(crate) isolation: Isolation,
    /// The request of the atomic flush that precedes `actions`, if there is one.
    pub(crate) flush: Option<Request>,
}

impl Plan {
    pub(crate) fn new(has_watches: bool) -> Plan {
        let watches = has_watches.then_some(Access {
            database: None,
            is_write: false,
        });
        Plan {
            accesses: watches.into_iter().collect(),
            ..Plan::default()
        }
    }

    /// Runs the handler of the next command, and adds its requests. Returns an error if the transaction cannot
    /// be executed.
    pub(crate) fn add(&mut self, call: &mut Call<'_>, queued: &QueuedCommand) -> Result<(), Refused> {
        let spec = &queued.handler.spec;
        let mut out = BytesMut::new();
        let mut step = queued.call(call.node, call.session, &mut out);
        // The rights or the database may have changed since the command was queued.
        if !step.session.login.is_unrestricted() {
            permission::check(&step, spec.id()).map_err(|denied| discarded(&denied))?;
        }
        let reply = match step.run(queued.handler) {
            Ok(None) => StepReply::Ready(out.freeze()),
            Ok(Some(Work::One(part, shape))) => {
                self.add_step(call, spec, part)?;
                StepReply::Shaped(spec, shape)
            }
            Ok(Some(Work::Many(mut parts, _))) if parts.first().is_some_and(is_atomic_flush) => {
                if self.flush.is_some() || !self.actions.is_empty() {
                    return Err(MISPLACED_FLUSH.into());
                }
                self.flush = parts.pop();
                StepReply::Ready(Bytes::from_static(b"+OK\r\n"))
            }
            Ok(Some(Work::Many(parts, gather))) if spec.is_about_all_keys() => {
                self.isolation.add(self.actions.len(), &parts);
                self.add_separate(call, spec, parts)?;
                StepReply::Separate(spec, gather)
            }
            Ok(Some(Work::Many(_, gather))) if spec.name == "info" => info_without_counts(call, spec, gather),
            Ok(Some(Work::Many(parts, gather))) => {
                let [part] = <[Request; 1]>::try_from(parts).expect("a queued command is one request");
                self.add_step(call, spec, part)?;
                StepReply::Gathered(spec, gather)
            }
            Ok(Some(Work::Exec(..))) => unreachable!("EXEC is never queued"),
            Ok(Some(Work::Routine(routine))) => {
                self.count_node_command(spec)?;
                self.actions.push(Action::Routine(self.replies.len(), routine));
                StepReply::Awaited
            }
            Ok(Some(Work::Publish(message))) => {
                self.actions.push(Action::Publish(self.replies.len(), message));
                StepReply::Awaited
            }
            Ok(Some(Work::Task(_))) => {
                let name = spec.name.to_uppercase();
                return Err(
                    format!("EXECABORT {name} cannot run in a transaction: nothing was changed").into(),
                );
            }
            Err(refused) => StepReply::Failed(refused),
        };
        if let StepReply::Ready(bytes) = &reply {
            self.ready_bytes += bytes.len();
        }
        if self.ready_bytes > EXEC_BYTES_MAX {
            return Err(failure_text(Failure::AnswerTooLong, call.spec));
        }
        self.replies.push(reply);
        Ok(())
    }

    /// Fails if too many commands ask all nodes. Each waits for them in turn, so the transaction would time out after
    /// some have taken effect.
    fn count_node_command(&mut self, spec: &Spec) -> Result<(), Refused> {
        self.node_commands += usize::from(spec.name == "client");
        if self.node_commands > EXEC_SEPARATE_MAX {
            return Err(format!(
                "EXECABORT a transaction may have at most {EXEC_SEPARATE_MAX} commands that involve all nodes: \
                 nothing was changed"
            )
            .into());
        }
        Ok(())
    }

    /// Returns `true` if a command runs before or after the atomic part.
    pub(crate) fn has_separate(&self) -> bool {
        !self.before.is_empty() || !self.after.is_empty()
    }

    /// Returns the size that remains for the answers of the atomic part, in bytes.
    pub(crate) fn answer_bytes_max(&self) -> usize {
        EXEC_BYTES_MAX - self.ready_bytes
    }

    fn add_step(&mut self, call: &Call<'_>, spec: &Spec, part: Request) -> Result<(), Refused> {
        let access = Access::of(call, spec, part.kind == Kind::Write);
        if let Some((_, separate, _)) = self
            .after
            .iter()
            .find(|(.., other)| access.conflicts_with(*other))
        {
            let [separate, step] = [separate.name, spec.name].map(str::to_uppercase);
            return Err(format!(
                "EXECABORT {separate} involves all ranges, so it can run only at the start or the end of a \
                 transaction, but here it must follow an earlier command or WATCH and precede {step}: nothing \
                 was changed"
            )
            .into());
        }
        self.step_bytes += part.payload.len();
        check_size(self.step_bytes, PAYLOAD_BYTES_MAX)?;
        self.accesses.insert(access);
        self.actions.push(Action::Request(part));
        Ok(())
    }

    fn add_separate(
        &mut self,
        call: &Call<'_>,
        spec: &'static Spec,
        parts: Vec<Request>,
    ) -> Result<(), Refused> {
        if self.before.len() + self.after.len() == EXEC_SEPARATE_MAX {
            return Err(format!(
                "EXECABORT a transaction may have at most {EXEC_SEPARATE_MAX} commands that involve all ranges: \
                 nothing was changed"
            )
            .into());
        }
        self.separate_bytes += payload_bytes(&parts);
        check_size(self.separate_bytes, GATHERED_BYTES_MAX)?;
        let access = Access::of(call, spec, spec.flags.contains(&"write"));
        let kind = StageKind::Separate(self.replies.len());
        let stage = Stage { kind, parts };
        if self.accesses.iter().any(|other| access.conflicts_with(*other)) {
            self.accesses.insert(access);
            self.after.push((stage, spec, access));
        } else {
            self.before.push(stage);
        }
        Ok(())
    }

    /// Returns the state of the EXEC `spec`. `atomic` is the request of the atomic part, if there is one.
    pub(crate) fn into_exec(self, spec: &'static Spec, atomic: Option<Request>) -> Exec {
        let stage = |kind, part| Stage {
            kind,
            parts: vec![part],
        };
        let isolated = self
            .isolation
            .request
            .map(|part| stage(StageKind::Isolated, part));
        let atomic = atomic.map(|part| stage(StageKind::Atomic, part));
        let after = self.after.into_iter().map(|(stage, ..)| stage);
        let stages = isolated.into_iter().chain(self.before).chain(atomic).chain(after);
        Exec::new(spec, self.replies, stages.collect(), self.ready_bytes)
    }
}

fn is_atomic_flush(part: &Request) -> bool {
    part.kind == Kind::Write && is_flush(&part.payload)
}

/// Returns the reply to a queued INFO. Its request for the key counts is failed, so the reply omits the
/// keyspace section, and INFO is valid at any place of a transaction.
fn info_without_counts(call: &Call<'_>, spec: &Spec, mut gather: Gather) -> StepReply {
    gather.take(0, Outcome::Refused(Refusal::Stopping), &*call.node.service);
    StepReply::Ready(call.session.protocol.encode(|reply| gather.write(reply, spec)))
}
