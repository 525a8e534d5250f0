//! Replies to bytes, in either version of the protocol.

use bytes::{BufMut, Bytes, BytesMut};
use flotilla_kv::number::Text;
use std::borrow::Cow;

/// The version of the protocol a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// RESP2: every client starts with it.
    #[default]
    Two,
    /// RESP3: after `HELLO 3`.
    Three,
}

/// Writes replies.
pub(crate) struct Reply<'a> {
    /// Where to.
    pub(crate) out: &'a mut BytesMut,
    /// In which version.
    pub(crate) protocol: Protocol,
}

impl Reply<'_> {
    /// `+text`
    pub(crate) fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// `+OK`
    pub(crate) fn ok(&mut self) {
        self.out.put_slice(b"+OK\r\n");
    }

    /// `-text`; the text starts with its code. Line breaks become spaces.
    pub(crate) fn error(&mut self, text: impl AsRef<[u8]>) {
        self.out.put_u8(b'-');
        for &byte in text.as_ref() {
            self.out
                .put_u8(if matches!(byte, b'\r' | b'\n') { b' ' } else { byte });
        }
        self.out.put_slice(b"\r\n");
    }

    /// `:number`
    pub(crate) fn integer(&mut self, number: i64) {
        self.line(b':', Text::of(number).as_bytes());
    }

    /// `$length` and the bytes.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.header(b'$', bytes.len());
        self.out.put_slice(bytes);
        self.out.put_slice(b"\r\n");
    }

    /// Text that RESP3 marks as readable (`=`), RESP2 does not.
    pub(crate) fn verbatim(&mut self, text: &str) {
        match self.protocol {
            Protocol::Two => self.bulk(text.as_bytes()),
            Protocol::Three => {
                self.header(b'=', text.len() + 4);
                self.out.put_slice(b"txt:");
                self.out.put_slice(text.as_bytes());
                self.out.put_slice(b"\r\n");
            }
        }
    }

    /// No value.
    pub(crate) fn null(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Two => b"$-1\r\n",
            Protocol::Three => b"_\r\n",
        });
    }

    /// No array.
    pub(crate) fn null_array(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Two => b"*-1\r\n",
            Protocol::Three => b"_\r\n",
        });
    }

    /// An array of this many replies follows.
    pub(crate) fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// An array of texts.
    pub(crate) fn texts(&mut self, texts: &[&str]) {
        self.array(texts.len());
        texts.iter().for_each(|text| self.bulk(text.as_bytes()));
    }

    /// An array of keys.
    pub(crate) fn keys(&mut self, keys: &[Bytes]) {
        self.array(keys.len());
        keys.iter().for_each(|key| self.bulk(key));
    }

    /// A set of this many replies follows.
    pub(crate) fn set(&mut self, length: usize) {
        self.header(
            if self.protocol == Protocol::Three {
                b'~'
            } else {
                b'*'
            },
            length,
        );
    }

    /// A map of this many pairs follows.
    pub(crate) fn map(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.header(b'*', length * 2),
            Protocol::Three => self.header(b'%', length),
        }
    }

    fn header(&mut self, kind: u8, length: usize) {
        let length = i64::try_from(length).expect("replies are limited");
        self.line(kind, Text::of(length).as_bytes());
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.put_u8(kind);
        self.out.put_slice(text);
        self.out.put_slice(b"\r\n");
    }
}

/// Why a command is not done: the text of the error reply, its code first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused(pub(crate) Cow<'static, [u8]>);

impl Refused {
    /// The client's bytes between two texts, as they are.
    pub(crate) fn quoting(before: &str, quoted: &[u8], after: &str) -> Refused {
        Refused([before.as_bytes(), quoted, after.as_bytes()].concat().into())
    }
}

impl From<&'static str> for Refused {
    fn from(text: &'static str) -> Refused {
        Refused(text.as_bytes().into())
    }
}

impl From<String> for Refused {
    fn from(text: String) -> Refused {
        Refused(text.into_bytes().into())
    }
}
