//! One TCP connection: one task that reads, lets the session work, and writes all replies that are ready at once.
//! Answers arrive on other threads: they are queued and wake the task once per batch.

mod group_order;
mod pipeline;
pub(crate) mod session;

use crate::connection::session::Session;
use crate::limits::{READ_BYTES, STALL_TIMEOUT};
use crate::node::{Client, Node};
use bytes::Buf;
use multiraft::{AnswerSink, Outcome};
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

/// The target of this module's log lines. Users name it in `log.level`, so it must not change.
const LOG_TARGET: &str = "flotilla::gateway::resp::connection";

/// Answers that wait for the connection's task.
#[derive(Default)]
struct Arrived {
    answers: Mutex<Vec<(u64, Outcome)>>,
    wake: Notify,
}

impl AnswerSink for Arrived {
    fn answer(&self, number: u64, outcome: Outcome) {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.push((number, outcome));
        let first = answers.len() == 1;
        drop(answers);
        if first {
            self.wake.notify_one();
        }
    }
}

/// As Redis does by default: a client whose machine or path is gone is asked for after five minutes, and let go after five more. Else it
/// would keep its place for ever.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(300))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(100))?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    Ok(())
}

/// Serves one client until it leaves, is thrown out, or the node stops.
pub(crate) async fn run(
    node: Arc<Node>,
    client: Arc<Client>,
    stream: TcpStream,
    shutdown: watch::Receiver<bool>,
) {
    let address = client.address;
    let _ = stream.set_nodelay(true);
    if let Err(error) = keep_alive(&stream) {
        tracing::debug!(target: LOG_TARGET, %address, %error, "a Redis client that vanishes will not be noticed");
    }
    let arrived = Arc::new(Arrived::default());
    let session = Session::new(node.clone(), client, arrived.clone());
    let now = Instant::now();
    let connection = Connection {
        node,
        stream,
        session,
        arrived,
        taken: Vec::new(),
        active: now,
        progressed: now,
        answered: now,
        accepted: now,
    };
    if let Err(error) = connection.serve(shutdown).await {
        tracing::debug!(target: LOG_TARGET, %address, %error, "a Redis client's connection ended");
    }
}

struct Connection {
    node: Arc<Node>,
    stream: TcpStream,
    session: Session,
    arrived: Arc<Arrived>,
    /// Swapped with the arrived, so that neither allocates anew.
    taken: Vec<(u64, Outcome)>,
    /// When input last arrived.
    active: Instant,
    /// When the client last took output, or there was none to take.
    progressed: Instant,
    /// When the last answers to its commands came.
    answered: Instant,
    accepted: Instant,
}

impl Connection {
    async fn serve(mut self, mut shutdown: watch::Receiver<bool>) -> io::Result<()> {
        loop {
            self.advance();
            self.write()?;
            if self.session.is_finished() {
                return Ok(());
            }
            self.wait(&mut shutdown).await?;
        }
    }

    /// Lets the session work until nothing is ready any more.
    fn advance(&mut self) {
        loop {
            std::mem::swap(
                &mut self.taken,
                &mut *self
                    .arrived
                    .answers
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner),
            );
            if !self.taken.is_empty() {
                self.answered = Instant::now();
            }
            for (number, outcome) in self.taken.drain(..) {
                self.session.on_answer(number, outcome);
            }
            self.session.advance();
            if self
                .arrived
                .answers
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .is_empty()
            {
                return;
            }
        }
    }

    /// Sends what the socket takes now; then the session may have room to go on.
    fn write(&mut self) -> io::Result<()> {
        while !self.session.out.is_empty() {
            match self.stream.try_write(&self.session.out) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.session.out.advance(written);
                    self.progressed = Instant::now();
                    self.node
                        .options
                        .counters
                        .bytes_out
                        .fetch_add(written as u64, Ordering::Relaxed);
                    if self.session.out.is_empty() {
                        self.session.sent();
                        self.advance();
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.progressed = Instant::now();
        Ok(())
    }

    /// Waits for input, room for output, answers, the end of the node, or of the client's time.
    async fn wait(&mut self, shutdown: &mut watch::Receiver<bool>) -> io::Result<()> {
        let deadline = self.deadline();
        tokio::select! {
            () = self.arrived.wake.notified() => Ok(()),
            ready = self.stream.readable(), if self.session.takes_input() => {
                ready?;
                self.read()
            }
            ready = self.stream.writable(), if !self.session.out.is_empty() => ready,
            () = expired(deadline) => Err(self.too_late()),
            _ = shutdown.wait_for(|stop| *stop), if self.session.wants_input() => {
                self.session.close();
                Ok(())
            }
        }
    }

    fn read(&mut self) -> io::Result<()> {
        self.session.input.reserve(self.session.wanted().max(READ_BYTES));
        match self.stream.try_read_buf(&mut self.session.input) {
            Ok(0) => {
                self.session.end();
                Ok(())
            }
            Ok(read) => {
                self.active = Instant::now();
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

    /// Its deadline has passed. Whoever leaves replies unread is named: nobody else would say why it was disconnected.
    fn too_late(&self) -> io::Error {
        let (unread, input) = (self.session.out.len(), self.session.input.len());
        if unread > 0 {
            let client = self.session.address();
            let seconds = self.progressed.elapsed().as_secs();
            tracing::warn!(target: LOG_TARGET, %client, seconds, unread, input, "disconnected a Redis client that does not read its replies");
        }
        ErrorKind::TimedOut.into()
    }

    /// When the client's patience with us, or ours with it, ends.
    fn deadline(&self) -> Option<Instant> {
        let options = &self.node.options;
        let patience = match self.session.is_stalled() {
            // As long as commands are taken and carried out, a client that writes a long pipeline gets on.
            true => {
                let last = self.answered.max(self.active).max(self.progressed);
                last + options.write_timeout.min(STALL_TIMEOUT)
            }
            false => self.progressed + options.write_timeout,
        };
        let slow = (!self.session.out.is_empty()).then_some(patience);
        let stranger =
            (!self.session.is_authenticated()).then(|| self.accepted + options.authentication_timeout);
        let idle = options
            .idle_timeout
            .filter(|_| self.session.wants_input())
            .map(|timeout| self.active + timeout);
        [slow, stranger, idle].into_iter().flatten().min()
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

    #[tokio::test]
    async fn clients_that_vanish_are_asked_for() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(!rustix::net::sockopt::socket_keepalive(&client).unwrap());
        keep_alive(&client).unwrap();
        assert!(rustix::net::sockopt::socket_keepalive(&client).unwrap());
    }
}
