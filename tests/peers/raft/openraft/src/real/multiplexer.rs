//! One TCP connection that carries the channels of many groups.
//!
//! Each chunk on the socket has the number of its channel and its length. An empty chunk closes one direction of
//! its channel. The chunks of all groups that are ready together share one system call. The buffers need no
//! limit of their own, because each link limits its requests in flight.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

const READ_BYTES: usize = 256 << 10;

/// One end of a shared connection.
#[derive(Default)]
pub struct Multiplexer {
    /// The chunks that the next system call sends.
    output: Mutex<Vec<u8>>,
    has_output: Notify,
    /// The channels that the other end has not closed.
    inputs: Mutex<HashMap<u64, UnboundedSender<Vec<u8>>>>,
    next_channel: AtomicU64,
}

/// Both directions of one channel.
pub struct Channel {
    pub input: UnboundedReceiver<Vec<u8>>,
    pub output: ChannelOutput,
}

/// The sending direction of a channel. Dropping it closes that direction.
pub struct ChannelOutput {
    id: u64,
    multiplexer: Arc<Multiplexer>,
}

impl Multiplexer {
    /// Starts the tasks that serve `stream`, and calls `accept` for each channel that the other end opens. Only
    /// one end of a connection may open channels.
    pub fn start(
        stream: TcpStream,
        accept: impl Fn(Channel) + Send + 'static,
    ) -> io::Result<Arc<Multiplexer>> {
        stream.set_nodelay(true)?;
        let (input, output) = stream.into_split();
        let multiplexer = Arc::new(Multiplexer::default());
        tokio::spawn(Arc::clone(&multiplexer).read_chunks(input, accept));
        tokio::spawn(Arc::clone(&multiplexer).write_chunks(output));
        Ok(multiplexer)
    }

    /// Returns a new channel, of which the other end learns from its first chunk.
    pub fn open(self: &Arc<Self>) -> Channel {
        self.add_channel(self.next_channel.fetch_add(1, Ordering::Relaxed))
    }

    fn add_channel(self: &Arc<Self>, id: u64) -> Channel {
        let (sender, input) = mpsc::unbounded_channel();
        self.inputs.lock().expect("no task panics").insert(id, sender);
        let multiplexer = Arc::clone(self);
        let output = ChannelOutput { id, multiplexer };
        Channel { input, output }
    }

    async fn read_chunks(self: Arc<Self>, input: OwnedReadHalf, accept: impl Fn(Channel)) -> io::Result<()> {
        let mut input = BufReader::with_capacity(READ_BYTES, input);
        loop {
            let id = input.read_u64_le().await?;
            let mut chunk = vec![0; input.read_u32_le().await? as usize];
            input.read_exact(&mut chunk).await?;
            let mut inputs = self.inputs.lock().expect("no task panics");
            if chunk.is_empty() {
                inputs.remove(&id);
                continue;
            }
            if !inputs.contains_key(&id) {
                drop(inputs);
                accept(self.add_channel(id));
                inputs = self.inputs.lock().expect("no task panics");
            }
            // This end may have dropped the channel already, for example after a rejected append.
            let _ = inputs[&id].send(chunk);
        }
    }

    async fn write_chunks(self: Arc<Self>, mut output: OwnedWriteHalf) -> io::Result<()> {
        let mut chunks = Vec::new();
        loop {
            self.has_output.notified().await;
            // Let the other groups that are ready add their chunks first.
            tokio::task::yield_now().await;
            std::mem::swap(&mut chunks, &mut self.output.lock().expect("no task panics"));
            output.write_all(&chunks).await?;
            chunks.clear();
        }
    }
}

impl ChannelOutput {
    /// Queues `bytes` for the socket, without waiting.
    pub fn send(&self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.push_chunk(bytes);
        }
    }

    fn push_chunk(&self, bytes: &[u8]) {
        let mut output = self.multiplexer.output.lock().expect("no task panics");
        if output.is_empty() {
            self.multiplexer.has_output.notify_one();
        }
        output.extend(self.id.to_le_bytes());
        output.extend((bytes.len() as u32).to_le_bytes());
        output.extend_from_slice(bytes);
    }
}

impl Drop for ChannelOutput {
    fn drop(&mut self) {
        self.push_chunk(&[]);
    }
}
