//! Defines the payloads of the builder's log entries.
//!
//! The first byte is the kind of the entry. Numbers are big-endian, and have 8 bytes.
//!
//! | kind | meaning | rest of the payload |
//! |--:|---|---|
//! | 0 | a command | the encoded command |
//! | 1 | a command that needs no disk space | the encoded command |
//! | 2 | a mark, whose response is its log index | nothing |
//! | 3 | opens a session | nothing |
//! | 4 | closes a session | the session's ID (16 bytes) |
//! | 5 | a command of a session | the ID, `number`, `oldest`, and a payload of kind 0 or 1 |
//! | 6 | a block of an import | the export's ID (16 bytes), the block's number, and the block |
//! | 7 | deletes the group | nothing |
//!
//! Kinds 3 to 6 need feature level 1 (`roster.rs`), and kind 7 needs level 2.

use super::Error;
use super::export_format::{Block, ExportId};
use crate::types::EntryId;
use bytes::{Buf, BufMut, Bytes};

pub(super) const COMMAND: u8 = 0;
/// The kind byte records that a command needs no disk space, so that admission need not decode the command.
pub(super) const SHRINKING: u8 = 1;
const MARK: u8 = 2;
const OPEN: u8 = 3;
const CLOSE: u8 = 4;
const SEQUENCED: u8 = 5;
const IMPORT: u8 = 6;
const DELETE: u8 = 7;

/// The size of the fields that precede the command of a session.
pub(super) const SEQUENCE_BYTES: usize = 1 + 16 + 8 + 8;

/// The payload of a no-op entry whose response is its log index.
pub(super) const MARK_ENTRY: Bytes = Bytes::from_static(&[MARK]);
/// The payload of an entry that opens a session, and whose response is the session's ID.
pub(super) const OPEN_ENTRY: Bytes = Bytes::from_static(&[OPEN]);
/// The payload of an entry after which the group refuses all commands and queries.
pub(super) const DELETE_ENTRY: Bytes = Bytes::from_static(&[DELETE]);

/// The ID of a session, which is the term and the index of the entry that opened it. The index alone could
/// be used twice if a forced removal loses the end of the log.
pub(super) type SessionId = u128;

pub(super) fn session_id(opened: EntryId) -> SessionId {
    u128::from(opened.term.0) << 64 | u128::from(opened.index.0)
}

/// Returns the term in which a session was opened.
pub(super) fn session_term(session: SessionId) -> u64 {
    (session >> 64) as u64
}

/// The position of a command in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    pub(super) session: SessionId,
    /// The number of the command, starting at 0.
    pub(super) number: u64,
    /// The number of the oldest command whose answer the client still waits for.
    pub(super) oldest: u64,
}

impl Sequence {
    /// Appends the fields that precede the command's own payload.
    pub(super) fn write(self, out: &mut impl BufMut) {
        out.put_u8(SEQUENCED);
        out.put_u128(self.session);
        out.put_u64(self.number);
        out.put_u64(self.oldest);
    }
}

/// A parsed payload, whose command is still encoded.
#[derive(Debug)]
pub(super) enum Action<'a> {
    Command(&'a [u8]),
    Mark,
    OpenSession,
    CloseSession(SessionId),
    Sequenced(Sequence, &'a [u8]),
    Import(ExportId, u64, Block<'a>),
    Delete,
}

impl Action<'_> {
    #[inline]
    pub(super) fn parse(payload: &[u8]) -> Result<Action<'_>, Error> {
        Action::try_parse(payload)
            .ok_or_else(|| Error::Encoding("this version does not know the kind of the command".to_owned()))
    }

    #[inline]
    fn try_parse(payload: &[u8]) -> Option<Action<'_>> {
        let (&kind, mut rest) = payload.split_first()?;
        match kind {
            COMMAND | SHRINKING => Some(Action::Command(rest)),
            MARK if rest.is_empty() => Some(Action::Mark),
            OPEN if rest.is_empty() => Some(Action::OpenSession),
            DELETE if rest.is_empty() => Some(Action::Delete),
            CLOSE => Some(Action::CloseSession(u128::from_be_bytes(rest.try_into().ok()?))),
            SEQUENCED => {
                let sequence = Sequence {
                    session: rest.try_get_u128().ok()?,
                    number: rest.try_get_u64().ok()?,
                    oldest: rest.try_get_u64().ok()?,
                };
                let [COMMAND | SHRINKING, command @ ..] = rest else {
                    return None;
                };
                Some(Action::Sequenced(sequence, command))
            }
            IMPORT => {
                let export = rest.try_get_u128().ok()?;
                let number = rest.try_get_u64().ok()?;
                Some(Action::Import(export, number, Block::parse(rest)?))
            }
            _ => None,
        }
    }
}

pub(super) fn close_entry(session: SessionId) -> Bytes {
    [&[CLOSE], &session.to_be_bytes()[..]].concat().into()
}

pub(super) fn import_entry(export: ExportId, number: u64, block: &[u8]) -> Bytes {
    [&[IMPORT], &export.to_be_bytes()[..], &number.to_be_bytes(), block]
        .concat()
        .into()
}

/// Returns the first byte of the payload of a command.
pub(super) fn command_kind(shrinks: bool) -> u8 {
    if shrinks { SHRINKING } else { COMMAND }
}

/// Returns the bytes by which applying `payload` may grow the state.
pub(super) fn growth(payload: &[u8]) -> u64 {
    let grows = match payload.first() {
        Some(&SEQUENCED) => payload.get(SEQUENCE_BYTES) == Some(&COMMAND),
        kind => matches!(kind, Some(&(COMMAND | IMPORT))),
    };
    if grows { payload.len() as u64 } else { 0 }
}
