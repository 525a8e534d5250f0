//! The interface through which an answer of the state machine becomes a reply.
//!
//! A client gets its reply as bytes from [`Reply`], and a script gets it as a value from
//! `value::ValueBuilder`. The conversion of answers is generic over both, so the two replies cannot differ.

use super::reply::{Protocol, Reply};
use flotilla_script::format_double;

/// A receiver of the elements of a reply, in the order that they have in the protocol.
pub(crate) trait ReplySink {
    /// Returns the protocol version whose types the reply must have.
    fn protocol(&self) -> Protocol;

    /// Writes the status `OK`.
    fn ok(&mut self);

    /// Writes a status.
    fn simple(&mut self, text: &str);

    /// Writes an error, whose text starts with its code. Line breaks are replaced with spaces.
    fn error(&mut self, text: impl AsRef<[u8]>);

    /// Writes an integer.
    fn integer(&mut self, number: i64);

    /// Writes an integer that does not fit into an `i64`. It is a bulk string in RESP2, and a big number in RESP3.
    fn unsigned(&mut self, number: u64);

    /// Writes a floating-point number, which is a bulk string in RESP2.
    fn float(&mut self, number: f64);

    /// Writes a bulk string.
    fn bulk(&mut self, bytes: &[u8]);

    /// Writes the null that stands for a missing value.
    fn null(&mut self);

    /// Writes the null that stands for a missing array.
    fn null_array(&mut self);

    /// Begins an array. The caller must then write `length` elements.
    fn array(&mut self, length: usize);

    /// Begins a set, which is an array in RESP2. The caller must then write `length` elements.
    fn set(&mut self, length: usize);

    /// Begins a map, which is a flat array in RESP2. The caller must then write `length` pairs.
    fn map(&mut self, length: usize);
}

impl ReplySink for Reply<'_> {
    fn protocol(&self) -> Protocol {
        self.protocol
    }

    fn ok(&mut self) {
        Reply::ok(self);
    }

    fn simple(&mut self, text: &str) {
        Reply::simple(self, text);
    }

    fn error(&mut self, text: impl AsRef<[u8]>) {
        Reply::error(self, text);
    }

    fn integer(&mut self, number: i64) {
        Reply::integer(self, number);
    }

    fn unsigned(&mut self, number: u64) {
        let digits = number.to_string();
        match ReplySink::protocol(self) {
            Protocol::Two => Reply::bulk(self, digits.as_bytes()),
            Protocol::Three => self.text_line(b'(', digits.as_bytes()),
        }
    }

    fn float(&mut self, number: f64) {
        self.double(&format_double(number));
    }

    fn bulk(&mut self, bytes: &[u8]) {
        Reply::bulk(self, bytes);
    }

    fn null(&mut self) {
        Reply::null(self);
    }

    fn null_array(&mut self) {
        Reply::null_array(self);
    }

    fn array(&mut self, length: usize) {
        Reply::array(self, length);
    }

    fn set(&mut self, length: usize) {
        Reply::set(self, length);
    }

    fn map(&mut self, length: usize) {
        Reply::map(self, length);
    }
}
