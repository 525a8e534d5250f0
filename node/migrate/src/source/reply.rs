//! Decodes the replies of a source, which are in RESP2.

use bytes::Bytes;
use std::io::{self, BufRead, Read};

/// The maximum length of a line.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// The number of arrays that may lie within each other. The reply to ROLE has three.
const DEPTH_MAX: usize = 3;

/// One reply, or one message of a subscription.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Nil,
    Integer(i64),
    /// A simple string or a bulk string.
    Text(Bytes),
    Error(String),
    Array(Vec<Reply>),
}

impl Reply {
    pub(super) fn into_text(self) -> Option<Bytes> {
        match self {
            Reply::Text(text) => Some(text),
            _ => None,
        }
    }
}

fn malformed() -> io::Error {
    io::Error::other("its reply is not that of Redis")
}

/// Returns the error for a connection that has ended.
pub(super) fn closed() -> io::Error {
    io::Error::other("the source has closed it")
}

/// Returns the next line that is not empty, without its end. The source sends empty lines while it prepares a
/// snapshot.
pub(super) fn read_line(input: &mut dyn BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        let length = Read::take(&mut *input, LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if length as u64 == LINE_BYTES_MAX {
            return Err(malformed());
        } else if !line.ends_with(b"\n") {
            return Err(closed());
        }
    }
    Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned())
}

/// Reads one reply. Memory is allocated only for bytes that have arrived.
pub(super) fn read(input: &mut dyn BufRead) -> io::Result<Reply> {
    read_nested(input, 0)
}

fn read_nested(input: &mut dyn BufRead, depth: usize) -> io::Result<Reply> {
    let line = read_line(input)?;
    let (marker, rest) = line.split_at_checked(1).ok_or_else(malformed)?;
    let count = || rest.parse::<u32>().map_err(|_| malformed());
    Ok(match marker {
        "+" => Reply::Text(Bytes::from(rest.to_owned())),
        "-" => Reply::Error(rest.to_owned()),
        ":" => Reply::Integer(rest.parse().map_err(|_| malformed())?),
        "$" | "*" if rest == "-1" => Reply::Nil,
        "$" => {
            let length = count()? as usize;
            let mut text = Vec::new();
            if Read::take(&mut *input, length as u64 + 2).read_to_end(&mut text)? < length + 2 {
                return Err(closed());
            }
            text.truncate(length);
            Reply::Text(text.into())
        }
        "*" if depth < DEPTH_MAX => {
            let items = (0..count()?).map(|_| read_nested(input, depth + 1));
            Reply::Array(items.collect::<io::Result<_>>()?)
        }
        _ => return Err(malformed()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_read_only_if_it_is_complete() {
        let bytes = b"*4\r\n$3\r\n\r\n\xff\r\n*2\r\n:-2\r\n$-1\r\n-ERR no\r\n+OK\r\n";
        let expected = Reply::Array(vec![
            Reply::Text(Bytes::from_static(b"\r\n\xff")),
            Reply::Array(vec![Reply::Integer(-2), Reply::Nil]),
            Reply::Error("ERR no".to_owned()),
            Reply::Text("OK".into()),
        ]);
        assert_eq!(read(&mut &bytes[..]).unwrap(), expected);
        assert!((0..bytes.len()).all(|length| read(&mut &bytes[..length]).is_err()));
    }
}
