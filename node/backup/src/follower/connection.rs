//! A blocking connection to the source, with the commands that a replica needs.

use super::address::Server;
use crate::{Error, ErrorKind, Progress, Result};
use rustls::{ClientConnection, StreamOwned};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a silent source counts as lost. It sends something every ten seconds by default.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The maximum length of a reply, and the size of the buffer.
const REPLY_BYTES_MAX: u64 = 1 << 20;

const USE_FILES: &str =
    "nothing was changed; stop the writes, and import the RDB files of all primaries together";

const AFTER_A_GAP: &str = "if it still has its keys, raise its repl-backlog-size, and begin again with \
    --replace and a new --spool; otherwise keep the copy with `flotilla import finish --force`";

trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

/// A point in the source's stream of commands.
#[derive(Clone, Debug)]
pub(super) struct StreamPosition {
    /// The replication ID, which names the history that the offset belongs to.
    pub(super) history: String,
    /// The number of bytes before the point.
    pub(super) offset: u64,
}

/// A connection that has logged in. Errors of the kind `CannotConnect` are transient.
pub(super) struct SourceConnection {
    name: String,
    socket: TcpStream,
    stream: BufReader<Box<dyn Socket>>,
}

impl SourceConnection {
    pub(super) fn open(server: &Server) -> Result<SourceConnection> {
        let mut connection = dial(server).map_err(|error| {
            Error::new(
                ErrorKind::CannotConnect,
                format!("cannot connect to the source {server}: {error}"),
            )
        })?;
        if !server.login.is_empty() {
            let words: Vec<&[u8]> = std::iter::once(&b"AUTH"[..])
                .chain(server.login.iter().map(Vec::as_slice))
                .collect();
            connection.require(&words)?;
        }
        Ok(connection)
    }

    pub(super) fn lost(&self, cause: impl std::fmt::Display) -> Error {
        Error::new(
            ErrorKind::CannotConnect,
            format!("the connection to the source {} failed: {cause}", self.name),
        )
    }

    fn unexpected(&self) -> Error {
        self.lost("its reply is not that of Redis")
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) -> Result<()> {
        let mut command = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            command.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        let stream = self.stream.get_mut();
        stream
            .write_all(&command)
            .and_then(|()| stream.flush())
            .map_err(|error| self.lost(error))
    }

    /// Returns the next line that is not empty. The source sends empty lines while it prepares a snapshot.
    fn line(&mut self) -> Result<String> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            let read = self
                .stream
                .by_ref()
                .take(REPLY_BYTES_MAX)
                .read_until(b'\n', &mut line);
            read.map_err(|error| self.lost(error))?;
            if !line.ends_with(b"\n") {
                return Err(self.lost("the source has closed it"));
            }
        }
        Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned())
    }

    /// Sends a command, and returns the first line of its reply unless that is an error.
    fn require(&mut self, words: &[&[u8]]) -> Result<String> {
        self.send(words)?;
        let line = self.line()?;
        let Some(error) = line.strip_prefix('-') else {
            return Ok(line);
        };
        let refused = |kind| {
            Error::new(
                kind,
                format!(
                    "the source {} refuses {}: {error}",
                    self.name,
                    words[0].escape_ascii()
                ),
            )
        };
        Err(match error.split(' ').next().unwrap_or_default() {
            "LOADING" | "BUSY" | "NOMASTERLINK" | "MASTERDOWN" => refused(ErrorKind::CannotConnect),
            _ if error.starts_with("ERR max number of clients") => refused(ErrorKind::CannotConnect),
            "ERR" if words[0] == b"PSYNC" => refused(ErrorKind::Conflict).with_hint(USE_FILES),
            _ => refused(ErrorKind::Configuration).with_hint(
                "put the password into REDISCLI_AUTH, and name a user with the rules \
 +psync +replconf +info in the URL",
            ),
        })
    }

    /// Returns the fields of one section of INFO.
    pub(super) fn info(&mut self, section: &str) -> Result<BTreeMap<String, String>> {
        let header = self.require(&[b"INFO", section.as_bytes()])?;
        let length = header.strip_prefix('$').and_then(|length| length.parse().ok());
        let length: u64 = length
            .filter(|length| *length <= REPLY_BYTES_MAX)
            .ok_or_else(|| self.unexpected())?;
        let mut text = vec![0; length as usize + 2];
        self.stream
            .read_exact(&mut text)
            .map_err(|error| self.lost(error))?;
        let text = String::from_utf8_lossy(&text);
        Ok(text
            .lines()
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect())
    }

    /// Returns the end of the source's stream, and the number of bytes that it keeps for replicas that
    /// reconnect. Fails unless it is a primary with all keys.
    pub(super) fn primary_state(&mut self) -> Result<(StreamPosition, u64)> {
        let conflict =
            |name: &str, what| Error::new(ErrorKind::Conflict, format!("the source {name} {what}"));
        if self
            .info("cluster")?
            .get("cluster_enabled")
            .is_some_and(|value| value == "1")
        {
            return Err(conflict(&self.name, "is a node of a Redis Cluster").with_hint(USE_FILES));
        }
        let mut fields = self.info("replication")?;
        let mut take = |name| fields.remove(name).unwrap_or_default();
        // A replica may lag, and its stream does not begin with a SELECT.
        if take("role") != "master" {
            return Err(conflict(&self.name, "is not a primary")
                .with_hint("name the server to which the applications write"));
        }
        let offset = take("master_repl_offset")
            .parse()
            .map_err(|_| conflict(&self.name, "does not offer replication").with_hint(USE_FILES))?;
        Ok((
            StreamPosition {
                history: take("master_replid"),
                offset,
            },
            take("repl_backlog_size").parse().unwrap_or(0),
        ))
    }

    /// Sends PSYNC, and returns the words of its reply. No port is announced, so Sentinel never promotes this
    /// replica.
    fn synchronize(&mut self, history: &str, first_byte: &str) -> Result<Vec<String>> {
        // Valkey sends some types only to a replica of its own version. Redis rejects that option, which is
        // harmless.
        for option in ["REPLCONF capa eof capa psync2", "REPLCONF version 9.0.0"] {
            self.send(&option.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
            self.line()?;
        }
        let reply = self.require(&[b"PSYNC", history.as_bytes(), first_byte.as_bytes()])?;
        Ok(reply.split(' ').map(str::to_owned).collect())
    }

    /// Continues the stream at `position`, and returns its present history, which changes after a failover.
    pub(super) fn resume(&mut self, position: &StreamPosition) -> Result<String> {
        let mut reply = self
            .synchronize(&position.history, &(position.offset + 1).to_string())?
            .into_iter();
        match reply.next().as_deref() {
            Some("+CONTINUE") => Ok(reply.next().unwrap_or_else(|| position.history.clone())),
            Some("+FULLRESYNC") => {
                let message = format!(
                    "the source {} no longer has the writes after offset {}",
                    self.name, position.offset
                );
                Err(Error::new(ErrorKind::Conflict, message).with_hint(AFTER_A_GAP))
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Writes a new snapshot to `file`, and returns the position at which the stream then continues.
    pub(super) fn snapshot(&mut self, file: &mut File, progress: &Progress) -> Result<StreamPosition> {
        let position = match &self.synchronize("?", "-1")?[..] {
            [_, history, offset] => offset.parse().ok().map(|offset| StreamPosition {
                history: history.clone(),
                offset,
            }),
            _ => None,
        };
        let position = position.ok_or_else(|| self.unexpected())?;
        let header = self.line()?;
        // A snapshot either has a length, or ends with a random mark. Nothing follows the mark until it is
        // acknowledged.
        let mark = header.strip_prefix("$EOF:").unwrap_or_default().as_bytes();
        let length: Option<u64> = header.strip_prefix('$').and_then(|length| length.parse().ok());
        let mut left = length
            .or((!mark.is_empty()).then_some(u64::MAX))
            .ok_or_else(|| self.unexpected())?;
        progress.set_total(length.unwrap_or(0));
        let mut tail = Vec::new();
        while left > 0 && (mark.is_empty() || tail != mark) {
            let count = self
                .read(left, &mut tail)?
                .ok_or_else(|| self.lost("the source is silent"))?;
            let written = file.write_all(tail.drain(..tail.len().saturating_sub(mark.len())).as_slice());
            written.map_err(|error| super::spool::cannot("store the snapshot", &error))?;
            progress.add(count, 0);
            left -= count;
        }
        Ok(position)
    }

    /// Makes [`Self::read`] return after at most `timeout`.
    pub(super) fn set_timeout(&self, timeout: Duration) -> Result<()> {
        self.socket
            .set_read_timeout(Some(timeout))
            .map_err(|error| self.lost(error))
    }

    /// Appends up to `most` bytes to `out`, and returns their number, or `None` if none has arrived in time.
    pub(super) fn read(&mut self, most: u64, out: &mut Vec<u8>) -> Result<Option<u64>> {
        let count = loop {
            match self.stream.fill_buf().map(<[u8]>::len) {
                Ok(0) => return Err(self.lost("the source has closed it")),
                Ok(count) => break most.min(count as u64),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(self.lost(error)),
            }
        };
        out.extend_from_slice(&self.stream.buffer()[..count as usize]);
        self.stream.consume(count as usize);
        Ok(Some(count))
    }
}

fn dial(server: &Server) -> io::Result<SourceConnection> {
    let mut socket = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (server.host.as_str(), server.port).to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let mut socket = socket?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;
    let stream: Box<dyn Socket> = match &server.tls {
        None => Box::new(socket.try_clone()?),
        Some(config) => {
            let name = server.host.clone().try_into().map_err(io::Error::other)?;
            let mut session = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
            socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
            session
                .complete_io(&mut socket)
                .map_err(|error| match error.kind() {
                    io::ErrorKind::WouldBlock => {
                        io::Error::other("it does not answer the TLS handshake, so try redis://")
                    }
                    _ => io::Error::other(format!("the TLS handshake failed, so check --source-ca: {error}")),
                })?;
            Box::new(StreamOwned::new(session, socket.try_clone()?))
        }
    };
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    Ok(SourceConnection {
        name: server.to_string(),
        socket,
        stream: BufReader::with_capacity(REPLY_BYTES_MAX as usize, stream),
    })
}
