//! Takes batches of commands from the spool, and computes the checkpoint that follows each.

use super::dialect::{Meaning, meaning};
use super::parser::{CommandParser, SourceCommand};
use super::replay::{self, TimedWrite};
use super::segments::SegmentReader;
use super::spool::{Checkpoint, Redo, Spool};
use crate::import::Settings;
use crate::rows::RowClient;
use crate::{Error, ErrorKind, Result};
use bytes::Bytes;

/// The number and the size of the commands at which a batch is full.
const BATCH_COMMANDS_MAX: usize = 8192;
const BATCH_BYTES: u64 = 8 << 20;

/// The function that returns the encoded write for a Redis command in a database, or `None` if it writes
/// nothing, or the error that a client would get.
pub type Translation = Box<dyn FnMut(u16, &[Bytes]) -> Result<Option<Bytes>, String>>;

/// Returns the name and the first argument of a command, which is usually its key.
pub(super) fn describe(command: &SourceCommand) -> String {
    // The first argument of MSETEX is the number of its keys, each of which precedes a value.
    let last = if command.words[0].eq_ignore_ascii_case(b"msetex") {
        3
    } else {
        2
    };
    let words = command
        .words
        .iter()
        .take(last)
        .map(|word| word[..word.len().min(100)].escape_ascii().to_string());
    words.collect::<Vec<_>>().join(" ")
}

/// The commands after a checkpoint.
pub(super) struct CommandQueue {
    reader: SegmentReader,
    pub(super) parser: CommandParser,
    /// The number of commands to take next. It shrinks while batches need too much memory.
    batch_commands: usize,
}

/// The first commands of a queue, before they have run.
#[derive(Default)]
struct Batch {
    commands: usize,
    selected: u16,
    /// The deletion of databases, if that is the only write.
    clear: Option<Redo>,
    writes: Vec<TimedWrite>,
    /// The index of the command of each write.
    origins: Vec<usize>,
    /// The index and the error of each command that cannot be applied.
    failures: Vec<(usize, String)>,
}

impl CommandQueue {
    pub(super) fn open(spool: &Spool, offset: u64) -> Result<CommandQueue> {
        Ok(CommandQueue {
            reader: SegmentReader::open(spool, offset)?,
            parser: CommandParser::default(),
            batch_commands: BATCH_COMMANDS_MAX,
        })
    }

    /// Reads enough for a batch, but not beyond the offset `stored`. Returns `true` if the queue has a
    /// command.
    pub(super) fn fill(&mut self, stored: u64) -> Result<bool> {
        while self.reader.position < stored && !self.is_full() {
            let (time_ms, bytes) = self.reader.next()?;
            let end = self.reader.position;
            let malformed = |_| {
                Error::new(
                    ErrorKind::Damaged,
                    format!("the source's commands are malformed before offset {end}"),
                )
                .with_hint("check that no proxy lies before the source, and begin again")
            };
            self.parser.push(&bytes, end, time_ms).map_err(malformed)?;
        }
        Ok(!self.parser.commands.is_empty())
    }

    fn is_full(&self) -> bool {
        let commands = &self.parser.commands;
        commands.len() >= BATCH_COMMANDS_MAX
            || commands
                .front()
                .is_some_and(|first| self.reader.position - first.end >= BATCH_BYTES)
    }

    /// Removes a batch from the queue, which must not be empty, and makes `checkpoint` describe the state
    /// after it. Returns a description of each skipped command. This blocks the thread.
    pub(super) fn advance(
        &mut self,
        checkpoint: &mut Checkpoint,
        settings: &Settings,
        translate: &mut Translation,
        client: &RowClient,
    ) -> Result<Vec<String>> {
        let (mut batch, result) = loop {
            let batch = self.plan(checkpoint.selected, settings, translate);
            match replay::run(client, &batch.writes)? {
                Some(result) => break (batch, result),
                None => self.batch_commands = batch.commands.div_ceil(8),
            }
        };
        self.batch_commands = BATCH_COMMANDS_MAX.min(self.batch_commands + self.batch_commands.div_ceil(2));
        let applied = batch.writes.len() - result.failures.len() + usize::from(batch.clear.is_some());
        batch.failures.extend(
            result
                .failures
                .into_iter()
                .map(|(at, error)| (batch.origins[at], error)),
        );
        batch.failures.sort();
        let commands = &mut self.parser.commands;
        let skipped: Vec<_> = batch
            .failures
            .iter()
            .map(|(at, error)| format!("`{}`: {error}", describe(&commands[*at])))
            .collect();
        if let Some(first) = skipped.first().filter(|_| !settings.skips_unsupported) {
            let hint = "the keys stay fenced; raise a limit if that is the cause, or repeat the command with \
                        --skip-unsupported, or give up with --abort";
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("cannot apply the source's command {first}"),
            )
            .with_hint(hint));
        }
        checkpoint.offset = commands[batch.commands - 1].end;
        checkpoint.selected = batch.selected;
        checkpoint.applied_writes += applied as u64;
        checkpoint.skipped_writes += skipped.len() as u64;
        checkpoint.redo = batch
            .clear
            .or(result.install.map(|install| Redo::Install(install.into())))
            .unwrap_or_default();
        commands.drain(..batch.commands);
        Ok(skipped)
    }

    fn plan(&self, selected: u16, settings: &Settings, translate: &mut Translation) -> Batch {
        let mut batch = Batch {
            selected,
            ..Batch::default()
        };
        for (at, command) in self.parser.commands.iter().take(self.batch_commands).enumerate() {
            match meaning(&command.words, batch.selected, settings) {
                _ if batch.clear.is_some() => break,
                Meaning::Nothing => {}
                Meaning::Select(database) => batch.selected = database,
                Meaning::Clear(_) if !batch.writes.is_empty() => break,
                Meaning::Clear(database) => batch.clear = Some(Redo::Clear(database)),
                Meaning::Unsupported(reason) => batch.failures.push((at, reason.to_owned())),
                Meaning::Write(database, words) => match translate(database, &words) {
                    Ok(Some(write)) => {
                        batch.writes.push((write, command.time_ms));
                        batch.origins.push(at);
                    }
                    Ok(None) => {}
                    Err(error) => batch.failures.push((at, error)),
                },
            }
            batch.commands += 1;
        }
        batch
    }
}
