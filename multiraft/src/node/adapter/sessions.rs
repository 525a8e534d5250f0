//! Keeps the replicated table of a group's sessions, which makes their commands apply in order and only once.
//!
//! The table knows the number of each session's next command. It applies only that command, answers an
//! earlier one from the stored answers, and rejects a later one. `node/session.rs` is the client.
//!
//! A session's row holds `next` and `used` (8 bytes each), followed by its answers. Each answer has a length
//! of 4 bytes, and is empty if it was not kept.

use crate::node::entry::{Sequence, SessionId};
use crate::node::framing;
use crate::parts::{Cause, Rows};
use crate::types::GroupId;
use bytes::{Buf, BufMut, Bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The number of sessions that a group keeps. Opening another one closes the least recently used.
pub(in crate::node) const SESSIONS_MAX: usize = 4096;
/// The bytes of answers that are kept for one session.
const ANSWER_BYTES_MAX: usize = 1 << 20;
const ROW_PREFIX: u8 = b'x';

/// The response to a command whose session does not exist. Other responses have more than one byte.
pub(in crate::node) const NO_SESSION: Bytes = Bytes::from_static(&[0]);
/// The response to a command whose predecessor was not applied.
pub(in crate::node) const OUT_OF_ORDER: Bytes = Bytes::from_static(&[1]);

/// The open sessions of one group.
#[derive(Debug, Default)]
pub(in crate::node) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// The sessions whose rows are outdated.
    changed: BTreeSet<SessionId>,
}

#[derive(Debug, Default, PartialEq)]
pub(in crate::node) struct Session {
    /// The number of the next command to apply.
    next: u64,
    /// The index of the last entry that used the session.
    used: u64,
    /// The end in `bytes` of the answer to each command just before `next`. An answer is empty if it was not
    /// kept.
    ends: Vec<usize>,
    /// The answers, which share one buffer so that recording one needs no allocation.
    bytes: Vec<u8>,
}

/// The decision about a command of a session.
#[derive(Debug, PartialEq)]
pub(super) enum Admission {
    /// The command is the next one. The caller must apply it, and then call [`Sessions::record`].
    Apply,
    /// The command must not be applied, and gets this response.
    Respond(Bytes),
    /// The command was applied before, but its answer was not kept.
    AnswerLost,
}

impl Sessions {
    pub(super) fn open(&mut self, id: SessionId, index: u64) {
        if self.open.len() >= SESSIONS_MAX {
            let oldest = self.open.iter().min_by_key(|(_, session)| session.used);
            self.close(*oldest.expect("the table is full").0);
        }
        let session = Session {
            used: index,
            ..Session::default()
        };
        self.open.insert(id, session);
        self.changed.insert(id);
    }

    pub(super) fn close(&mut self, id: SessionId) {
        if self.open.remove(&id).is_some() {
            self.changed.insert(id);
        }
    }

    pub(super) fn admit(&self, sequence: Sequence) -> Admission {
        let Some(session) = self.open.get(&sequence.session) else {
            return Admission::Respond(NO_SESSION);
        };
        match session.next.checked_sub(sequence.number) {
            None => Admission::Respond(OUT_OF_ORDER),
            Some(0) => Admission::Apply,
            Some(age) => {
                let at = (session.ends.len() as u64).checked_sub(age);
                let answer = at.map(|at| session.answer(at as usize));
                let answer = answer.filter(|answer| !answer.is_empty());
                answer
                    .map(Bytes::copy_from_slice)
                    .map_or(Admission::AnswerLost, Admission::Respond)
            }
        }
    }

    /// Records that the entry at `index` has applied the next command of a session.
    pub(super) fn record(&mut self, sequence: Sequence, index: u64, answer: &[u8]) {
        let session = self.open.get_mut(&sequence.session).expect("it was admitted");
        session.keep_last(session.next.saturating_sub(sequence.oldest));
        let fits = session.bytes.len() + answer.len() <= ANSWER_BYTES_MAX;
        session.push(if fits { answer } else { &[] });
        session.next += 1;
        session.used = index;
        if !self.changed.contains(&sequence.session) {
            self.changed.insert(sequence.session);
        }
    }

    /// Writes the sessions that have changed to the rows of `group`.
    pub(super) fn save(&mut self, rows: &mut dyn Rows, group: GroupId) {
        for id in std::mem::take(&mut self.changed) {
            let key = [&[ROW_PREFIX], &id.to_be_bytes()[..]].concat();
            match self.open.get(&id) {
                Some(session) => rows.put(group, &key, session.encode()),
                None => rows.delete(group, &key),
            }
        }
    }

    pub(super) fn load(rows: &dyn Rows, group: GroupId) -> Result<Sessions, Cause> {
        let mut sessions = Sessions::default();
        let mut is_damaged = false;
        rows.scan(group, &[ROW_PREFIX], &[ROW_PREFIX + 1], &mut |key, value| {
            let id = key[1..].try_into().ok().map(u128::from_be_bytes);
            let found = id.zip(Session::decode(Bytes::copy_from_slice(value)));
            is_damaged |= found.is_none();
            sessions.open.extend(found);
            ControlFlow::Continue(())
        });
        if is_damaged {
            Err("the row of a session is damaged".into())
        } else {
            Ok(sessions)
        }
    }
}

impl Session {
    fn push(&mut self, answer: &[u8]) {
        self.bytes.extend_from_slice(answer);
        self.ends.push(self.bytes.len());
    }

    fn answer(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |previous| self.ends[previous])..self.ends[at]]
    }

    /// Discards all but the last `count` answers.
    fn keep_last(&mut self, count: u64) {
        let surplus = (self.ends.len() as u64).saturating_sub(count) as usize;
        if surplus > 0 {
            let start = self.ends[surplus - 1];
            self.bytes = self.bytes[start..].to_vec();
            self.ends = self.ends[surplus..].iter().map(|end| end - start).collect();
        }
    }

    pub(in crate::node) fn encode(&self) -> Bytes {
        let mut row = Vec::new();
        row.put_u64(self.next);
        row.put_u64(self.used);
        (0..self.ends.len()).for_each(|at| framing::push(&mut row, self.answer(at)));
        row.into()
    }

    pub(in crate::node) fn decode(mut row: Bytes) -> Option<Session> {
        let mut session = Session {
            next: row.try_get_u64().ok()?,
            used: row.try_get_u64().ok()?,
            ..Session::default()
        };
        framing::split(&row)?
            .into_iter()
            .for_each(|answer| session.push(&answer));
        Some(session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{MemDisk, MemRows};

    fn sequence(session: SessionId, number: u64, oldest: u64) -> Sequence {
        Sequence {
            session,
            number,
            oldest,
        }
    }

    #[test]
    fn answers_are_kept_until_the_client_has_them_and_survive_a_restart() {
        let mut sessions = Sessions::default();
        let mut rows = MemRows::new(MemDisk::default());
        let large = Bytes::from(vec![7; ANSWER_BYTES_MAX]);
        sessions.open(9, 1);
        for (number, oldest, answer) in [(0, 0, "zero".into()), (1, 1, "one".into()), (2, 1, large)] {
            assert_eq!(sessions.admit(sequence(9, number, oldest)), Admission::Apply);
            sessions.record(sequence(9, number, oldest), 2 + number, &answer);
        }
        sessions.save(&mut rows, GroupId(1));
        let loaded = Sessions::load(&rows, GroupId(1)).unwrap();
        assert_eq!(loaded.open, sessions.open);
        let expected = [
            Admission::AnswerLost,
            Admission::Respond("one".into()),
            Admission::AnswerLost,
            Admission::Apply,
            Admission::Respond(OUT_OF_ORDER),
        ];
        assert_eq!(
            [0, 1, 2, 3, 4].map(|number| loaded.admit(sequence(9, number, 0))),
            expected
        );
    }

    #[test]
    fn the_least_recently_used_session_makes_room() {
        let mut sessions = Sessions::default();
        let mut rows = MemRows::new(MemDisk::default());
        (0..SESSIONS_MAX as u64).for_each(|id| sessions.open(id.into(), id));
        sessions.record(sequence(0, 0, 0), 9000, b"ok");
        sessions.save(&mut rows, GroupId(1));
        sessions.open(9001, 9001);
        sessions.save(&mut rows, GroupId(1));
        let loaded = Sessions::load(&rows, GroupId(1)).unwrap();
        assert_eq!(loaded.admit(sequence(0, 1, 0)), Admission::Apply);
        assert_eq!(loaded.admit(sequence(1, 0, 0)), Admission::Respond(NO_SESSION));
        assert_eq!(loaded.open.len(), SESSIONS_MAX);
    }
}
