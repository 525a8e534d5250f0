//! Encodes and decodes the requests and responses that a transport carries.
//!
//! ```text
//!   message  = "MRN" version:u8 crc32:u32 id:u64 (request | response)
//!   request  = from:u64 session:u64 kind:u8 fields
//!   response = kind:u8 fields
//! ```
//!
//! Integers are little-endian. Bytes and texts have a `u32` length in front, and a list has a `u64` count.
//! Fields are in the order of their declaration. The checksum covers everything after it. A response repeats
//! the random ID of its request, so a transport that mixes up responses causes only a retry. Decoded bytes
//! share the message's buffer.

use super::limits::{
    BULK_PIECES_MAX, BULK_STREAMS_MAX, INTRODUCTION_BYTES_MAX, REQUEST_BYTES_MAX, TEXT_BYTES_MAX,
};
use crate::bulk::{BULK_ANSWER_BYTES_MAX, BULK_HEADER_BYTES_MAX, BULK_PIECE_BYTES_MAX};
use crate::parts::Rejection;
use crate::types::NodeId;
use bytes::{Buf, Bytes};

const MAGIC: &[u8] = b"MRN";
const VERSION: u8 = 1;
/// The size of the magic, the version and the checksum.
const PREFIX_BYTES: usize = 8;
const TRUNCATED: &str = "the message is truncated";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) id: u64,
    pub(super) from: NodeId,
    /// The token of the session, or 0 in a handshake.
    pub(super) session: u64,
    pub(super) body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Hello(Hello),
    /// The sender has permanently rejected the process that welcomed it.
    Reject(String),
    Ping,
    /// The bytes of a stream from an offset on.
    Batch(Channel, u64, Bytes),
    /// Acknowledges the replies stream up to an offset, and asks for the bytes after it.
    Poll(u64),
    Bulk(BulkId, Step),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) cluster: String,
    pub(super) to: NodeId,
    /// The number of the dialed link in its process, which reveals a delayed handshake of an earlier link.
    pub(super) attempt: u64,
    pub(super) process: Process,
}

/// The identity of one run of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    /// A random number, which also differs between two processes that run on copies of one disk.
    pub(super) id: u64,
    pub(super) introduction: Bytes,
}

/// One of the streams that flow from a link to its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Channel {
    Control,
    Entries,
    Calls,
}

/// The identity of a bulk stream. A stream replaces those with lower numbers in the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BulkId {
    pub(super) slot: u8,
    pub(super) number: u64,
}

/// A step of a bulk stream. `Begin` is step 0, and `Pieces` and `Finish` carry their step's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Begin(Bytes),
    Pieces(u64, Vec<Bytes>),
    Finish(u64),
    /// Asks again for the result of the step with this number.
    Wait(u64),
    Cancel,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// The handshake or the session is refused.
    Refused(Rejection),
    /// The token of the new session, and the process that holds it.
    Welcome(u64, Process),
    Done,
    /// The bytes of the replies stream from the requested offset on. They are empty if no reply is waiting.
    Replies(Bytes),
    /// The bulk receiver has not completed the step yet.
    Busy,
    BulkTaken(Bytes),
    BulkRefused(String),
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        let writer = Writer::new(self.id).u64(self.from.0).u64(self.session);
        let writer = match &self.body {
            Body::Hello(hello) => {
                let writer = writer.u8(0).text(&hello.cluster).u64(hello.to.0);
                writer.u64(hello.attempt).process(&hello.process)
            }
            Body::Reject(words) => writer.u8(1).text(words),
            Body::Ping => writer.u8(2),
            Body::Batch(channel, offset, bytes) => writer.u8(3).u8(*channel as u8).u64(*offset).bytes(bytes),
            Body::Poll(offset) => writer.u8(4).u64(*offset),
            Body::Bulk(id, step) => writer.u8(5).u8(id.slot).u64(id.number).step(step),
        };
        writer.finish()
    }

    pub(super) fn decode(message: Bytes) -> Result<Request, String> {
        let mut reader = Reader::new(message)?;
        let id = reader.u64()?;
        let from = NodeId(reader.u64()?);
        let session = reader.u64()?;
        let body = match reader.u8()? {
            0 => Body::Hello(Hello {
                cluster: reader.text()?,
                to: NodeId(reader.u64()?),
                attempt: reader.u64()?,
                process: reader.process()?,
            }),
            1 => Body::Reject(reader.text()?),
            2 => Body::Ping,
            3 => Body::Batch(reader.channel()?, reader.u64()?, reader.bytes(REQUEST_BYTES_MAX)?),
            4 => Body::Poll(reader.u64()?),
            5 => Body::Bulk(reader.bulk_id()?, reader.step()?),
            kind => return Err(format!("unknown kind of request: {kind}")),
        };
        reader.finish(Request {
            id,
            from,
            session,
            body,
        })
    }
}

impl Response {
    /// Creates a refusal after which the sender may try again.
    pub(super) fn refused(words: impl Into<String>) -> Response {
        Response::Refused(Rejection {
            words: words.into(),
            is_final: false,
        })
    }

    /// Returns the reason for ending a link that got this response instead of the one that it expected.
    pub(super) fn into_reason(self) -> String {
        match self {
            Response::Refused(rejection) => rejection.words,
            _ => "the response does not match the kind of its request".to_owned(),
        }
    }

    /// Encodes this response to the request with the ID `id`.
    pub(super) fn encode(&self, id: u64) -> Bytes {
        let writer = Writer::new(id);
        let writer = match self {
            Response::Refused(rejection) => writer.u8(0).text(&rejection.words).u8(rejection.is_final.into()),
            Response::Welcome(session, process) => writer.u8(1).u64(*session).process(process),
            Response::Done => writer.u8(2),
            Response::Replies(bytes) => writer.u8(3).bytes(bytes),
            Response::Busy => writer.u8(4),
            Response::BulkTaken(answer) => writer.u8(5).bytes(answer),
            Response::BulkRefused(words) => writer.u8(6).text(words),
        };
        writer.finish()
    }

    /// Decodes a response, and returns it with the ID of its request.
    pub(super) fn decode(message: Bytes) -> Result<(u64, Response), String> {
        let mut reader = Reader::new(message)?;
        let id = reader.u64()?;
        let response = match reader.u8()? {
            0 => Response::Refused(Rejection {
                words: reader.text()?,
                is_final: reader.u8()? == 1,
            }),
            1 => Response::Welcome(reader.u64()?, reader.process()?),
            2 => Response::Done,
            3 => Response::Replies(reader.bytes(REQUEST_BYTES_MAX)?),
            4 => Response::Busy,
            5 => Response::BulkTaken(reader.bytes(BULK_ANSWER_BYTES_MAX)?),
            6 => Response::BulkRefused(reader.text()?),
            kind => return Err(format!("unknown kind of response: {kind}")),
        };
        reader.finish((id, response))
    }
}

struct Writer(Vec<u8>);

impl Writer {
    fn new(id: u64) -> Writer {
        Writer([MAGIC, &[VERSION], &[0; 4]].concat()).u64(id)
    }

    fn raw(mut self, bytes: &[u8]) -> Writer {
        self.0.extend_from_slice(bytes);
        self
    }

    fn u8(self, value: u8) -> Writer {
        self.raw(&[value])
    }

    fn u64(self, value: u64) -> Writer {
        self.raw(&value.to_le_bytes())
    }

    fn bytes(self, bytes: &[u8]) -> Writer {
        self.raw(&(bytes.len() as u32).to_le_bytes()).raw(bytes)
    }

    /// Writes as many whole characters of `text` as a reader accepts.
    fn text(self, text: &str) -> Writer {
        let end = (0..=text.len().min(TEXT_BYTES_MAX)).rfind(|end| text.is_char_boundary(*end));
        self.bytes(&text.as_bytes()[..end.unwrap_or(0)])
    }

    fn process(self, process: &Process) -> Writer {
        self.u64(process.id).bytes(&process.introduction)
    }

    fn step(self, step: &Step) -> Writer {
        match step {
            Step::Begin(header) => self.u8(0).bytes(header),
            Step::Pieces(number, pieces) => {
                let writer = self.u8(1).u64(*number).u64(pieces.len() as u64);
                pieces.iter().fold(writer, |writer, piece| writer.bytes(piece))
            }
            Step::Finish(number) => self.u8(2).u64(*number),
            Step::Wait(number) => self.u8(3).u64(*number),
            Step::Cancel => self.u8(4),
        }
    }

    fn finish(mut self) -> Bytes {
        let checksum = crc32fast::hash(&self.0[PREFIX_BYTES..]);
        self.0[PREFIX_BYTES - 4..PREFIX_BYTES].copy_from_slice(&checksum.to_le_bytes());
        self.0.into()
    }
}

struct Reader(Bytes);

impl Reader {
    fn new(mut message: Bytes) -> Result<Reader, String> {
        let size = message.len();
        if size > REQUEST_BYTES_MAX {
            return Err(format!(
                "message too large: {size} bytes, but the limit is {REQUEST_BYTES_MAX}"
            ));
        }
        if size < PREFIX_BYTES || message.split_to(MAGIC.len()) != MAGIC {
            return Err("the message does not come from a CustomNetwork".to_owned());
        }
        let version = message.get_u8();
        if version != VERSION {
            return Err(format!(
                "the message has format {version}, but only {VERSION} is supported"
            ));
        }
        if message.get_u32_le() != crc32fast::hash(&message) {
            return Err("the message was changed in transit: its checksum is wrong".to_owned());
        }
        Ok(Reader(message))
    }

    fn u8(&mut self) -> Result<u8, String> {
        self.0.try_get_u8().map_err(|_| TRUNCATED.to_owned())
    }

    fn u64(&mut self) -> Result<u64, String> {
        self.0.try_get_u64_le().map_err(|_| TRUNCATED.to_owned())
    }

    fn bytes(&mut self, most: usize) -> Result<Bytes, String> {
        match self.0.try_get_u32_le().map_err(|_| TRUNCATED)? as usize {
            size if size > most => Err(format!("field too large: {size} bytes, but the limit is {most}")),
            size if size > self.0.len() => Err(TRUNCATED.to_owned()),
            size => Ok(self.0.split_to(size)),
        }
    }

    fn text(&mut self) -> Result<String, String> {
        String::from_utf8(self.bytes(TEXT_BYTES_MAX)?.to_vec()).map_err(|_| "a text is not UTF-8".to_owned())
    }

    fn process(&mut self) -> Result<Process, String> {
        Ok(Process {
            id: self.u64()?,
            introduction: self.bytes(INTRODUCTION_BYTES_MAX)?,
        })
    }

    fn channel(&mut self) -> Result<Channel, String> {
        match self.u8()? {
            0 => Ok(Channel::Control),
            1 => Ok(Channel::Entries),
            2 => Ok(Channel::Calls),
            channel => Err(format!("unknown channel: {channel}")),
        }
    }

    fn bulk_id(&mut self) -> Result<BulkId, String> {
        match self.u8()? {
            slot if usize::from(slot) < BULK_STREAMS_MAX => Ok(BulkId {
                slot,
                number: self.u64()?,
            }),
            slot => Err(format!("unknown bulk slot: {slot}")),
        }
    }

    fn step(&mut self) -> Result<Step, String> {
        match self.u8()? {
            0 => Ok(Step::Begin(self.bytes(BULK_HEADER_BYTES_MAX)?)),
            1 => Ok(Step::Pieces(self.u64()?, self.pieces()?)),
            2 => Ok(Step::Finish(self.u64()?)),
            3 => Ok(Step::Wait(self.u64()?)),
            4 => Ok(Step::Cancel),
            kind => Err(format!("unknown kind of bulk step: {kind}")),
        }
    }

    fn pieces(&mut self) -> Result<Vec<Bytes>, String> {
        match usize::try_from(self.u64()?).unwrap_or(usize::MAX) {
            count @ ..=BULK_PIECES_MAX => (0..count).map(|_| self.bytes(BULK_PIECE_BYTES_MAX)).collect(),
            count => Err(format!(
                "too many pieces: {count}, but the limit is {BULK_PIECES_MAX}"
            )),
        }
    }

    fn finish<T>(self, decoded: T) -> Result<T, String> {
        match self.0.len() {
            0 => Ok(decoded),
            extra => Err(format!("the message has {extra} extra bytes")),
        }
    }
}
