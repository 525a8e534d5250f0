//! Commands that take effect once, however often they arrive. The answer of the first one is kept, and whoever repeats the
//! command gets it again; so a client whose answer was lost can find out what became of its write.
//!
//! An answer is stored under the key by which its command was routed, in a row of its own: a split moves it with the key, and a
//! repetition is routed to it. It is kept until the group clock passes the time that the command names. The client chooses that
//! time once, by a node's clock, for all repetitions. From then on the command is refused, so that what was forgotten cannot take
//! effect a second time.
//!
//! **Forgetting.** There is no index of answers by time: that would be a second row for each write. Instead, one command in
//! [`SWEEP_EVERY`] looks at the next [`SWEPT_MAX`] answers, around and around, and removes those that expired. When all of them
//! have expired, so that no command may come for long, each stamp removes some.

use crate::answer::{self, Failure};
use crate::command::Command;
use crate::encoding::{Slice, Undecodable};
use crate::keyspace::answer_rows::{ANSWER, BEHIND, answer_row};
use crate::keyspace::applier::Applier;
use crate::keyspace::state::State;
use crate::limits::{ANSWER_KEPT_MS_MAX, SWEEP_EVERY, SWEPT_MAX};
use crate::operands::Mark;
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::{Bound, ControlFlow};

/// In front of an answer stands when it expires.
const EXPIRES_BYTES: usize = 8;
/// Where sweeping goes on, among the rows that a group keeps for itself.
pub(crate) const SWEPT: &[u8] = &[0x00, 0x03];

/// An answer as it is kept: when it may be forgotten, and its bytes.
fn keep(expires: u64, answer: &[u8]) -> Bytes {
    let mut kept = BytesMut::with_capacity(EXPIRES_BYTES + answer.len());
    kept.put_u64(expires);
    kept.put_slice(answer);
    kept.freeze()
}

fn expires(kept: &[u8]) -> u64 {
    let bytes = kept.first_chunk().expect("rows are checked when they are read");
    u64::from_be_bytes(*bytes)
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Runs a command, unless it ran before: then its answer is that one.
    pub(crate) fn once(&mut self, mark: &Mark, command: Slice<'_>) -> Result<Bytes, Failure> {
        let command = Command::decode_once(command).map_err(|Undecodable| Failure::Undecodable)?;
        let key = command.routing_key().ok_or(Failure::Undecodable)?;
        let left_ms = mark.expires.saturating_sub(self.counters.clock);
        if left_ms == 0 {
            return Err(Failure::Expired);
        }
        if left_ms > ANSWER_KEPT_MS_MAX {
            return Err(Failure::InvalidLifetime);
        }
        let row = answer_row(key, mark);
        if let Some(kept) = self.state.get(&row) {
            return Ok(kept.slice(EXPIRES_BYTES..));
        }
        let answer = self.run(&command).unwrap_or_else(answer::failed);
        self.state.put(row, keep(mark.expires, &answer));
        self.counters.answers_until = self.counters.answers_until.max(mark.expires);
        if mark.number.is_multiple_of(SWEEP_EVERY) {
            self.sweep();
        }
        Ok(answer)
    }

    /// Looks at some more answers. In the end it begins again.
    fn sweep(&mut self) {
        let from = self.state.get(SWEPT);
        let next = self.sweep_from(from.as_deref().unwrap_or(&[ANSWER]));
        match next {
            Some(next) => self.state.put(Bytes::from_static(SWEPT), next),
            None if from.is_some() => self.state.delete(SWEPT),
            None => {}
        }
    }

    /// Where to go on; None: those were the last ones.
    fn sweep_from(&mut self, from: &[u8]) -> Option<Bytes> {
        let clock = self.counters.clock;
        let (mut looked, mut expired, mut next) = (0, Vec::new(), None);
        let bounds = (Bound::Included(from), Bound::Excluded(BEHIND));
        self.state.scan(bounds.0, bounds.1, &mut |row, kept| {
            let row = Bytes::copy_from_slice(row);
            if looked == SWEPT_MAX {
                next = Some(row);
                return ControlFlow::Break(());
            }
            looked += 1;
            if expires(kept) <= clock {
                expired.push(row);
            }
            ControlFlow::Continue(())
        });
        expired.iter().for_each(|row| self.state.delete(row));
        next
    }

    /// Once all answers have expired, removes some with every stamp.
    pub(crate) fn forget_answers(&mut self) {
        let until = self.counters.answers_until;
        if until > 0 && until <= self.counters.clock && self.sweep_from(&[ANSWER]).is_none() {
            self.counters.answers_until = 0;
            self.state.delete(SWEPT);
        }
    }
}

#[cfg(test)]
mod tests;
