//! A blocking connection to one server of a source.

use super::address::Server;
use super::link::{Harm, LinkGuard};
use super::reply::{self, Reply};
use super::tls;
use bytes::Bytes;
use flotilla_backup::{Error, ErrorKind, Result};
use rustls::{ClientConnection, StreamOwned};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a silent source counts as lost. It sends its replicas something every ten seconds by
/// default.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);

const BUFFER_BYTES: usize = 1 << 20;

/// The starts of the errors that end by themselves, such as during a restart or a failover.
const TRANSIENT_ERRORS: [&str; 11] = [
    "LOADING ",
    "BUSY ",
    "NOMASTERLINK ",
    "MASTERDOWN ",
    "CLUSTERDOWN ",
    "TRYAGAIN ",
    // The source may be another Flotilla.
    "REFUSED ",
    "FENCED ",
    "MOVED ",
    "ASK ",
    "ERR max number of clients",
];

trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

/// The fields of one section of INFO.
pub(super) struct InfoFields(pub(super) BTreeMap<String, String>);

impl InfoFields {
    /// Returns the field `name`, which is empty if the server lacks it.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }
}

/// Returns the value of `name` in a field of INFO that has the form `a=1,b=2`.
pub(super) fn attribute<'f>(field: &'f str, name: &str) -> Option<&'f str> {
    let mut pairs = field.split(',').filter_map(|pair| pair.split_once('='));
    pairs.find(|(found, _)| *found == name).map(|(_, value)| value)
}

/// Appends the encoded command `words` to `out`.
pub(super) fn encode(words: &[&[u8]], out: &mut Vec<u8>) {
    out.extend(format!("*{}\r\n", words.len()).into_bytes());
    for word in words {
        out.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
}

/// A connection that has logged in. It must not be used after an error, because replies may be outstanding.
pub(crate) struct SourceConnection {
    /// The address of the server.
    pub(super) name: String,
    pub(super) server: Server,
    pub(super) socket: TcpStream,
    stream: BufReader<Box<dyn Socket>>,
    /// The guard, once the connection has become a replication link.
    pub(super) guard: Option<Arc<LinkGuard>>,
    /// Whether the server has refused CONFIG. It logs each refusal, so the command is not repeated.
    hides_settings: bool,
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

    /// Returns the error for a replication link that stays closed, because it would do this `harm`.
    pub(super) fn withdrawn(&self, harm: Harm) -> Error {
        let message = format!(
            "disconnected from the source {}, because {}",
            self.name,
            harm.reason()
        );
        Error::new(ErrorKind::CannotConnect, message)
    }

    pub(crate) fn lost(&self, cause: impl std::fmt::Display) -> Error {
        if let Some(harm) = self.guard.as_ref().and_then(|guard| guard.harm.get()) {
            return self.withdrawn(*harm);
        }
        Error::new(
            ErrorKind::CannotConnect,
            format!("the connection to the source {} failed: {cause}", self.name),
        )
    }

    fn failed(&self, error: &io::Error) -> Error {
        if error.kind() == io::ErrorKind::WouldBlock {
            self.lost("the source is silent")
        } else {
            self.lost(error)
        }
    }

    pub(super) fn unexpected(&self) -> Error {
        self.lost("its reply is not that of Redis")
    }

    /// Converts the `error` with which the source has rejected the command `name`.
    pub(super) fn refused(&self, name: &[u8], error: &str) -> Error {
        // The error for an unknown command repeats its arguments, which for AUTH include the password.
        let shown = match error.split_once(" with args") {
            Some((before, _)) if name == b"AUTH" => before,
            _ => error,
        };
        let message = format!(
            "the source {} refuses {}: {shown}",
            self.name,
            name.escape_ascii()
        );
        if is_transient(error) {
            return Error::new(ErrorKind::CannotConnect, message);
        }
        Error::new(ErrorKind::Configuration, message).with_hint(
            "put the password into REDISCLI_AUTH, and name a user in the URL that has the rules of \
             docs/getting-started/moving-from-redis.md",
        )
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) -> Result<()> {
        let mut command = Vec::new();
        encode(words, &mut command);
        self.send_encoded(&command)
    }

    pub(super) fn send_encoded(&mut self, commands: &[u8]) -> Result<()> {
        let stream = self.stream.get_mut();
        let sent = stream.write_all(commands).and_then(|()| stream.flush());
        sent.map_err(|error| self.failed(&error))
    }

    pub(super) fn line(&mut self) -> Result<String> {
        reply::read_line(&mut self.stream).map_err(|error| self.failed(&error))
    }

    /// Returns the next reply to the command `name`. It is an error only if repeating the command is
    /// pointless.
    pub(super) fn receive(&mut self, name: &[u8]) -> Result<Reply> {
        match reply::read(&mut self.stream).map_err(|error| self.failed(&error))? {
            Reply::Error(error) if is_transient(&error) => Err(self.refused(name, &error)),
            reply => Ok(reply),
        }
    }

    /// Returns the next reply to the command `name`, and fails if it is an error.
    pub(super) fn receive_success(&mut self, name: &[u8]) -> Result<Reply> {
        match self.receive(name)? {
            Reply::Error(error) => Err(self.refused(name, &error)),
            reply => Ok(reply),
        }
    }

    /// Sends a command that the source may lack or forbid, and returns its reply.
    pub(super) fn attempt(&mut self, words: &[&[u8]]) -> Result<Reply> {
        self.send(words)?;
        self.receive(words[0])
    }

    /// Sends a command, and returns its reply unless that is an error.
    pub(super) fn require(&mut self, words: &[&[u8]]) -> Result<Reply> {
        self.send(words)?;
        self.receive_success(words[0])
    }

    /// Sends a command whose reply is a string, and returns that string.
    pub(super) fn text(&mut self, words: &[&[u8]]) -> Result<String> {
        let text: Bytes = self
            .require(words)?
            .into_text()
            .ok_or_else(|| self.unexpected())?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// Returns the value of the setting `name`, or `None` if the server does not reveal it.
    pub(super) fn setting(&mut self, name: &str) -> Result<Option<Bytes>> {
        if self.hides_settings {
            return Ok(None);
        }
        let Reply::Array(pair) = self.attempt(&[b"CONFIG", b"GET", name.as_bytes()])? else {
            self.hides_settings = true;
            return Ok(None);
        };
        Ok(pair.into_iter().nth(1).and_then(Reply::into_text))
    }

    /// Returns one section of INFO.
    pub(super) fn info(&mut self, section: &str) -> Result<InfoFields> {
        let text = self.text(&[b"INFO", section.as_bytes()])?;
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(InfoFields(
            fields
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        ))
    }

    /// Returns `true` as soon as there is a byte to read, and `false` if none arrives within `timeout`.
    pub(crate) fn has_input(&mut self, timeout: Duration) -> Result<bool> {
        if !self.stream.buffer().is_empty() {
            return Ok(true);
        }
        self.set_timeout(timeout)?;
        let has_input = loop {
            match self.stream.fill_buf().map(<[u8]>::len) {
                Ok(0) => return Err(self.lost(reply::closed())),
                Ok(_) => break true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break false,
                Err(error) => return Err(self.lost(error)),
            }
        };
        self.set_timeout(SILENCE_MAX)?;
        Ok(has_input)
    }

    fn set_timeout(&self, timeout: Duration) -> Result<()> {
        let set = self.socket.set_read_timeout(Some(timeout));
        set.map_err(|error| self.lost(error))
    }

    /// Appends up to `most` of the bytes that [`Self::has_input`] has found to `out`, and returns their
    /// number.
    pub(crate) fn take_input(&mut self, most: u64, out: &mut Vec<u8>) -> u64 {
        let count = most.min(self.stream.buffer().len() as u64);
        out.extend_from_slice(&self.stream.buffer()[..count as usize]);
        self.stream.consume(count as usize);
        count
    }
}

/// Returns `true` if the `error` of a source ends by itself.
pub(super) fn is_transient(error: &str) -> bool {
    TRANSIENT_ERRORS.iter().any(|start| error.starts_with(start))
}

fn dial(server: &Server) -> io::Result<SourceConnection> {
    let mut socket = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (server.host.as_str(), server.port).to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let mut socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;
    let stream: Box<dyn Socket> = match &server.tls {
        None => Box::new(socket.try_clone()?),
        Some(config) => {
            let name = server.host.clone().try_into().map_err(io::Error::other)?;
            let mut session = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
            socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
            session
                .complete_io(&mut socket)
                .map_err(|error| io::Error::other(tls::explain(&error)))?;
            Box::new(StreamOwned::new(session, socket.try_clone()?))
        }
    };
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    Ok(SourceConnection {
        name: server.to_string(),
        server: server.clone(),
        socket,
        stream: BufReader::with_capacity(BUFFER_BYTES, stream),
        guard: None,
        hides_settings: false,
    })
}
