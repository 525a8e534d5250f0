//! Parses Redis commands, which are either arrays of bulk strings or inline lines.
//!
//! The decoder is incremental, so it resumes where it stopped when more input arrives. The arguments of an
//! array are stored as positions in the input buffer and are not copied. The decoder does not interpret
//! commands.

use crate::limits::{
    ARGUMENTS_MAX, ARGUMENTS_MAX_UNAUTHENTICATED, BULK_BYTES_MAX, BULK_BYTES_MAX_UNAUTHENTICATED,
    COMMAND_BYTES_MAX, LINE_BYTES_MAX, LONG_BULK_BYTES_MAX,
};
use bytes::BytesMut;
use flotilla_kv::number;
use std::borrow::Cow;
use std::ops::Range;

/// The maximum size of one command from an unauthenticated client, in bytes.
const COMMAND_BYTES_MAX_UNAUTHENTICATED: usize = BULK_BYTES_MAX_UNAUTHENTICATED + (4 << 10);

/// The error for an argument whose length is malformed, or exceeds `LONG_BULK_BYTES_MAX`.
pub(crate) const INVALID_BULK_LENGTH: &str = "invalid bulk length";

/// An error after which the rest of the input cannot be parsed. The gateway sends the error and closes the
/// connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProtocolError(pub(crate) Cow<'static, [u8]>);

fn broken<T>(text: &'static str) -> Result<T, ProtocolError> {
    Err(ProtocolError(Cow::Borrowed(text.as_bytes())))
}

/// The arguments of one command, its name first.
#[derive(Clone, Copy)]
pub(crate) struct Arguments<'a> {
    bytes: &'a [u8],
    ranges: &'a [Range<usize>],
}

impl<'a> Arguments<'a> {
    /// Returns the arguments that are located at `ranges` within `bytes`.
    pub(crate) fn new(bytes: &'a [u8], ranges: &'a [Range<usize>]) -> Arguments<'a> {
        Arguments { bytes, ranges }
    }

    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns the arguments from index `first` onwards.
    pub(crate) fn from(&self, first: usize) -> Arguments<'a> {
        Arguments::new(self.bytes, &self.ranges[first..])
    }

    /// Returns the argument at index `at`. Panics if there is none, so the caller must check the number of
    /// arguments.
    pub(crate) fn get(&self, at: usize) -> &'a [u8] {
        &self.bytes[self.ranges[at].clone()]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let bytes = self.bytes;
        self.ranges.iter().map(move |range| &bytes[range.clone()])
    }
}

/// The reason why a command is discarded as it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiscardReason {
    /// The long arguments have at least this many bytes, which exceeds their limit.
    TooLong(usize),
    /// The node has no memory for the rest of a long argument.
    NoMemory,
}

/// An incremental parser that decodes one command at a time.
///
/// A command whose long arguments cannot be kept is parsed to its end without them. Most clients read no reply before they
/// have sent the whole command, so they would see only a broken connection if the node closed it.
#[derive(Default)]
pub(crate) struct Decoder {
    /// The positions of the arguments parsed so far.
    ranges: Vec<Range<usize>>,
    /// The number of arguments that are still missing. `None` until the array's header has been parsed.
    missing: Option<usize>,
    /// The length of the argument that is being received, or `None` until its `$length` header has been
    /// parsed.
    bulk: Option<usize>,
    /// The offset in the buffer at which parsing resumes.
    at: usize,
    /// The unquoted arguments of an inline command.
    inline: Option<Vec<u8>>,
    /// The total length that the long arguments of a command may have.
    long_bytes_max: usize,
    /// The total length of the long arguments that are kept.
    long_bytes: usize,
    /// Whether the command has lost an argument, so that it must not be executed.
    is_discarded: bool,
    /// The reason for that, until [`Self::take_discard_reason`] has returned it.
    discard_reason: Option<DiscardReason>,
    /// The number of bytes at `at` that [`Self::discard`] must still remove.
    unwanted: usize,
}

impl Decoder {
    /// Returns a decoder that keeps up to `long_bytes_max` bytes of long arguments for each command.
    pub(crate) fn new(long_bytes_max: usize) -> Decoder {
        Decoder {
            long_bytes_max,
            ..Decoder::default()
        }
    }

    /// Removes the bytes of a discarded argument from `buffer`, and returns their number. Unless that is 0, call `decode`
    /// again.
    #[inline]
    pub(crate) fn discard(&mut self, buffer: &mut BytesMut) -> usize {
        if self.unwanted == 0 {
            return 0;
        }
        let count = self.unwanted.min(buffer.len() - self.at);
        buffer.copy_within(self.at + count.., self.at);
        buffer.truncate(buffer.len() - count);
        self.unwanted -= count;
        count
    }

    /// Returns `true` if the current command has lost an argument, so that it must not be executed.
    pub(crate) fn is_discarded(&self) -> bool {
        self.is_discarded
    }

    /// Returns the reason why the current command is discarded, once for each such command. It is available before
    /// `decode` completes that command.
    pub(crate) fn take_discard_reason(&mut self) -> Option<DiscardReason> {
        self.discard_reason.take()
    }

    /// Returns `true` if a long argument is being received.
    pub(crate) fn awaits_long_argument(&self) -> bool {
        self.bulk.is_some_and(|length| length > BULK_BYTES_MAX)
    }

    /// Discards the long argument that is being received, because there is no memory for it.
    ///
    /// # Panics
    ///
    /// Panics unless [`Self::awaits_long_argument`] returns `true`.
    pub(crate) fn abandon_long_argument(&mut self) {
        assert!(self.awaits_long_argument());
        let length = self.bulk.take().expect("an argument is being received");
        self.long_bytes -= length;
        self.skip_argument(length, DiscardReason::NoMemory);
    }

    /// Leaves out the argument of `length` bytes that begins at `at`.
    fn skip_argument(&mut self, length: usize, reason: DiscardReason) {
        if !self.is_discarded {
            self.discard_reason = Some(reason);
        }
        self.is_discarded = true;
        self.unwanted = length + 2;
        self.missing = self.missing.map(|missing| missing - 1);
    }

    /// Continues to parse `buffer`, which must start with the current command. Returns the command's length
    /// in bytes once it is complete, and `None` if more input is needed. Stricter limits apply unless the
    /// client is `trusted`, that is, authenticated.
    ///
    /// After a complete command, call `arguments` to get its arguments. An empty line has none. Then remove
    /// the command from the buffer and call `next`.
    pub(crate) fn decode(&mut self, buffer: &[u8], trusted: bool) -> Result<Option<usize>, ProtocolError> {
        if trusted || buffer.len() < COMMAND_BYTES_MAX_UNAUTHENTICATED {
            return self.decode_command(buffer, trusted);
        }
        let allowed = &buffer[..COMMAND_BYTES_MAX_UNAUTHENTICATED];
        if self.at <= allowed.len()
            && let Some(length) = self.decode_command(allowed, trusted)?
        {
            return Ok(Some(length));
        }
        broken("too big unauthenticated command")
    }

    /// Returns the memory that the positions of the current command's arguments use, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.ranges.capacity() * size_of::<Range<usize>>()
    }

    fn decode_command(&mut self, buffer: &[u8], trusted: bool) -> Result<Option<usize>, ProtocolError> {
        let Some(first) = buffer.first() else {
            return Ok(None);
        };
        if *first != b'*' {
            return self.decode_inline(buffer);
        }
        if self.missing.is_none() && !self.decode_header(buffer, trusted)? {
            return Ok(None);
        }
        while self.missing.is_some_and(|missing| missing > 0) {
            if !self.decode_argument(buffer, trusted)? {
                return Ok(None);
            }
        }
        Ok((self.unwanted == 0).then_some(self.at))
    }

    /// Returns the arguments of the command that `decode` has completed.
    pub(crate) fn arguments<'a>(&'a self, buffer: &'a [u8]) -> Arguments<'a> {
        Arguments {
            bytes: self.inline.as_deref().unwrap_or(buffer),
            ranges: &self.ranges,
        }
    }

    /// Resets the decoder for the next command.
    pub(crate) fn next(&mut self) {
        self.ranges.clear();
        self.ranges.shrink_to(64);
        self.missing = None;
        self.bulk = None;
        self.at = 0;
        self.inline = None;
        self.long_bytes = 0;
        self.is_discarded = false;
    }

    /// Returns how many bytes of the current argument are still missing if the buffer holds `buffered` bytes.
    pub(crate) fn wanted(&self, buffered: usize) -> usize {
        self.bulk.map_or(self.unwanted, |length| {
            (self.at + length + 2).saturating_sub(buffered)
        })
    }

    fn decode_header(&mut self, buffer: &[u8], trusted: bool) -> Result<bool, ProtocolError> {
        let Some((line, end)) = line_at(buffer, 1) else {
            return more_of_line(buffer.len(), "too big mbulk count string");
        };
        let count = number::parse(line).map(|count| usize::try_from(count).unwrap_or(0));
        let Some(count @ ..=ARGUMENTS_MAX) = count else {
            return broken("invalid multibulk length");
        };
        if count > ARGUMENTS_MAX_UNAUTHENTICATED && !trusted {
            return broken("unauthenticated multibulk length");
        }
        self.missing = Some(count);
        self.at = end;
        Ok(true)
    }

    fn decode_argument(&mut self, buffer: &[u8], trusted: bool) -> Result<bool, ProtocolError> {
        let length = match self.bulk {
            Some(length) => length,
            None if self.unwanted > 0 => return Ok(false),
            None => match self.decode_length(buffer, trusted)? {
                Some(length) => length,
                None => return Ok(false),
            },
        };
        let end = self.at + length;
        if buffer.len() < end + 2 {
            return Ok(false);
        }
        self.ranges.push(self.at..end);
        self.at = end + 2;
        self.bulk = None;
        self.missing = self.missing.map(|missing| missing - 1);
        Ok(true)
    }

    fn decode_length(&mut self, buffer: &[u8], trusted: bool) -> Result<Option<usize>, ProtocolError> {
        let Some((line, end)) = line_at(buffer, self.at) else {
            more_of_line(buffer.len() - self.at, "too big bulk count string")?;
            return Ok(None);
        };
        if buffer[self.at] != b'$' {
            let error = [b"expected '$', got '", &buffer[self.at..=self.at], b"'"].concat();
            return Err(ProtocolError(error.into()));
        }
        let length = number::parse(&line[1..]).and_then(|length| usize::try_from(length).ok());
        let Some(length) = length.filter(|length| *length <= LONG_BULK_BYTES_MAX) else {
            return broken(INVALID_BULK_LENGTH);
        };
        if length > BULK_BYTES_MAX_UNAUTHENTICATED && !trusted {
            return broken("unauthenticated bulk length");
        }
        if length > BULK_BYTES_MAX {
            let total = self.long_bytes + length;
            if self.is_discarded || total > self.long_bytes_max {
                self.at = end;
                self.skip_argument(length, DiscardReason::TooLong(total));
                return Ok(None);
            }
            self.long_bytes = total;
        }
        if end + length > COMMAND_BYTES_MAX + self.long_bytes {
            return broken("too big command");
        }
        self.at = end;
        self.bulk = Some(length);
        Ok(Some(length))
    }

    fn decode_inline(&mut self, buffer: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let searched = &buffer[..buffer.len().min(LINE_BYTES_MAX)];
        let Some(newline) = searched[self.at..].iter().position(|byte| *byte == b'\n') else {
            self.at = searched.len();
            more_of_line(buffer.len(), "too big inline request")?;
            return Ok(None);
        };
        let newline = self.at + newline;
        let line = buffer[..newline]
            .strip_suffix(b"\r")
            .unwrap_or(&buffer[..newline]);
        let Some((text, ranges)) = split_words(line) else {
            return broken("unbalanced quotes in request");
        };
        self.inline = Some(text);
        self.ranges = ranges;
        Ok(Some(newline + 1))
    }
}

/// Returns the line that begins at `start` and the offset of the next line, or `None` if the line is
/// incomplete.
fn line_at(buffer: &[u8], start: usize) -> Option<(&[u8], usize)> {
    let rest = buffer.get(start..)?;
    let searched = &rest[..rest.len().min(LINE_BYTES_MAX)];
    let end = start + searched.iter().position(|byte| *byte == b'\r')?;
    (buffer.len() >= end + 2).then(|| (&buffer[start..end], end + 2))
}

fn more_of_line(length: usize, error: &'static str) -> Result<bool, ProtocolError> {
    if length > LINE_BYTES_MAX {
        broken(error)
    } else {
        Ok(false)
    }
}

/// Splits an inline command into words. Returns the unquoted bytes and the position of each word in them, or
/// `None` if the quotes are unbalanced. As in a shell, `"..."` supports escape sequences, and `'...'`
/// supports only `\'`.
fn split_words(line: &[u8]) -> Option<(Vec<u8>, Vec<Range<usize>>)> {
    let mut text = Vec::with_capacity(line.len());
    let mut ranges = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let start = text.len();
        rest = read_word(rest, &mut text)?.trim_ascii_start();
        ranges.push(start..text.len());
    }
    Some((text, ranges))
}

/// Appends the first word of `rest` to `text` without its quotes, and returns the remaining input.
fn read_word<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match rest {
            [] => return Some(rest),
            [byte, ..] if byte.is_ascii_whitespace() || *byte == 0 => return Some(&rest[1..]),
            [quote @ (b'"' | b'\''), quoted @ ..] => return read_quoted(*quote, quoted, text),
            [byte, after @ ..] => {
                text.push(*byte);
                rest = after;
            }
        }
    }
}

/// Appends the bytes up to the closing `quote` to `text`, and returns the input after that quote.
fn read_quoted<'a>(quote: u8, mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    let has_escapes = quote == b'"';
    loop {
        let (byte, after) = match rest {
            [] => return None,
            // A closing quote must end its word.
            [byte, after @ ..] if *byte == quote => {
                return after.first().is_none_or(u8::is_ascii_whitespace).then_some(after);
            }
            [b'\\', b'x', high, low, after @ ..]
                if has_escapes && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digits = str::from_utf8(&rest[2..4]).ok()?;
                (u8::from_str_radix(digits, 16).ok()?, after)
            }
            [b'\\', escaped, after @ ..] if has_escapes || *escaped == quote => (unescape(*escaped), after),
            [byte, after @ ..] => (*byte, after),
        };
        text.push(byte);
        rest = after;
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Commands = Vec<Vec<Vec<u8>>>;

    /// Feeds `pieces` to a decoder. Returns the decoded commands, and the error that stopped the decoding, if
    /// any.
    fn feed(pieces: &[&[u8]], trusted: bool) -> (Commands, Option<String>) {
        let mut decoder = Decoder::default();
        let mut buffer = Vec::new();
        let mut commands = Vec::new();
        for piece in pieces {
            buffer.extend_from_slice(piece);
            loop {
                match decoder.decode(&buffer, trusted) {
                    Ok(None) => break,
                    Err(error) => return (commands, Some(String::from_utf8_lossy(&error.0).into_owned())),
                    Ok(Some(length)) => {
                        let arguments = decoder.arguments(&buffer);
                        commands.push(arguments.iter().map(<[u8]>::to_vec).collect());
                        buffer.drain(..length);
                        decoder.next();
                    }
                }
            }
        }
        (commands, None)
    }

    const STREAM: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n\r\n*0\r\n*-1\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n\r\n*1\r\n\
        set \"a\\x41\\n\" 'b\\'c' d\n*1\r\n$4\r\nPING\r\n";

    #[test]
    fn a_stream_reads_the_same_wherever_it_is_cut() {
        let (whole, error) = feed(&[STREAM], true);
        assert_eq!(error, None);
        assert_eq!(whole.len(), 8);
        assert_eq!(whole[5], [b"SET".to_vec(), b"".to_vec(), b"\r\n*1".to_vec()]);
        assert_eq!(
            whole[6],
            [b"set".to_vec(), b"aA\n".to_vec(), b"b'c".to_vec(), b"d".to_vec()]
        );
        for cut in 0..=STREAM.len() {
            assert_eq!(
                feed(&[&STREAM[..cut], &STREAM[cut..]], true).0,
                whole,
                "cut at {cut}"
            );
        }
        let bytes: Vec<&[u8]> = STREAM.chunks(1).collect();
        assert_eq!(feed(&bytes, true).0, whole);
    }

    #[test]
    fn protocol_errors_name_their_cause() {
        let long = vec![b'x'; LINE_BYTES_MAX + 1];
        let long_count = [b"*", &long[..]].concat();
        let long_bulk = [b"*1\r\n$", &long[..]].concat();
        let cases: [(&[u8], bool, &str); 13] = [
            (b"*x\r\n", true, "invalid multibulk length"),
            (b"*99999999\r\n", true, "invalid multibulk length"),
            (b"*1\r\n:1\r\n", true, "expected '$', got ':'"),
            (b"*1\r\n$-1\r\n", true, "invalid bulk length"),
            (b"*1\r\n$999999999\r\n", true, "invalid bulk length"),
            (b"*1\r\n$1x\r\n", true, "invalid bulk length"),
            (b"*11\r\n", false, "unauthenticated multibulk length"),
            (b"*1\r\n$16385\r\n", false, "unauthenticated bulk length"),
            (b"get \"a\r\n", true, "unbalanced quotes in request"),
            (b"get 'a'b\r\n", true, "unbalanced quotes in request"),
            (&long, true, "too big inline request"),
            (&long_count, true, "too big mbulk count string"),
            (&long_bulk, true, "too big bulk count string"),
        ];
        for (input, trusted, expected) in cases {
            assert_eq!(feed(&[input], trusted).1.as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_command_that_is_too_long_in_sum_is_refused_before_it_is_read() {
        let mut input = b"*4\r\n".to_vec();
        for _ in 0..2 {
            input.extend_from_slice(format!("${BULK_BYTES_MAX}\r\n").as_bytes());
            input.resize(input.len() + BULK_BYTES_MAX, b'x');
            input.extend_from_slice(b"\r\n");
        }
        input.extend_from_slice(b"$16\r\n");
        assert_eq!(feed(&[&input], true).1.as_deref(), Some("too big command"));
    }

    #[test]
    fn a_discarded_argument_is_reported_once_and_the_next_command_is_intact() {
        let length = BULK_BYTES_MAX + 1;
        for (long_bytes_max, reason) in [
            (0, DiscardReason::TooLong(length)),
            (length, DiscardReason::NoMemory),
        ] {
            let mut decoder = Decoder::new(long_bytes_max);
            let mut buffer = BytesMut::from(format!("*3\r\n$3\r\nSET\r\n${length}\r\nv").as_bytes());
            assert_eq!(decoder.decode(&buffer, true).ok(), Some(None));
            if decoder.awaits_long_argument() {
                decoder.abandon_long_argument();
            }
            assert_eq!(decoder.take_discard_reason(), Some(reason));
            assert_eq!(decoder.discard(&mut buffer), 1);
            buffer.resize(buffer.len() + length - 1, b'v');
            buffer.extend_from_slice(b"\r\n$2\r\nNX\r\nPING\r\n");
            assert_eq!(decoder.decode(&buffer, true).ok(), Some(None));
            assert_eq!(decoder.discard(&mut buffer), length + 1);
            let end = decoder.decode(&buffer, true).ok().flatten().unwrap();
            assert!(decoder.is_discarded() && decoder.take_discard_reason().is_none());
            assert_eq!(&buffer[end..], b"PING\r\n");
        }
    }

    #[test]
    fn a_command_without_a_login_may_have_only_one_long_argument() {
        let long = format!("$16384\r\n{}\r\n", "x".repeat(16384));
        let (commands, error) = feed(
            &[format!("*2\r\n$4\r\nAUTH\r\n{long}").repeat(3).as_bytes()],
            false,
        );
        assert_eq!((commands.len(), error), (3, None));
        for input in [format!("*10\r\n{long}{long}"), "x".repeat(30_000)] {
            let pieces: Vec<&[u8]> = input.as_bytes().chunks(1000).collect();
            assert_eq!(
                feed(&pieces, false).1.as_deref(),
                Some("too big unauthenticated command")
            );
            assert_eq!(feed(&pieces, true).1, None);
        }
    }

    #[test]
    fn garbage_never_panics() {
        let mut seed = 0x2545_F491_4F6C_DD1Du64;
        for _ in 0..20_000 {
            let bytes: Vec<u8> = (0..24)
                .map(|_| {
                    seed ^= seed << 13;
                    seed ^= seed >> 7;
                    seed ^= seed << 17;
                    b"*$0123\r\n\"'\\x -ab\0"[(seed % 17) as usize]
                })
                .collect();
            feed(&[&bytes[..7], &bytes[7..]], true);
        }
    }
}
