//! The messages on a TCP connection, or on a channel of a shared one. Each has a length of four bytes, followed
//! by a value in postcard's format.

use crate::multiplexer::{Channel, ChannelOutput};
use bench_driver::Totals;
use bench_openraft::Types;
use openraft::raft::VoteRequest;
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc::UnboundedReceiver;

/// The largest number of ready messages that share one system call.
pub const MESSAGES_PER_WRITE: usize = 32;
const LENGTH_BYTES: usize = 4;
/// The least free space in the buffer before a read.
const READ_BYTES: usize = 64 << 10;

/// The first message on a connection, which follows the number of its group.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Any number of append requests follow, and their responses return in the same order.
    Appends,
    Vote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, Totals),
}

/// Appends the encoding of `value` to `buffer`.
pub fn encode(value: &impl Serialize, buffer: &mut Vec<u8>) {
    postcard::to_extend(value, buffer).expect("the value can be encoded");
}

pub struct Connection {
    pub reader: Reader,
    pub writer: Writer,
}

impl Connection {
    pub fn new(stream: TcpStream) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        let (input, output) = stream.into_split();
        Ok(Connection::of(Input::Socket(input), Output::Socket(output)))
    }

    pub fn on_channel(channel: Channel) -> Connection {
        Connection::of(Input::Channel(channel.input), Output::Channel(channel.output))
    }

    fn of(input: Input, output: Output) -> Connection {
        Connection {
            reader: Reader {
                input,
                buffer: Vec::new(),
                consumed: 0,
            },
            writer: Writer {
                output,
                buffer: Vec::new(),
            },
        }
    }
}

enum Input {
    Socket(OwnedReadHalf),
    Channel(UnboundedReceiver<Vec<u8>>),
}

enum Output {
    Socket(OwnedWriteHalf),
    Channel(ChannelOutput),
}

pub struct Reader {
    input: Input,
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that are already decoded.
    consumed: usize,
}

impl Reader {
    /// Returns the next message. Dropping the future loses no data.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        loop {
            if let Some((length, rest)) = self.buffer[self.consumed..].split_first_chunk::<LENGTH_BYTES>()
                && let Some(message) = rest.get(..u32::from_le_bytes(*length) as usize)
            {
                self.consumed += LENGTH_BYTES + message.len();
                return Ok(postcard::from_bytes(message).expect("the message can be decoded"));
            }
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            match &mut self.input {
                Input::Socket(socket) => {
                    self.buffer.reserve(READ_BYTES);
                    if socket.read_buf(&mut self.buffer).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                // A chunk holds whole messages, so the buffer is empty here.
                Input::Channel(chunks) => {
                    self.buffer = chunks.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
                }
            }
        }
    }
}

pub struct Writer {
    output: Output,
    buffer: Vec<u8>,
}

impl Writer {
    /// Adds `message` to the data that the next [`Writer::flush`] sends.
    pub fn push(&mut self, message: &impl Serialize) {
        let start = self.buffer.len() + LENGTH_BYTES;
        self.buffer.resize(start, 0);
        encode(message, &mut self.buffer);
        let length = (self.buffer.len() - start) as u32;
        self.buffer[start - LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        match &mut self.output {
            Output::Socket(socket) => socket.write_all(&self.buffer).await?,
            Output::Channel(channel) => channel.send(&self.buffer),
        }
        self.buffer.clear();
        Ok(())
    }
}
