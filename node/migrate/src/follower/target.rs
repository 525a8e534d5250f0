//! The fenced keys that a follower writes, with the checkpoint that describes them.

use super::batch::{BatchEffect, BatchRunner};
use super::parser::SourceCommand;
use super::segments;
use super::spool::{CHECKPOINT, Checkpoint, Phase, Redo, Spool};
use crate::import::Settings;
use crate::mirror::{INSTALL_STEPS, Mirror};
use crate::source::DumpedValue;
use bytes::Bytes;
use flotilla_backup::Result;
use flotilla_backup::cut::Cluster;
use flotilla_backup::target::now_ms;
use flotilla_kv::Command;
use std::collections::VecDeque;
use tokio::task::block_in_place;

/// The state of one key of the source, with its database and its name. A key that does not exist has no
/// value.
pub(super) type KeyState = (u16, Bytes, Option<DumpedValue>);

/// The cluster's side of a follower.
pub(super) struct FencedTarget {
    pub(super) cluster: Cluster,
    pub(super) spool: Spool,
    pub(super) settings: Settings,
    pub(super) checkpoint: Checkpoint,
    pub(super) mirror: Mirror,
    pub(super) runner: BatchRunner,
    /// The function that shows a warning to the operator.
    pub(super) warn: fn(&str),
}

impl FencedTarget {
    /// Saves the checkpoint with this `phase`, and with new steps for the changes that follow.
    pub(super) fn save(&mut self, phase: Phase) -> Result<()> {
        self.checkpoint.phase = phase;
        self.checkpoint.step += INSTALL_STEPS;
        self.spool.save(CHECKPOINT, &self.checkpoint)
    }

    /// Saves the checkpoint, and then sends its changes.
    pub(super) async fn commit(&mut self) -> Result<()> {
        self.save(Phase::Following)?;
        match &self.checkpoint.redo {
            Redo::Nothing => {}
            Redo::CopyAgain(_) => return Ok(()),
            Redo::Clear(database) => self.mirror.flush(self.checkpoint.step, *database).await?,
            Redo::Install(encoded) => {
                let Ok(Command::Install(install)) = Command::decode(encoded) else {
                    return Err(self.spool.damaged(CHECKPOINT));
                };
                self.mirror.install(self.checkpoint.step, install.changes).await?;
            }
        }
        self.checkpoint.redo = Redo::Nothing;
        Ok(())
    }

    /// Runs one batch of `commands`, and adds it to the checkpoint. Returns the offset after it, and the
    /// database that is selected there.
    fn run(&mut self, commands: &mut VecDeque<SourceCommand>, selected: u16) -> Result<(u64, u16)> {
        let effect: BatchEffect =
            block_in_place(|| self.runner.advance(commands, selected, &self.mirror.rows))?;
        for command in &effect.skipped {
            (self.warn)(&format!("skipped the command {command}"));
        }
        self.checkpoint.applied_writes += effect.applied_writes;
        self.checkpoint.skipped_writes += effect.skipped.len() as u64;
        self.checkpoint.redo = effect.redo;
        Ok((effect.end, effect.selected))
    }

    /// Applies one batch of `commands`, which continue the stream with this `index`.
    pub(super) async fn apply(&mut self, index: usize, commands: &mut VecDeque<SourceCommand>) -> Result<()> {
        let selected = self.checkpoint.streams[index].selected;
        let (end, selected) = self.run(commands, selected)?;
        self.checkpoint.streams[index].offset = end;
        self.checkpoint.streams[index].selected = selected;
        self.commit().await?;
        segments::remove_before(&self.spool.shard(index), end)
    }

    /// Replaces keys with their `states` in the source. They pass through the checkpoint as commands do, so a
    /// crash never leaves a collection incomplete.
    pub(super) async fn overwrite(&mut self, states: Vec<KeyState>) -> Result<()> {
        let mut commands = VecDeque::new();
        let mut push = |words: Vec<Bytes>| {
            commands.push_back(SourceCommand {
                words,
                end: 0,
                time_ms: now_ms(),
            });
        };
        for (database, name, value) in states {
            push(vec!["SELECT".into(), database.to_string().into()]);
            // A value that is skipped must not leave an older one behind.
            if database == flotilla_kv::database::HIDDEN {
                push(vec!["FUNCTION".into(), "FLUSH".into()]);
            } else if value.is_none() || self.settings.skips_unsupported {
                push(vec!["DEL".into(), name.clone()]);
            }
            if let Some(DumpedValue { payload, deadline }) = value {
                let deadline = deadline.map_or(0, |deadline| deadline.max(1)).to_string();
                push(vec![
                    "RESTORE".into(),
                    name,
                    deadline.into(),
                    payload,
                    "ABSTTL".into(),
                ]);
            }
        }
        let mut selected = 0;
        while !commands.is_empty() {
            selected = self.run(&mut commands, selected)?.1;
            self.commit().await?;
        }
        Ok(())
    }
}
