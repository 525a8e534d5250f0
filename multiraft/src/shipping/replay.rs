//! Remembers the latest pieces of an outgoing snapshot, so that those lost with a stream can be sent again.
//!
//! A store's reader cannot go back. A network reads at most [`BULK_AHEAD_BYTES_MAX`] ahead of the receiver,
//! so that many bytes include every piece that the receiver may lack.

use crate::bulk::BULK_AHEAD_BYTES_MAX;
use crate::resuming::Prefix;
use crate::snapshot::SnapshotReader;
use bytes::Bytes;
use std::collections::VecDeque;

/// The latest pieces of a snapshot, and the position of the current stream in them.
#[derive(Default)]
pub(super) struct Replay {
    /// Each piece, with the prefix that precedes it.
    pieces: VecDeque<(Prefix, Bytes)>,
    /// The number of pieces at the end of `pieces` that the current stream has yet to send.
    unsent: usize,
    /// Everything that the reader has returned.
    pub(super) read: Prefix,
    is_complete: bool,
}

impl Replay {
    /// Returns the next piece to send, or `None` at the end of the snapshot.
    pub(super) fn next(&mut self, reader: &mut dyn SnapshotReader) -> Result<Option<Bytes>, String> {
        if let Some((_, piece)) = self.pieces.get(self.pieces.len() - self.unsent) {
            self.unsent -= 1;
            return Ok(Some(piece.clone()));
        }
        let piece = if self.is_complete { None } else { reader.next()? };
        self.is_complete = piece.is_none();
        Ok(piece.inspect(|piece| self.remember(piece)))
    }

    fn remember(&mut self, piece: &Bytes) {
        let oldest = self.read.bytes.saturating_sub(BULK_AHEAD_BYTES_MAX as u64);
        while self
            .pieces
            .front()
            .is_some_and(|(before, _)| before.bytes < oldest)
        {
            self.pieces.pop_front();
        }
        self.pieces.push_back((self.read, piece.clone()));
        self.read.extend(piece);
    }

    /// Continues after `prefix`. Returns `false` if it is too old, or is not a prefix of this snapshot.
    pub(super) fn rewind(&mut self, prefix: Prefix) -> bool {
        let known = self.pieces.iter().map(|(before, _)| *before).chain([self.read]);
        let Some(unsent) = known.rev().position(|known| known == prefix) else {
            return false;
        };
        self.unsent = unsent;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::NoReader;

    #[test]
    fn only_a_recent_prefix_of_the_same_bytes_is_continued() {
        let mut replay = Replay::default();
        let prefixes = [0, 1, 2, 3].map(|byte| {
            let before = replay.read;
            replay.remember(&vec![byte; BULK_AHEAD_BYTES_MAX / 2].into());
            before
        });
        assert!(!replay.rewind(prefixes[0]));
        assert!(!replay.rewind(Prefix {
            checksum: 7,
            ..prefixes[2]
        }));
        assert!(replay.rewind(replay.read) && replay.rewind(prefixes[2]));
        let rest = std::iter::from_fn(|| replay.next(&mut NoReader).unwrap());
        assert_eq!(rest.map(|piece| piece[0]).collect::<Vec<_>>(), [2, 3]);
    }
}
