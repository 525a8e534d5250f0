//! Applies commands to one group's state. Deterministic: the same entries in the same order give the same rows and
//! answers on every replica, however they are cut into batches.
//!
//! Time is the **group clock**: the largest stamp applied. A key whose deadline is at or before it does not exist,
//! whether it was purged or not; every entry purges a bounded number of such keys before its command.

use crate::answer::{self, Failure};
use crate::command::Command;
use crate::keyspace::applier::Applier;
use crate::keyspace::state::State;
use bytes::Bytes;
use multiraft::Stamp;

impl<S: State + ?Sized> Applier<'_, S> {
    /// An entry without a command: only its stamp counts.
    pub fn stamp(&mut self, stamp: Stamp) {
        self.counters.clock = self.counters.clock.max(stamp.0);
        self.purge();
        self.forget_answers();
    }

    /// An entry with a command: its answer. What cannot be decoded changes nothing but the clock.
    pub fn command(&mut self, stamp: Stamp, payload: &[u8]) -> Bytes {
        self.stamp(stamp);
        let outcome = match Command::decode(payload) {
            Ok(command) if !command.info().keys.are_within(self.span) => Err(Failure::WrongRange),
            Ok(command) => self.run(&command),
            Err(_) => Err(Failure::Undecodable),
        };
        outcome.unwrap_or_else(answer::failed)
    }

    /// Applies a command whose keys are known to lie within the range.
    pub(crate) fn run(&mut self, command: &Command<'_>) -> Result<Bytes, Failure> {
        match command {
            Command::String(command) => command.apply(self),
            Command::Key(command) => command.apply(self),
            Command::Transaction { watched, steps } => self.transaction(watched, steps),
            Command::Once { mark, command } => self.once(mark, *command),
            Command::Exec {
                watched,
                steps,
                bytes_max,
            } => self.exec(watched, steps, *bytes_max),
        }
    }
}
