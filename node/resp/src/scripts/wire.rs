//! The calls between the script caches of two nodes.
//!
//! A call is one byte, followed by its argument. The bytes differ from those of `bus::wire`.

use bytes::Bytes;

const FIND: u8 = 0x40;
const LOAD: u8 = 0x41;
const FLUSH: u8 = 0x42;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Asks for the source of the script with this SHA-1.
    Find(Bytes),
    /// Adds the script with this source.
    Load(Bytes),
    /// Removes all scripts.
    Flush,
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        let (kind, argument) = match self {
            Request::Find(sha) => (FIND, &sha[..]),
            Request::Load(source) => (LOAD, &source[..]),
            Request::Flush => (FLUSH, &[][..]),
        };
        [&[kind], argument].concat().into()
    }

    /// Returns `None` if `message` is no call about scripts.
    pub(crate) fn decode(message: &Bytes) -> Option<Request> {
        match message[..] {
            [FIND, ..] => Some(Request::Find(message.slice(1..))),
            [LOAD, ..] => Some(Request::Load(message.slice(1..))),
            [FLUSH] => Some(Request::Flush),
            _ => None,
        }
    }
}
