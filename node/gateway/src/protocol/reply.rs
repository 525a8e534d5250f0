//! Encodes replies in RESP2 or RESP3.

use bytes::{BufMut, Bytes, BytesMut};
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use flotilla_kv::number::Text;
use std::borrow::Cow;
use std::time::Duration;

/// The protocol version that a connection uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// RESP2, which every connection starts with.
    #[default]
    Two,
    /// RESP3, which a client selects with `HELLO 3`.
    Three,
}

impl Protocol {
    /// Returns the bytes of the reply that `write` encodes in this protocol version.
    pub(crate) fn encode(self, write: impl FnOnce(&mut Reply<'_>)) -> Bytes {
        let mut out = BytesMut::new();
        write(&mut Reply::new(&mut out, self));
        out.freeze()
    }
}

/// An encoder that appends replies to a buffer.
pub(crate) struct Reply<'a> {
    /// The buffer to which replies are appended.
    pub(crate) out: &'a mut BytesMut,
    /// The protocol version in which replies are encoded.
    pub(crate) protocol: Protocol,
}

impl<'a> Reply<'a> {
    /// Returns an encoder that appends replies in `protocol` to `out`.
    pub(crate) fn new(out: &'a mut BytesMut, protocol: Protocol) -> Reply<'a> {
        Reply { out, protocol }
    }

    /// Writes the simple string `+text`.
    pub(crate) fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes the simple string `+OK`.
    pub(crate) fn ok(&mut self) {
        self.out.put_slice(b"+OK\r\n");
    }

    /// Writes the error `-text`. The text must start with its error code. Line breaks are replaced with
    /// spaces.
    pub(crate) fn error(&mut self, text: impl AsRef<[u8]>) {
        self.text_line(b'-', text.as_ref());
    }

    /// Writes a line that starts with `kind`. Line breaks in `text` are replaced with spaces.
    pub(crate) fn text_line(&mut self, kind: u8, text: &[u8]) {
        self.out.put_u8(kind);
        for &byte in text {
            self.out
                .put_u8(if matches!(byte, b'\r' | b'\n') { b' ' } else { byte });
        }
        self.out.put_slice(b"\r\n");
    }

    /// Writes the integer `:number`.
    pub(crate) fn integer(&mut self, number: i64) {
        self.line(b':', Text::of(number).as_bytes());
    }

    /// Writes a duration in seconds, as a double (`,`) in RESP3 and as a bulk string in RESP2.
    pub(crate) fn seconds(&mut self, duration: Duration) {
        self.double(&format!("{:.3}", duration.as_secs_f64()));
    }

    /// Writes the text of a floating-point number, as a double (`,`) in RESP3 and as a bulk string in RESP2.
    pub(crate) fn double(&mut self, text: &str) {
        match self.protocol {
            Protocol::Two => self.bulk(text.as_bytes()),
            Protocol::Three => self.line(b',', text.as_bytes()),
        }
    }

    /// Writes a bulk string, which is `$length` followed by the bytes.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.header(b'$', bytes.len());
        // Without room for its end, a long string would be copied again into a buffer of twice its size.
        if bytes.len() > WHOLE_BYTES_MAX {
            self.out.reserve(bytes.len() + 2);
        }
        self.out.put_slice(bytes);
        self.out.put_slice(b"\r\n");
    }

    /// Writes human-readable text, as a verbatim string (`=`) in RESP3 and as a bulk string in RESP2.
    pub(crate) fn verbatim(&mut self, text: &str) {
        self.verbatim_in(b"txt", text.as_bytes());
    }

    /// Writes text as `verbatim` does. `format` has three bytes.
    pub(crate) fn verbatim_in(&mut self, format: &[u8], text: &[u8]) {
        match self.protocol {
            Protocol::Two => self.bulk(text),
            Protocol::Three => {
                self.header(b'=', format.len() + 1 + text.len());
                self.out.put_slice(format);
                self.out.put_u8(b':');
                self.out.put_slice(text);
                self.out.put_slice(b"\r\n");
            }
        }
    }

    /// Writes the null reply that stands for a missing value.
    pub(crate) fn null(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Two => b"$-1\r\n",
            Protocol::Three => b"_\r\n",
        });
    }

    /// Writes the null reply that stands for a missing array.
    pub(crate) fn null_array(&mut self) {
        self.out.put_slice(match self.protocol {
            Protocol::Two => b"*-1\r\n",
            Protocol::Three => b"_\r\n",
        });
    }

    /// Writes the header of an array. The caller must then write `length` elements.
    pub(crate) fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// Writes the header of a push, which is an array in RESP2. The caller must then write `length` elements.
    pub(crate) fn push(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.header(b'*', length),
            Protocol::Three => self.header(b'>', length),
        }
    }

    /// Writes `texts` as an array of bulk strings.
    pub(crate) fn texts(&mut self, texts: &[&str]) {
        self.array(texts.len());
        texts.iter().for_each(|text| self.bulk(text.as_bytes()));
    }

    /// Writes `keys` as an array of bulk strings.
    pub(crate) fn keys<'k>(&mut self, keys: impl ExactSizeIterator<Item = &'k [u8]>) {
        self.array(keys.len());
        keys.for_each(|key| self.bulk(key));
    }

    /// Writes the header of a set, which is an array in RESP2. The caller must then write `length` elements.
    pub(crate) fn set(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.header(b'*', length),
            Protocol::Three => self.header(b'~', length),
        }
    }

    /// Writes the header of a map, which is a flat array in RESP2. The caller must then write `length` pairs.
    pub(crate) fn map(&mut self, length: usize) {
        match self.protocol {
            Protocol::Two => self.header(b'*', length * 2),
            Protocol::Three => self.header(b'%', length),
        }
    }

    /// Writes one entry of a map, whose value is a bulk string.
    pub(crate) fn field(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.bulk(name.as_bytes());
        self.bulk(value.as_ref());
    }

    /// Writes one entry of a map, whose value is an integer.
    pub(crate) fn integer_field(&mut self, name: &str, value: i64) {
        self.bulk(name.as_bytes());
        self.integer(value);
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

/// The error reply for a rejected command. The text starts with the error code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused(pub(crate) Cow<'static, [u8]>);

impl Refused {
    /// Returns an error that consists of `before`, the client's unescaped bytes `quoted`, and `after`.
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
