//! Takes batches of commands from the spool, and computes the effect of each.

use super::dialect::{Meaning, may_differ, meaning};
use super::parser::{CommandParser, SourceCommand};
use super::replay::{self, TimedWrite};
use super::segments::SegmentReader;
use super::spool::{Redo, Spool};
use super::{functions, restore};
use crate::import::Settings;
use crate::rows::RowClient;
use bytes::Bytes;
use flotilla_backup::{Error, ErrorKind, Result};
use std::collections::{BTreeSet, VecDeque};

/// The number and the size of the commands at which a batch is full.
const BATCH_COMMANDS_MAX: usize = 8192;
const BATCH_BYTES: u64 = 8 << 20;

/// The number of keys with dropped conditions that are remembered for the comparison.
const CONDITIONAL_KEYS_MAX: usize = 10_000;

/// The function that returns the encoded write for a Redis command in a database, or the reason why the
/// command is not one.
pub type Translation = Box<dyn FnMut(u16, &[Bytes]) -> Result<Bytes, String>>;

/// Returns the name and the first argument of a command, which is usually its key.
pub(super) fn describe(command: &SourceCommand) -> String {
    // The first argument of MSETEX is the number of its keys, each of which precedes a value. SWAPDB has two databases.
    let name = &command.words[0];
    let last = if name.eq_ignore_ascii_case(b"msetex") || name.eq_ignore_ascii_case(b"swapdb") {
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

/// The stored commands of one shard after a checkpoint.
pub(super) struct CommandQueue {
    reader: SegmentReader,
    pub(super) parser: CommandParser,
}

impl CommandQueue {
    pub(super) fn open(spool: &Spool, offset: u64) -> Result<CommandQueue> {
        Ok(CommandQueue {
            reader: SegmentReader::open(spool, offset)?,
            parser: CommandParser::default(),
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

/// The result of a batch, which the cluster has not seen yet.
pub(super) struct BatchEffect {
    /// The offset after the last command, and the database that is selected there.
    pub(super) end: u64,
    pub(super) selected: u16,
    pub(super) applied_writes: u64,
    /// A description of each command that was left out.
    pub(super) skipped: Vec<String>,
    pub(super) redo: Redo,
}

/// Divides commands into batches, and runs them.
pub(super) struct BatchRunner {
    settings: Settings,
    translate: Translation,
    /// Whether the source has several shards, each of which has only some keys of a database.
    pub(super) is_sharded: bool,
    /// Whether the follower has a source, from which it can copy all keys again.
    has_source: bool,
    /// The number of commands to take next. It shrinks while batches need too much memory.
    batch_commands: usize,
    /// The first keys since the start of this process whose writes may have had another effect in the source, each with its
    /// database there.
    pub(super) conditional_keys: BTreeSet<(u16, Bytes)>,
}

impl BatchRunner {
    pub(super) fn new(settings: Settings, translate: Translation, has_source: bool) -> BatchRunner {
        BatchRunner {
            settings,
            translate,
            is_sharded: false,
            has_source,
            batch_commands: BATCH_COMMANDS_MAX,
            conditional_keys: BTreeSet::new(),
        }
    }

    /// Removes a batch from `commands`, which must not be empty, and returns its effect. The database
    /// `selected` applies to the first command. This blocks the thread.
    pub(super) fn advance(
        &mut self,
        commands: &mut VecDeque<SourceCommand>,
        selected: u16,
        client: &RowClient,
    ) -> Result<BatchEffect> {
        let (mut batch, result) = loop {
            let batch = self.plan(commands, selected)?;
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
        let skipped: Vec<_> = batch
            .failures
            .iter()
            .map(|(at, error)| format!("`{}`: {error}", describe(&commands[*at])))
            .collect();
        if let Some(first) = skipped.first().filter(|_| !self.settings.skips_unsupported) {
            let hint = "the keys stay fenced; raise a limit if that is the cause, or repeat the command with \
                        --skip-unsupported, or give up with --abort";
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("cannot apply the source's command {first}"),
            )
            .with_hint(hint));
        }
        let end = commands[batch.commands - 1].end;
        commands.drain(..batch.commands);
        Ok(BatchEffect {
            end,
            selected: batch.selected,
            applied_writes: applied as u64,
            skipped,
            redo: batch
                .clear
                .or(result.install.map(|install| Redo::Install(install.into())))
                .unwrap_or_default(),
        })
    }

    fn plan(&mut self, commands: &VecDeque<SourceCommand>, selected: u16) -> Result<Batch> {
        let mut batch = Batch {
            selected,
            ..Batch::default()
        };
        for (at, command) in commands.iter().take(self.batch_commands).enumerate() {
            let meaning = match meaning(&command.words, batch.selected, &self.settings) {
                Meaning::Clear(_) if self.is_sharded => Meaning::CopyAgain,
                other => other,
            };
            match meaning {
                _ if batch.clear.is_some() => break,
                Meaning::Nothing => {}
                Meaning::Select(database) => batch.selected = database,
                Meaning::CopyAgain if !self.has_source => {
                    batch
                        .failures
                        .push((at, "its effect can only be copied from the source".to_owned()));
                }
                Meaning::CopyAgain if at > 0 => break,
                Meaning::CopyAgain => {
                    let message = format!("the source has run `{}`", describe(command));
                    return Err(Error::outdated_copy(message));
                }
                Meaning::Clear(_) if !batch.writes.is_empty() => break,
                Meaning::Clear(database) => batch.clear = Some(Redo::Clear(database)),
                Meaning::Unsupported(reason) => batch.failures.push((at, reason.to_owned())),
                Meaning::Write(database, words) => match self.writes_for(database, &words) {
                    Ok(writes) => {
                        for write in writes {
                            batch.writes.push((write, command.time_ms));
                            batch.origins.push(at);
                        }
                        if self.conditional_keys.len() < CONDITIONAL_KEYS_MAX
                            && may_differ(&command.words, &words)
                        {
                            // A slice would keep the whole buffer of its command alive.
                            let name = Bytes::copy_from_slice(&words[1]);
                            self.conditional_keys.insert((batch.selected, name));
                        }
                    }
                    Err(error) => batch.failures.push((at, error)),
                },
            }
            batch.commands += 1;
        }
        Ok(batch)
    }

    /// Returns the encoded writes for the command `words` in the cluster's `database`.
    fn writes_for(&mut self, database: u16, words: &[Bytes]) -> Result<Vec<Bytes>, String> {
        let is = |name: &[u8]| words[0].eq_ignore_ascii_case(name);
        if is(b"function") {
            functions::translate(self.settings.tenant, words)
        } else if is(b"restore") {
            Ok(vec![restore::translate(&self.settings, database, words)?])
        } else {
            Ok(vec![(self.translate)(database, words)?])
        }
    }
}
