//! The fuzz target for the stream and the replies of a source, and for the files of a spool.

use super::parser::CommandParser;
use super::spool::{self, Checkpoint, Redo};
use super::{dialect, segments};
use crate::import::Settings;
use crate::source;

/// Decodes `bytes` as commands, as a reply, as a frame and as a checkpoint. Returns `true` if they are one of
/// these.
///
/// # Panics
///
/// Panics if the commands depend on the portions in which the bytes arrive.
pub fn spool(bytes: &[u8]) -> bool {
    let parse = |portion: usize| {
        let mut parser = CommandParser::default();
        let mut end = 0;
        let outcome = bytes.chunks(portion).try_for_each(|bytes| {
            end += bytes.len() as u64;
            parser.push(bytes, end, 0)
        });
        outcome.map(|()| parser.commands)
    };
    let commands = parse(usize::MAX);
    assert_eq!(commands, parse(3));
    for command in commands.iter().flatten() {
        dialect::meaning(&command.words, 0, &Settings::default());
    }
    let is_reply = source::decode_reply(bytes);
    commands.is_ok_and(|commands| !commands.is_empty())
        || is_reply
        || matches!(segments::read_frame(&mut &bytes[..]), Ok(Some(_)))
        || Checkpoint::decode(bytes).is_some()
}

/// Returns valid inputs for [`spool()`].
pub fn spool_seeds() -> Vec<Vec<u8>> {
    let command = |text: &str| {
        let words: Vec<_> = text
            .split(' ')
            .map(|word| format!("${}\r\n{word}\r\n", word.len()))
            .collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    };
    let commands = [
        "SELECT 1",
        "MULTI",
        "XADD k MAXLEN = 5 LIMIT 9 1-1 a b",
        "SET k v IFEQ w",
        "EXEC",
    ]
    .map(command);
    let checkpoint = Checkpoint {
        redo: Redo::Clear(Some(1)),
        ..Checkpoint::default()
    };
    vec![
        commands.concat().into(),
        segments::encode_frame(7, b"*1"),
        spool::encode(&checkpoint),
        b"*2\r\n$1\r\n0\r\n*3\r\n:-1\r\n$-1\r\n-ERR no\r\n".to_vec(),
        b"a ::1:7000@17000,one myself,master - 0 0 1 connected 0-99 200 [5->-b]\n".to_vec(),
    ]
}
