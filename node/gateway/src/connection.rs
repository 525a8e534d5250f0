//! Serves one TCP connection of a Redis client.
//!
//! One task reads from the socket, advances the `Session`, and writes all replies that are ready in one
//! batch. Answers from ranges arrive on other threads, through `answers.rs`.
//!
//! `port.rs` accepts the connections.

mod answers;
mod blocked;
mod departure;
pub(crate) mod detached;
mod invalidator;
mod joined;
mod pipeline;
pub(crate) mod port;
mod round;
pub(crate) mod session;
mod slot;
pub(crate) mod stream;
mod window;

use crate::clients::client::Client;
use crate::connection::departure::DISMISSED_WRITE_TIMEOUT;
use crate::connection::session::Session;
use crate::connection::stream::Stream;
use crate::limits::{GATHERED_REPLY_BYTES_MAX, GATHERED_REPLY_DELAY_MAX, STALL_TIMEOUT};
use crate::node::Node;
use answers::AnswerQueue;
use multiraft::Outcome;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

/// The number of reads after which a connection yields its thread. A read that is answered at once waits for
/// nothing, so a long pipeline of them would otherwise delay the other connections. Each KiB of its value counts
/// as another read.
const READS_PER_YIELD: usize = 1024;
/// The number of reads after which a connection waits for its next turn while several users share the node.
/// Every command then counts as a read.
const READS_PER_TURN: usize = 64;
/// The number of bytes that a client must send for an upload to count as progressing.
const UPLOAD_PROGRESS_BYTES: usize = 1024;

/// Enables TCP keepalive with the defaults of Redis. Probes start after five minutes of silence, and the
/// connection is closed after five more. Without keepalive, a client whose machine or network has failed
/// would count towards the connection limit forever.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(300))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(100))?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    Ok(())
}

/// Serves one client until it disconnects, the node disconnects it, or the node shuts down.
pub(crate) async fn run(node: Arc<Node>, client: Arc<Client>, stream: Stream) {
    let address = client.address;
    if let Err(error) = keep_alive(stream.socket()) {
        tracing::debug!(%address, %error, "cannot enable TCP keepalive, so a failure of this Redis client's machine will not be detected");
    }
    let counters = node.options.counters.clone();
    let arrived = Arc::new(AnswerQueue::new(client.clone(), stream.plain_socket(), counters));
    let session = Session::new(node.clone(), client, stream.certificate.clone(), arrived.clone());
    let now = Instant::now();
    let mut connection = Connection {
        node,
        stream,
        session,
        arrived,
        taken: Vec::new(),
        active: now,
        progressed: now,
        answered: now,
        uploaded: now,
        uploaded_bytes: 0,
        departing_since: None,
    };
    match connection.serve().await {
        Ok(()) => connection.stream.close().await,
        Err(error) => {
            connection.on_broken();
            tracing::debug!(%address, %error, "the connection to a Redis client was closed");
        }
    }
}

struct Connection {
    node: Arc<Node>,
    stream: Stream,
    session: Session,
    arrived: Arc<AnswerQueue>,
    /// A spare buffer that is swapped with the queue in `arrived`, so that both keep their allocations.
    taken: Vec<(u64, Outcome)>,
    /// The time at which the client last sent data.
    active: Instant,
    /// The last time at which the client read some output, or at which no output was pending.
    progressed: Instant,
    /// The time at which an answer to one of the connection's requests last arrived.
    answered: Instant,
    /// The time from which the client's silence in an upload counts, and the bytes that it has sent since.
    uploaded: Instant,
    uploaded_bytes: usize,
    /// The time at which the connection noticed that the node stops or has dismissed the client.
    departing_since: Option<Instant>,
}

impl Connection {
    async fn serve(&mut self) -> io::Result<()> {
        self.session.reads_left = READS_PER_YIELD;
        loop {
            self.advance();
            self.session.note_activity(self.active.max(self.answered));
            let gathers_until = self.gathers_until();
            if !self.holds_replies() && gathers_until.is_none() {
                self.write()?;
            }
            if self.session.is_evicted() {
                let client = self.session.address();
                let unread = self.session.out.len();
                tracing::warn!(%client, unread, "disconnected a Redis client that holds large replies or commands, because the memory for clients is full: raise limits.client_bytes if this client is not at fault");
            }
            if self.session.is_aborted() {
                return Err(ErrorKind::ConnectionAborted.into());
            }
            if self.session.is_finished() && !self.stream.has_unsent() {
                return Ok(());
            }
            if self.session.reads_left == 0 {
                self.yield_thread().await;
                continue;
            }
            self.wait(gathers_until).await?;
            // Waiting for readiness never yields to other tasks while the client keeps sending.
            if self.session.is_transferring_long_value() {
                tokio::task::yield_now().await;
            } else {
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Returns the time until which the replies wait for those of the same pipeline, if they do. A write to the socket costs
    /// more than a command, and a pipeline across ranges would need one for each round.
    fn gathers_until(&self) -> Option<Instant> {
        let may_wait = self.session.has_partial_replies()
            && (1..GATHERED_REPLY_BYTES_MAX).contains(&self.session.out.len())
            && self.departing_since.is_none();
        let until = self.progressed + GATHERED_REPLY_DELAY_MAX;
        (may_wait && Instant::now() < until).then_some(until)
    }

    /// Lets other connections run, and then permits further reads.
    async fn yield_thread(&mut self) {
        self.session.note_yield();
        let link = &self.session.user_link;
        if link.is_node_shared() {
            link.user().wait_for_turn().await;
            self.session.reads_left = READS_PER_TURN;
        } else {
            tokio::task::yield_now().await;
            self.session.reads_left = READS_PER_YIELD;
        }
    }

    /// Passes the queued answers to the session and advances it, until no more answers are queued.
    fn advance(&mut self) {
        loop {
            if let Some(reply) = self.arrived.take(&mut self.taken) {
                self.session.restore_reply(reply);
            }
            if !self.taken.is_empty() {
                self.answered = Instant::now();
            }
            for (number, outcome) in self.taken.drain(..) {
                self.session.on_answer(number, outcome);
            }
            self.session.advance();
            if self.arrived.is_empty() {
                return;
            }
        }
    }

    /// Writes as much output as the socket accepts without blocking. If that empties the buffer, advances the
    /// session, because it may have been waiting for space.
    fn write(&mut self) -> io::Result<()> {
        while !self.session.out.is_empty() {
            match self.stream.try_write(&self.session.out) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.session.note_sent(written);
                    self.progressed = Instant::now();
                    // The client may have waited for this reply before it continues its transaction.
                    self.uploaded = self.progressed;
                    self.node
                        .options
                        .counters
                        .bytes_out
                        .fetch_add(written as u64, Ordering::Relaxed);
                    if self.session.out.is_empty() {
                        self.advance();
                    } else if self.session.is_transferring_long_value() {
                        // The socket of a fast client may never be full, and the other connections need the thread.
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        match self.stream.try_flush() {
            Ok(()) => self.progressed = Instant::now(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns `true` if some replies have not reached the socket yet.
    fn has_output(&self) -> bool {
        !self.session.out.is_empty() || self.stream.has_unsent()
    }

    /// Waits until the socket is readable or writable, an answer arrives, the users change, the delay of a failed
    /// login ends, the node shuts down, the client times out, or gathered replies are due.
    async fn wait(&mut self, gathers_until: Option<Instant>) -> io::Result<()> {
        if self.depart() {
            return Ok(());
        }
        let began = Instant::now();
        // A departing connection holds its replies back until its client has stopped sending.
        if self.departing_since.is_none()
            && let Some(reply) = self.session.lend_reply()
        {
            self.arrived.lend(reply);
        }
        self.session.publish_activity(self.active);
        let deadline = self.deadline();
        let delay = [
            self.session.delayed_until(),
            self.next_departure_step(),
            gathers_until,
        ];
        let delay = delay.into_iter().flatten().min();
        let upload_due = self.session.awaits_upload();
        let upload_due = upload_due.then(|| self.uploaded + self.session.upload_timeout());
        let takes_input = self.session.takes_input();
        let writes = self.has_output() && !self.holds_replies() && gathers_until.is_none();
        tokio::select! {
            () = self.arrived.client.wake.notified() => {
                self.session.prefetch();
                Ok(())
            }
            ready = self.stream.readable(), if takes_input => {
                self.session.prefetch();
                ready?;
                let now = Instant::now();
                if self.node.pulse.follows_pause(now) {
                    self.dismiss_if_gone().await?;
                }
                self.read(now, now - began)
            }
            ready = self.stream.socket().writable(), if writes => ready,
            // Without a read or a write, a client that has reset its connection would keep its memory and its turn.
            ready = self.stream.socket().ready(Interest::ERROR), if !takes_input => {
                ready.and(Err(ErrorKind::ConnectionReset.into()))
            }
            () = expired(delay), if delay.is_some() => Ok(()),
            () = expired(upload_due), if upload_due.is_some() => self.check_upload(),
            () = expired(deadline) => Err(self.too_late()),
        }
    }

    /// Fails if the client has stopped in the middle of a large upload while memory is tight. Each such connection does
    /// this for itself, so any number of them are closed together.
    fn check_upload(&mut self) -> io::Result<()> {
        // Input that waits in the socket shows that the node has not read it, and not that the client has stalled.
        if !self.node.options.memory.is_tight() || self.stream.has_input() {
            self.uploaded = Instant::now();
            return Ok(());
        }
        let error = self.too_late();
        self.session.leave_turn_stalled();
        Err(error)
    }

    /// Reads from the socket, which has become readable at `now` after the connection has `waited` for it.
    fn read(&mut self, now: Instant, waited: Duration) -> io::Result<()> {
        let room = self.session.prepare_read();
        if room == 0 {
            return Ok(());
        }
        match self.stream.try_read(&mut self.session.input, room) {
            Ok(0) => {
                self.on_end_of_input(waited);
                Ok(())
            }
            Ok(read) => {
                self.active = now;
                self.uploaded_bytes += read;
                if self.uploaded_bytes >= UPLOAD_PROGRESS_BYTES || !self.session.awaits_upload() {
                    self.uploaded = now;
                    self.uploaded_bytes = 0;
                }
                self.session.note_received(read);
                self.node
                    .options
                    .counters
                    .bytes_in
                    .fetch_add(read as u64, Ordering::Relaxed);
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the error for a client that timed out. Logs a warning if the client has unread replies,
    /// because it cannot be sent an error that explains the disconnection.
    fn too_late(&self) -> io::Error {
        let unread = self.session.out.len();
        let input = self.session.input.len();
        if self.has_output() {
            let client = self.session.address();
            let seconds = self.progressed.elapsed().as_secs();
            tracing::warn!(%client, seconds, unread, input, "disconnected a Redis client that does not read its replies");
        } else if self.session.turn_deadline().is_some() || self.session.awaits_upload() {
            let client = self.session.address();
            tracing::warn!(%client, input, "disconnected a Redis client that does not finish a large command or transaction, because the memory for clients (limits.client_bytes) is short");
        }
        ErrorKind::TimedOut.into()
    }

    /// Returns the earliest deadline among the write timeout, the authentication timeout and the end of a turn.
    fn deadline(&self) -> Option<Instant> {
        let options = &self.node.options;
        let patience = if self.arrived.client.is_dismissed() {
            self.progressed + DISMISSED_WRITE_TIMEOUT
        } else if self.session.is_stalled() {
            // The connection has stopped reading, and its client may still be writing a long pipeline. The
            // timeout restarts whenever the client sends or reads data, or one of its requests is answered.
            let last = self.answered.max(self.active).max(self.progressed);
            last + options.write_timeout.min(STALL_TIMEOUT)
        } else {
            self.progressed + options.write_timeout
        };
        let slow = (self.has_output() && !self.holds_replies()).then_some(patience);
        let unauthenticated = self.session.login_deadline();
        [slow, unauthenticated, self.session.turn_deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

async fn expired(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RespOptions;
    use crate::testing::{Gateway, MemoryService};
    use std::io::{Read, Write};

    fn wait_until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !condition() {
            assert!(Instant::now() < deadline, "the condition never holds");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_connection_that_neither_reads_nor_writes_ends_when_its_client_resets_it() {
        let service = Arc::new(MemoryService::new(&[]));
        let options = RespOptions::default();
        let counters = options.counters.clone();
        let gateway = Gateway::start(service.clone(), options).unwrap();
        service.hold();
        let mut client = std::net::TcpStream::connect(gateway.address).unwrap();
        // The gateway reads nothing after QUIT, whose reply waits for that of GET.
        client.write_all(b"GET k\r\nQUIT\r\n").unwrap();
        wait_until(|| !service.held().is_empty());
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
        drop(client);
        wait_until(|| counters.connections_open.load(Ordering::Relaxed) == 0);
    }

    #[test]
    fn a_reply_waits_for_the_later_rounds_of_its_pipeline_but_not_for_long() {
        let service = Arc::new(MemoryService::new(&[b"m"]));
        let gateway = Gateway::start(service.clone(), RespOptions::default()).unwrap();
        service.hold();
        let mut client = std::net::TcpStream::connect(gateway.address).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let began = Instant::now();
        client.write_all(b"INCR a\r\nINCR z\r\n").unwrap();
        wait_until(|| !service.held().is_empty());
        service.release(0);
        let mut reply = [0; 4];
        client.read_exact(&mut reply).unwrap();
        assert_eq!(&reply, b":1\r\n");
        let waited = began.elapsed();
        wait_until(|| !service.held().is_empty());
        service.release(0);
        assert!(waited >= GATHERED_REPLY_DELAY_MAX);
    }

    #[tokio::test]
    async fn tcp_keepalive_detects_vanished_clients() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(!rustix::net::sockopt::socket_keepalive(&client).unwrap());
        keep_alive(&client).unwrap();
        assert!(rustix::net::sockopt::socket_keepalive(&client).unwrap());
    }
}
