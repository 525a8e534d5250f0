//! The commands that work on keys of any type: they delete, rename, copy and expire keys.

use crate::answer::{self, Failure};
use crate::encoding::{Slice, commands};
use crate::feature_level::{BASE_LEVEL, EXEC_LEVEL};
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys};
use crate::keyspace::applier::{Applier, Found};
use crate::keyspace::span::Span;
use crate::keyspace::state::{State, user_row, user_rows};
use crate::limits::FLUSH_KEYS_MAX;
use crate::operands::Lifetime;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};
use std::slice;

commands! {
    /// A write that works on keys of any type.
    pub enum KeyCommand<'a> {
        /// Removes keys. Answers `Integer`: how many there were.
        Delete {
            /// The keys.
            keys: Vec<Slice<'a>>,
        } = 2,
        /// Sets or removes a key's deadline. Answers `Integer`: 1 if it was changed.
        Expire {
            /// The key.
            key: Slice<'a>,
            /// The new deadline.
            lifetime: Lifetime,
            /// When to change it.
            condition: ExpireCondition,
        } = 10,
        /// Removes up to `limits::FLUSH_KEYS_MAX` keys. Answers `Integer`: how many are left; repeat until 0.
        Flush = 13,
        /// Moves a value with its deadline. Answers `Integer`: 1, or 0 if `absent` held it back; `Nil`: there is no such key.
        Rename {
            /// From here.
            key: Slice<'a>,
            /// To here; what was there is gone.
            to: Slice<'a>,
            /// Only if there is nothing.
            absent: bool,
        } = 15,
        /// Removes up to `limits::FLUSH_KEYS_MAX` keys of a span. Answers `Integer`: 0 if none is left there; repeat until then.
        FlushSpan {
            /// First key, included.
            start: Slice<'a>,
            /// First key after it; None: to the end of the key space.
            end: Option<Slice<'a>>,
        } = 16,
        /// Gives a key the value and the deadline of another one. Answers `Integer`: 1, or 0 if there was nothing to copy, or
        /// something where it goes.
        Copy {
            /// From here.
            key: Slice<'a>,
            /// To here.
            to: Slice<'a>,
            /// Whatever is there.
            replace: bool,
        } = 19,
    }
}

/// When `Expire` changes a deadline. No flag: in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "four flags of the protocol, each free of the others"
)]
pub struct ExpireCondition {
    /// Only if there is none (NX).
    pub none: bool,
    /// Only if there is one (XX).
    pub some: bool,
    /// Only if the new one is later (GT); none is later than any.
    pub later: bool,
    /// Only if the new one is earlier (LT).
    pub earlier: bool,
}

impl<'a> KeyCommand<'a> {
    /// Returns the description of the command.
    #[rustfmt::skip]
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        use Access::{Read, Update, Write};
        use AnswerSize::Short;
        use Growth::{Extend, Rewrite};
        let (keys, growth, answer, level) = match *self {
            Self::Delete { ref keys } => (Keys::list(keys, Write), Growth::None, Short, BASE_LEVEL),
            Self::Expire { key, .. } => (Keys::one(key, Update), Rewrite, Short, BASE_LEVEL),
            Self::Flush => (Keys::All, Growth::None, Short, BASE_LEVEL),
            Self::Rename { key, ref to, .. } => {
                (Keys::one_and((key, Update), (slice::from_ref(to), Write)), Rewrite, Short, BASE_LEVEL)
            }
            Self::FlushSpan { start, end } => {
                (Keys::Within(Span::new(start, end)), Growth::None, Short, BASE_LEVEL)
            }
            Self::Copy { key, ref to, .. } => {
                (Keys::one_and((key, Read), (slice::from_ref(to), Write)), Extend(0), Short, EXEC_LEVEL)
            }
        };
        CommandInfo { keys, growth, answer, level }
    }

    /// Applies the command, and returns its encoded answer.
    #[rustfmt::skip]
    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        match *self {
            Self::Delete { ref keys } => Ok(applier.delete(keys)),
            Self::Expire { key, lifetime, condition } => applier.expire(key.0, lifetime, condition),
            Self::Flush => Ok(applier.flush_some()),
            Self::Rename { key, to, absent } => Ok(applier.rename(key.0, to.0, absent)),
            Self::FlushSpan { start, end } => Ok(applier.flush_span(start.0, end.map(|end| end.0))),
            Self::Copy { key, to, replace } => Ok(applier.copy(key.0, to.0, replace)),
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    fn delete(&mut self, keys: &[Slice<'_>]) -> Bytes {
        let mut count = 0;
        for key in keys {
            let found = self.find_head(key.0);
            if found.live.is_some() {
                count += 1;
                self.remove(&found);
            }
        }
        answer::integer(count)
    }

    fn expire(
        &mut self,
        key: &[u8],
        lifetime: Lifetime,
        condition: ExpireCondition,
    ) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old_deadline = found.deadline();
        let deadline = self.deadline(lifetime, old_deadline)?;
        let Some(old) = &found.live else {
            return Ok(answer::integer(0));
        };
        let unchanged = lifetime == Lifetime::Forever && old_deadline.is_none();
        if unchanged || !permits(condition, old_deadline, deadline) {
            return Ok(answer::integer(0));
        }
        self.write_until(&found, deadline, &old.value);
        Ok(answer::integer(1))
    }

    fn rename(&mut self, key: &[u8], to: &[u8], absent: bool) -> Bytes {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return answer::nil();
        };
        let target = self.find_charged(to, false);
        if absent && target.live.is_some() {
            return answer::integer(0);
        }
        if key != to {
            self.remove(&found);
            self.write(&target, old.deadline, &[&old.value]);
        }
        answer::integer(1)
    }

    fn copy(&mut self, key: &[u8], to: &[u8], replace: bool) -> Bytes {
        let found = self.find(key);
        let target = self.find_head(to);
        let is_free = key != to && (replace || target.live.is_none());
        let Some(old) = found.live.filter(|_| is_free) else {
            return answer::integer(0);
        };
        self.write(&target, old.deadline, &[&old.value]);
        answer::integer(1)
    }

    /// Removes some keys; how many are left, or 1 if that is not known.
    fn flush_some(&mut self) -> Bytes {
        let (start, end) = (user_row(self.span.start), self.span.end.map(user_row));
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        let is_uncounted = self.flush(Bound::Included(&start), end) && self.counters.uncounted.is_some();
        if !is_uncounted {
            self.counters.uncounted = None;
        }
        let left = self.counters.keys.max(u64::from(is_uncounted));
        answer::integer(left.cast_signed())
    }

    fn flush_span(&mut self, start: &[u8], end: Option<&[u8]>) -> Bytes {
        let (start, end) = (user_row(start), end.map(user_row));
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        answer::integer(i64::from(self.flush(Bound::Included(&start), end)))
    }

    /// Removes up to `FLUSH_KEYS_MAX` keys; true: there may be more.
    fn flush(&mut self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
        let mut rows = Vec::new();
        self.state.scan_heads(start, end, &mut |row, head, length| {
            rows.push((Bytes::copy_from_slice(row), (head.clone(), length)));
            if rows.len() < FLUSH_KEYS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        let is_full = rows.len() == FLUSH_KEYS_MAX;
        for (row, head) in rows {
            let found = Found::new(row, Some(head), self.counters.clock);
            self.remove(&found);
        }
        is_full
    }
}

/// Whether `Expire` may replace a deadline. No deadline counts as later than any.
fn permits(condition: ExpireCondition, old: Option<u64>, new: Option<u64>) -> bool {
    let new = new.unwrap_or(u64::MAX);
    !(condition.none && old.is_some()
        || condition.some && old.is_none()
        || condition.later && old.is_none_or(|old| new <= old)
        || condition.earlier && old.is_some_and(|old| new >= old))
}
