//! What can go wrong, kept apart by what the caller may conclude from it.

use crate::protocol::{Malformed, Reason, UNSUPPORTED};
use thiserror::Error;

/// The message with which a node of 0.1.0 rejects a request that it does not know.
const UNSUPPORTED_BY_FIRST_RELEASE: &str = "not a message of protocol version 1";

/// Why a call brought no answer.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Error {
    /// It definitely had no effect: it may be sent again.
    #[error("refused: {0}")]
    Refused(Reason),
    /// A write that may or may not have taken effect, or may yet.
    #[error("outcome unknown: the write may or may not have taken effect")]
    Unknown,
    /// It took too long and definitely had no effect (reads never have one).
    #[error("timed out")]
    TimedOut,
    /// No endpoint could be reached within the time; nothing was sent. The last error of each endpoint.
    #[error("cannot connect: {0}")]
    CannotConnect(String),
    /// The connection was lost twice while a read was under way.
    #[error("the connection was lost")]
    Disconnected,
    /// The node dropped a read: it is stopping, or could not put the answer together.
    #[error("the node dropped the request")]
    Dropped,
    /// The node does not understand the request, or cannot do it, and did nothing; the text says why.
    #[error("bad request: {0}")]
    BadRequest(String),
    /// The key is longer than this many bytes.
    #[error("the key is too long: at most {0} bytes")]
    KeyTooLarge(u64),
    /// The value is larger than this many bytes.
    #[error("the value is too large: at most {0} bytes")]
    ValueTooLarge(u64),
    /// The keys of a batch do not share one `{{tag}}`.
    #[error("the keys must share one {{tag}} prefix")]
    CrossRange,
    /// The node answered something this client does not understand.
    #[error("unexpected answer: {0}")]
    Protocol(String),
}

impl Error {
    /// Whether the node is too old for the call. It did nothing.
    pub fn is_unsupported(&self) -> bool {
        let Error::BadRequest(why) = self else {
            return false;
        };
        why.starts_with(UNSUPPORTED) || why == UNSUPPORTED_BY_FIRST_RELEASE
    }
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Error {
        Error::Protocol(malformed.to_string())
    }
}

/// Which keys of a write of several failed. All others were done.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{} of {keys} keys failed{}", failed.len(), first_of(failed))]
#[non_exhaustive]
pub struct Incomplete {
    /// Their places among the keys of the call, in order, each with its error. That says whether the key may have been written.
    pub failed: Vec<(usize, Error)>,
    /// How many keys the call had.
    pub keys: usize,
}

fn first_of(failed: &[(usize, Error)]) -> String {
    let first = failed
        .first()
        .map(|(place, error)| format!(", first the one at {place}: {error}"));
    first.unwrap_or_default()
}

/// The first error if nothing was done; otherwise [`Error::Unknown`], for every other error promises that.
impl From<Incomplete> for Error {
    fn from(Incomplete { failed, keys }: Incomplete) -> Error {
        let is_untouched = failed.len() == keys && failed.iter().all(|(_, error)| *error != Error::Unknown);
        match failed.into_iter().next() {
            Some((_, first)) if is_untouched => first,
            _ => Error::Unknown,
        }
    }
}

/// Why no endpoint could be used.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", .0.iter().map(|(at, why)| format!("{at}: {why}")).collect::<Vec<_>>().join("; "))]
pub struct ConnectError(pub Vec<(String, String)>);

/// The kind of problem that prevented a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectCause {
    /// A node answered, but it rejected the client's certificate, or the client rejected the node's.
    Certificate,
    /// No node answered, or the connection failed for another reason.
    Other,
}

impl ConnectError {
    /// Returns [`ConnectCause::Certificate`] if a certificate was the problem at any endpoint.
    pub fn cause(&self) -> ConnectCause {
        // QUIC reports a failed handshake with the message of the TLS library on the side that failed it.
        match self.0.iter().any(|(_, message)| message.contains("certificate")) {
            true => ConnectCause::Certificate,
            false => ConnectCause::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients of 0.1.1 match both messages, and nodes of 0.1.0 and 0.1.1 send them.
    #[test]
    fn the_messages_for_an_unknown_request_never_change() {
        let released = "the node does not know this request and did nothing: upgrade the node";
        assert_eq!(UNSUPPORTED, released);
        assert_eq!(Malformed::Garbage.to_string(), UNSUPPORTED_BY_FIRST_RELEASE);
        for message in [released, UNSUPPORTED_BY_FIRST_RELEASE] {
            assert!(Error::BadRequest(message.to_owned()).is_unsupported());
        }
        assert!(!Error::BadRequest("the key is empty".to_owned()).is_unsupported());
    }

    #[test]
    fn the_certificate_errors_of_rustls_are_recognized() {
        let cause = |message: String| ConnectError(vec![("certificates:1".to_owned(), message)]).cause();
        let errors = [
            rustls::CertificateError::UnknownIssuer.into(),
            rustls::Error::NoCertificatesPresented,
        ];
        for error in errors {
            assert_eq!(cause(error.to_string()), ConnectCause::Certificate);
        }
        assert_eq!(cause("no answer within 3s".to_owned()), ConnectCause::Other);
    }
}
