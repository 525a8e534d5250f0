//! A matcher for Lua 5.1 patterns that counts its steps and bounds its recursion.
//!
//! Lua's own matcher is a C function, which the hook cannot interrupt and which can overflow the stack.

use std::ops::Range;

use mlua::{Error, Result};

use crate::context::Context;
use crate::errors::until_nul;

const CAPTURES_MAX: usize = 32;
/// How many repetitions and capture brackets a match may pass through.
const DEPTH_MAX: usize = 1000;

#[derive(Clone, Copy)]
enum Capture {
    Open { start: usize },
    Closed { start: usize, end: usize },
    Position(usize),
}

/// The value of a capture.
pub(crate) enum CaptureValue<'a> {
    Text(&'a [u8]),
    /// The result of `()`, counted from 1.
    Position(usize),
}

/// Matches one pattern against one subject. `at` is an offset in the subject, and `item` one in the pattern.
pub(crate) struct Matcher<'a> {
    context: &'a Context,
    subject: &'a [u8],
    pattern: &'a [u8],
    is_anchored: bool,
    captures: Vec<Capture>,
}

impl<'a> Matcher<'a> {
    /// Creates a matcher. A leading `^` is an ordinary character unless `may_anchor` is set.
    pub(crate) fn new(context: &'a Context, subject: &'a [u8], pattern: &'a [u8], may_anchor: bool) -> Self {
        let is_anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = &until_nul(pattern)[usize::from(is_anchored)..];
        Matcher {
            context,
            subject,
            pattern,
            is_anchored,
            captures: Vec::new(),
        }
    }

    pub(crate) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// Returns the first match that starts at or after `from`.
    pub(crate) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            self.captures.clear();
            if let Some(end) = self.match_from(start, 0, 0)? {
                return Ok(Some(start..end));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    /// Returns the number of captures of the last match.
    pub(crate) fn capture_count(&self) -> usize {
        self.captures.len()
    }

    /// Returns a capture of the last match, which is `whole`. Without captures, the first is the whole match.
    pub(crate) fn capture(&self, index: usize, whole: &Range<usize>) -> Result<CaptureValue<'a>> {
        match self.captures.get(index) {
            Some(&Capture::Closed { start, end }) => Ok(CaptureValue::Text(&self.subject[start..end])),
            Some(&Capture::Position(at)) => Ok(CaptureValue::Position(at + 1)),
            Some(Capture::Open { .. }) => Err(Error::runtime("unfinished capture")),
            None if index == 0 => Ok(CaptureValue::Text(&self.subject[whole.clone()])),
            None => Err(Error::runtime("invalid capture index")),
        }
    }

    /// Matches the rest of the pattern, and returns the end of the match.
    fn match_from(&mut self, mut at: usize, mut item: usize, depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(Error::runtime("pattern too complex"));
        }
        loop {
            self.context.step(1)?;
            let next = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', ..] => return self.open(Capture::Position(at), at, item + 2, depth),
                [b'(', ..] => return self.open(Capture::Open { start: at }, at, item + 1, depth),
                [b')', ..] => return self.close(at, item + 1, depth),
                [b'%', b'b', open, close, ..] => self.balanced(at, open, close)?.map(|end| (end, item + 4)),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', ..] => self.frontier(at, item + 2)?.map(|next| (at, next)),
                [b'%', digit @ b'0'..=b'9', ..] => self.repeated(at, digit)?.map(|end| (end, item + 2)),
                _ => {
                    let class = self.class(item)?;
                    let end = item + class.len();
                    let is_match = self.is_in_class(at, class)?;
                    match self.pattern.get(end) {
                        Some(b'?') => {
                            if is_match && let Some(found) = self.match_from(at + 1, end + 1, depth + 1)? {
                                return Ok(Some(found));
                            }
                            Some((at, end + 1))
                        }
                        Some(b'+') if !is_match => None,
                        Some(b'+') => return self.longest(at + 1, class, end + 1, depth),
                        Some(b'*') => return self.longest(at, class, end + 1, depth),
                        Some(b'-') => return self.shortest(at, class, end + 1, depth),
                        _ => is_match.then_some((at + 1, end)),
                    }
                }
            };
            let Some(next) = next else { return Ok(None) };
            (at, item) = next;
        }
    }

    fn longest(&mut self, at: usize, class: &[u8], item: usize, depth: usize) -> Result<Option<usize>> {
        let mut last = at;
        while self.is_in_class(last, class)? {
            last += 1;
        }
        for end in (at..=last).rev() {
            if let Some(found) = self.match_from(end, item, depth + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], item: usize, depth: usize) -> Result<Option<usize>> {
        loop {
            let found = self.match_from(at, item, depth + 1)?;
            if found.is_some() || !self.is_in_class(at, class)? {
                return Ok(found);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, item: usize, depth: usize) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let found = self.match_from(at, item, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, item: usize, depth: usize) -> Result<Option<usize>> {
        let innermost = self
            .captures
            .iter()
            .enumerate()
            .rev()
            .find_map(|(index, capture)| match *capture {
                Capture::Open { start } => Some((index, start)),
                _ => None,
            });
        let (index, start) = innermost.ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.captures[index] = Capture::Closed { start, end: at };
        let found = self.match_from(at, item, depth + 1)?;
        if found.is_none() {
            self.captures[index] = Capture::Open { start };
        }
        Ok(found)
    }

    /// Matches `%b`, and returns the offset after the closing byte.
    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut level = 1usize;
        for (offset, &byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.context.step(1)?;
            if byte == close {
                level -= 1;
                if level == 0 {
                    return Ok(Some(offset + 1));
                }
            } else if byte == open {
                level += 1;
            }
        }
        Ok(None)
    }

    /// Matches `%f` with the set at `item`, and returns the offset of the next item.
    fn frontier(&self, at: usize, item: usize) -> Result<Option<usize>> {
        if self.pattern.get(item) != Some(&b'[') {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let set = self.class(item)?;
        self.context.step(set.len())?;
        let previous = at.checked_sub(1).map_or(0, |before| self.subject[before]);
        let current = self.subject.get(at).copied().unwrap_or(0);
        Ok((!class_contains(set, previous) && class_contains(set, current)).then_some(item + set.len()))
    }

    /// Matches a reference to a capture, such as `%1`, and returns the offset after the repeated text.
    fn repeated(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match digit
            .checked_sub(b'1')
            .and_then(|index| self.captures.get(usize::from(index)))
        {
            Some(&Capture::Closed { start, end }) => {
                self.context.step(end - start)?;
                Ok(self.subject[at..]
                    .starts_with(&self.subject[start..end])
                    .then_some(at + end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(Error::runtime("invalid capture index")),
        }
    }

    /// Returns the character class that starts at `item`.
    fn class(&self, item: usize) -> Result<&'a [u8]> {
        let rest = &self.pattern[item..];
        match rest {
            [b'%'] => Err(Error::runtime("malformed pattern (ends with '%')")),
            [b'%', ..] => Ok(&rest[..2]),
            [b'[', ..] => {
                // The first member of a set may be `]`.
                let mut end = if rest.starts_with(b"[^") { 2 } else { 1 };
                while let Some(&byte) = rest.get(end) {
                    end += if byte == b'%' { 2 } else { 1 };
                    if rest.get(end) == Some(&b']') {
                        return Ok(&rest[..=end]);
                    }
                }
                Err(Error::runtime("malformed pattern (missing ']')"))
            }
            _ => Ok(&rest[..1]),
        }
    }

    fn is_in_class(&self, at: usize, class: &[u8]) -> Result<bool> {
        self.context.step(class.len())?;
        Ok(self
            .subject
            .get(at)
            .is_some_and(|&byte| class_contains(class, byte)))
    }
}

fn class_contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => named_class_contains(*name, byte),
        [b'[', b'^', members @ .., b']'] => !set_contains(members, byte),
        [b'[', members @ .., b']'] => set_contains(members, byte),
        _ => class == [byte],
    }
}

fn set_contains(mut members: &[u8], byte: u8) -> bool {
    loop {
        let is_member;
        (is_member, members) = match members {
            [] => return false,
            [b'%', name, rest @ ..] => (named_class_contains(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
    }
}

fn named_class_contains(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member != name.is_ascii_uppercase()
}
