//! The messages that carry Redis commands and their reply.
//!
//! On the wire, the reply is one more variant of a [`Response`](super::Response). It is a tree whose elements
//! follow each other in the order of the Redis protocol, so a node can write it without building the tree.

use super::{Slice, Unreadable, VERSION, reader, writer};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The start of a payload with a reply: the version, and the number after that of a span's response.
const REPLIED: [u8; 2] = [VERSION, 28];

/// One Redis command, or the commands of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commands<'a> {
    /// The name and the arguments of each command.
    #[serde(borrow)]
    pub commands: Vec<Vec<Slice<'a>>>,
    /// Whether the commands run as they would between MULTI and EXEC. Otherwise there must be exactly one.
    pub is_transaction: bool,
    /// Whether the node must reject a command that may write. The client can then repeat the request.
    pub is_read_only: bool,
}

impl<'a> Commands<'a> {
    /// Returns the first key of each command, and all declared keys of a script.
    ///
    /// The client has no table of commands, so it may take another argument for a key. It uses the keys only
    /// to choose a connection and to order its writes.
    pub(crate) fn leading_keys(&self) -> impl Iterator<Item = Slice<'a>> {
        self.commands.iter().flat_map(|command| {
            let (first, count) = place_of_keys(command).unwrap_or_default();
            command.iter().copied().skip(first).take(count)
        })
    }
}

/// Returns `true` if `command` is a form of EVAL or of FCALL.
pub(crate) fn is_script(command: &[Slice<'_>]) -> bool {
    let starts_with = |prefix: &[u8]| {
        let start = command.first().and_then(|name| name.0.get(..prefix.len()));
        start.is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    starts_with(b"eval") || starts_with(b"fcall")
}

/// Returns the index of a command's first key, and the number of keys that are known to start there.
fn place_of_keys(command: &[Slice<'_>]) -> Option<(usize, usize)> {
    if is_script(command) {
        return Some((3, str::from_utf8(command.get(2)?.0).ok()?.parse().ok()?));
    }
    let first = match &command.first()?.0.to_ascii_lowercase()[..] {
        b"xread" | b"xreadgroup" => {
            let is_marker = |word: &Slice<'_>| word.0.eq_ignore_ascii_case(b"streams");
            command.iter().position(is_marker)? + 1
        }
        // A subcommand, an operation or the number of keys comes first.
        b"bitop" | b"lmpop" | b"memory" | b"msetex" | b"object" | b"sintercard" | b"xgroup" | b"xinfo"
        | b"zdiff" | b"zinter" | b"zintercard" | b"zmpop" | b"zunion" => 2,
        _ => 1,
    };
    Some((first, 1))
}

/// One element of the tree of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplyElement<'a> {
    /// A missing value or array.
    Nil,
    /// An integer.
    Integer(i64),
    /// A string of any bytes.
    Bytes(#[serde(borrow)] Slice<'a>),
    /// A status, such as `OK`.
    Status(Slice<'a>),
    /// An error, whose text starts with its code.
    Error(Slice<'a>),
    /// The bits of a floating-point number (IEEE 754, binary64).
    Double(u64),
    /// A truth value.
    Boolean(bool),
    /// An array or a set. This number of trees follows.
    Array(u32),
    /// A map. This number of pairs of trees follows.
    Map(u32),
}

/// The encoder of a response with a reply.
pub struct ReplyWriter(BytesMut);

impl Default for ReplyWriter {
    fn default() -> ReplyWriter {
        ReplyWriter(BytesMut::from(&REPLIED[..]))
    }
}

impl ReplyWriter {
    /// Appends the next element.
    pub fn push(&mut self, element: ReplyElement<'_>) {
        writer::write(&element, &mut self.0);
    }

    /// Returns the payload, without a frame header.
    pub fn finish(self) -> Bytes {
        self.0.freeze()
    }
}

/// The decoder of a response with a reply. It holds the bytes that are not read yet.
pub(crate) struct ReplyReader<'a>(&'a [u8]);

impl<'a> ReplyReader<'a> {
    /// Returns the decoder for `payload`, or `None` if that holds another response, such as a rejection.
    pub(crate) fn open(payload: &'a [u8]) -> Option<ReplyReader<'a>> {
        payload.strip_prefix(&REPLIED).map(ReplyReader)
    }

    /// Decodes the next element.
    pub(crate) fn element(&mut self) -> Result<ReplyElement<'a>, Unreadable> {
        reader::read_next(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_is_found_behind_options_and_counts() {
        for (line, expected) in [
            ("HSET h f v", &["h"][..]),
            ("xgroup CREATE s g $", &["s"]),
            ("ZUNION 2 a b", &["a"]),
            ("XREAD COUNT 1 STREAMS s 0", &["s"]),
            ("EVALSHA digest 2 a b argument", &["a", "b"]),
            ("EVAL source 0 argument", &[]),
            ("fcall_ro name 1 a argument", &["a"]),
            ("EVAL source many", &[]),
            ("DBSIZE", &[]),
        ] {
            let commands = Commands {
                commands: vec![line.split(' ').map(|word| Slice(word.as_bytes())).collect()],
                is_transaction: false,
                is_read_only: false,
            };
            let keys = commands.leading_keys().map(|key| str::from_utf8(key.0).unwrap());
            assert_eq!(keys.collect::<Vec<_>>(), expected, "{line}");
        }
    }
}
