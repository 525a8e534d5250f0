//! The commands with which a replica gets a snapshot and the stream of later commands.

use super::cannot;
use super::connection::{SILENCE_MAX, SourceConnection, is_transient};
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::Write;

const AFTER_A_GAP: &str = "if it still has its keys, begin again with --replace and a new --spool, and raise its \
    repl-backlog-size unless it has restarted or failed over; otherwise keep the copy with \
    `flotilla import finish --force`";

/// A point in the stream of commands of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamPosition {
    /// The replication ID, which names the history that the offset belongs to.
    pub(crate) history: String,
    /// The number of bytes before the point.
    pub(crate) offset: u64,
}

impl SourceConnection {
    /// Returns the end of the server's stream, or `None` unless it is a primary that has one. A replica may
    /// lag, and its stream does not begin with a SELECT.
    pub(super) fn primary_position(&mut self) -> Result<Option<StreamPosition>> {
        let info = self.info("replication")?;
        let offset = info
            .number("master_repl_offset")
            .filter(|_| info.text("role") == "master");
        Ok(offset.map(|offset| StreamPosition {
            history: info.text("master_replid").to_owned(),
            offset,
        }))
    }

    /// Returns the end of the server's stream. Fails unless it is a primary.
    pub(crate) fn stream_end(&mut self) -> Result<StreamPosition> {
        self.primary_position()?.ok_or_else(|| {
            Error::new(
                ErrorKind::Conflict,
                format!("the source {} is not a primary", self.name),
            )
            .with_hint("stop the follower, and repeat its command with the URL of the new primary")
        })
    }

    /// Returns the last position that the server has of its present history, and of the one before a failover or a
    /// restart. A server that has loaded an old snapshot has that history only up to the offset of the snapshot.
    pub(crate) fn history_ends(&mut self) -> Result<[StreamPosition; 2]> {
        let info = self.info("replication")?;
        let present = StreamPosition {
            history: info.text("master_replid").to_owned(),
            offset: info.number("master_repl_offset").unwrap_or(0),
        };
        let earlier = StreamPosition {
            history: info.text("master_replid2").to_owned(),
            // The field names the first byte that the server lacks.
            offset: info.number("second_repl_offset").unwrap_or(0).saturating_sub(1),
        };
        Ok([present, earlier])
    }

    /// Sends PSYNC, and returns the line of its reply. No port is announced, so Sentinel never promotes this
    /// replica.
    fn synchronize(&mut self, history: &str, first_byte: &str) -> Result<String> {
        // Valkey sends some types only to a replica of its own version. Redis rejects that option, which is
        // harmless.
        for option in ["REPLCONF capa eof capa psync2", "REPLCONF version 9.0.0"] {
            self.send(&option.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
            self.line()?;
        }
        self.start_guard()?;
        self.send(&[b"PSYNC", history.as_bytes(), first_byte.as_bytes()])?;
        self.line()
    }

    /// Keeps the link alive, whose stream is stored up to the offset `stored`.
    ///
    /// The source never learns that offset. FAILOVER promotes the first replica that has acknowledged the end
    /// of the stream, and with a follower as its primary, no server would accept writes. WAIT would count the
    /// follower as a copy that survives a failover.
    pub(crate) fn acknowledge(&mut self, stored: u64) -> Result<()> {
        if let Some(guard) = &self.guard {
            guard.set_stored(stored);
            if guard.harm.get().is_some() {
                // The guard has closed this direction, but the last writes may still arrive.
                return Ok(());
            }
        }
        // A stream without any command ends at 0, and no command is as short as one byte.
        let offset: &[u8] = if stored == 0 { b"1" } else { b"0" };
        self.send(&[b"REPLCONF", b"ACK", offset])
    }

    /// Continues the stream at `position`, and returns its present history, which changes after a failover.
    pub(crate) fn resume(&mut self, position: &StreamPosition) -> Result<String> {
        if let Some(harm) = self.harm_of_links(1)? {
            return Err(self.withdrawn(harm));
        }
        let line = self.synchronize(&position.history, &(position.offset + 1).to_string())?;
        if let Some(error) = line.strip_prefix('-') {
            return Err(self.refused(b"PSYNC", error));
        }
        let mut words = line.split(' ');
        match words.next() {
            Some("+CONTINUE") => Ok(words.next().unwrap_or(&position.history).to_owned()),
            Some("+FULLRESYNC") => {
                let message = format!(
                    "the source {} no longer has the writes after offset {}",
                    self.name, position.offset
                );
                Err(Error::new(ErrorKind::Conflict, message).with_hint(AFTER_A_GAP))
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Requests a snapshot, and returns the position at which the stream continues after it. Returns `None`
    /// if the server is a replica, or hides or forbids PSYNC.
    pub(super) fn request_snapshot(&mut self) -> Result<Option<StreamPosition>> {
        if self.primary_position()?.is_none() {
            return Ok(None);
        }
        let line = self.synchronize("?", "-1")?;
        match line.strip_prefix('-') {
            Some(error) if is_transient(error) => return Err(self.refused(b"PSYNC", error)),
            Some(_) => return Ok(None),
            None => {}
        }
        let position = match line.split(' ').collect::<Vec<_>>()[..] {
            [_, history, offset] => offset.parse().ok().map(|offset| StreamPosition {
                history: history.to_owned(),
                offset,
            }),
            _ => None,
        };
        position.map(Some).ok_or_else(|| self.unexpected())
    }

    /// Writes the snapshot that was requested to `file`.
    pub(crate) fn receive_snapshot(&mut self, file: &mut File, progress: &Progress) -> Result<()> {
        let header = self.line()?;
        // A snapshot either has a length, or ends with a random mark. Nothing follows the mark until it is
        // acknowledged.
        let mark = header.strip_prefix("$EOF:").unwrap_or_default().as_bytes();
        let length: Option<u64> = header.strip_prefix('$').and_then(|length| length.parse().ok());
        let mut left = length
            .or((!mark.is_empty()).then_some(u64::MAX))
            .ok_or_else(|| self.unexpected())?;
        // Other shards may be sending their snapshots too.
        progress.set_total(progress.total().unwrap_or(0).saturating_add(length.unwrap_or(0)));
        let mut tail = Vec::new();
        while left > 0 && (mark.is_empty() || tail != mark) {
            if !self.has_input(SILENCE_MAX)? {
                return Err(self.lost("the source is silent"));
            }
            let count = self.take_input(left, &mut tail);
            let written = file.write_all(tail.drain(..tail.len().saturating_sub(mark.len())).as_slice());
            written.map_err(|error| cannot("store the snapshot", &error))?;
            progress.add(count, 0);
            left -= count;
        }
        Ok(())
    }
}
