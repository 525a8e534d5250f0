//! Divides the source's stream into commands.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// The length of the longest line that holds a count.
const COUNT_LINE_BYTES_MAX: usize = 24;

/// One command of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceCommand {
    /// The command's name and its arguments.
    pub(super) words: Vec<Bytes>,
    /// The offset after the command.
    pub(super) end: u64,
    /// The time at which the command arrived, in milliseconds since 1970.
    pub(super) time_ms: u64,
}

/// The error for a stream that is not a sequence of commands.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedStream;

/// The unapplied commands of a stream.
#[derive(Default)]
pub(super) struct CommandParser {
    /// The complete commands. They never end within a transaction.
    pub(super) commands: VecDeque<SourceCommand>,
    /// The commands since MULTI.
    transaction: Vec<SourceCommand>,
    /// The words of an incomplete command, and the number that it lacks.
    partial: (Vec<Bytes>, usize),
    buffer: BytesMut,
}

impl CommandParser {
    /// Takes the `bytes` of the stream that end at the offset `end`, and that arrived at `time_ms`.
    pub(super) fn push(&mut self, bytes: &[u8], end: u64, time_ms: u64) -> Result<(), MalformedStream> {
        self.buffer.extend_from_slice(bytes);
        while let Some(words) = self.words()? {
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            let is_open = is("multi") || (!self.transaction.is_empty() && !is("exec"));
            self.transaction.push(SourceCommand {
                words,
                end: end - self.buffer.len() as u64,
                time_ms,
            });
            if !is_open {
                self.commands.extend(self.transaction.drain(..));
            }
        }
        Ok(())
    }

    /// Returns the count that follows `marker` in the first line and the length of that line, once it is
    /// complete.
    fn count(&self, marker: u8) -> Result<Option<(usize, usize)>, MalformedStream> {
        let Some(end) = self
            .buffer
            .iter()
            .take(COUNT_LINE_BYTES_MAX)
            .position(|byte| *byte == b'\n')
        else {
            return (self.buffer.len() < COUNT_LINE_BYTES_MAX)
                .then_some(None)
                .ok_or(MalformedStream);
        };
        let digits = self.buffer[..end]
            .strip_prefix(&[marker])
            .and_then(|rest| rest.strip_suffix(b"\r"));
        let count: Option<u32> = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        Ok(Some((count.ok_or(MalformedStream)? as usize, end + 1)))
    }

    fn words(&mut self) -> Result<Option<Vec<Bytes>>, MalformedStream> {
        while self.partial.1 == 0 {
            let Some((count, line)) = self.count(b'*')? else {
                return Ok(None);
            };
            self.buffer.advance(line);
            self.partial.1 = count;
        }
        while self.partial.1 > 0 {
            let Some((length, line)) = self
                .count(b'$')?
                .filter(|(length, line)| line + length + 2 <= self.buffer.len())
            else {
                return Ok(None);
            };
            self.partial.0.push(
                self.buffer
                    .split_to(line + length + 2)
                    .freeze()
                    .slice(line..line + length),
            );
            self.partial.1 -= 1;
        }
        Ok(Some(std::mem::take(&mut self.partial.0)))
    }
}
