//! Detects the encoding of an input from its first bytes, and converts it to UTF-8.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

/// The byte order mark in UTF-8.
pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The size of the buffers for reading.
pub(super) const BUFFER_BYTES: usize = 16 << 10;
/// The number of UTF-16 code units that are converted at once.
const UNITS_AT_ONCE: usize = 1024;
/// A byte that UTF-8 never contains. It stands for malformed UTF-16, so that the error names the line.
const INVALID: u8 = 0xff;

/// The first bytes of the formats that are not accepted, with the reason.
const FOREIGN_FORMATS: [(&[u8], &str); 5] = [
    (b"\xff\xfe\0\0", "the text is UTF-32: save it as UTF-8"),
    (b"\0\0\xfe\xff", "the text is UTF-32: save it as UTF-8"),
    (
        b"\x1f\x8b",
        "the data is compressed with gzip: pipe it through `gzip -dc`",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "the data is compressed with zstd: pipe it through `zstd -dc`",
    ),
    (b"PK\x03\x04", "the data is a zip archive: unpack it first"),
];

/// Reads up to `count` bytes. Returns them, and a reader that yields them again before the rest of `input`.
pub(super) fn peek<R: Read>(mut input: R, count: u64) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    input.by_ref().take(count).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(input)))
}

/// Returns the reason why an input that begins with `start` cannot be JSON lines, if it has another known format.
pub(super) fn foreign_format(start: &[u8]) -> Option<&'static str> {
    let found = FOREIGN_FORMATS.iter().find(|(magic, _)| start.starts_with(magic));
    found.map(|(_, reason)| *reason)
}

/// Returns `input`, which begins with `start`, as UTF-8. UTF-16 is recognized by its byte order mark, or by the
/// zero byte of its first character, which is ASCII in any valid input.
pub fn as_utf8<'a>(start: &[u8], input: impl Read + 'a) -> Box<dyn Read + 'a> {
    let unit_of = match start {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return Box::new(input),
    };
    Box::new(Utf16 {
        input: BufReader::with_capacity(BUFFER_BYTES, input),
        unit_of,
        converted: Cursor::default(),
    })
}

/// A reader that converts UTF-16 to UTF-8.
struct Utf16<R> {
    input: BufReader<R>,
    unit_of: fn([u8; 2]) -> u16,
    converted: Cursor<Vec<u8>>,
}

impl<R: Read> Utf16<R> {
    /// Reads the next code units. They never end with the first half of a surrogate pair unless the input ends.
    fn next_units(&mut self) -> io::Result<Vec<u16>> {
        let mut units = Vec::new();
        let is_pair_open = |units: &[u16]| matches!(units.last(), Some(0xd800..=0xdbff));
        while units.len() < UNITS_AT_ONCE + usize::from(is_pair_open(&units))
            && !self.input.fill_buf()?.is_empty()
        {
            let mut pair = [0; 2];
            match self.input.read_exact(&mut pair) {
                Ok(()) => units.push((self.unit_of)(pair)),
                // Half a code unit is as malformed as half a surrogate pair.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => units.push(0xd800),
                Err(error) => return Err(error),
            }
        }
        Ok(units)
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.converted.fill_buf()?.is_empty() {
            let mut text = Vec::new();
            for decoded in char::decode_utf16(self.next_units()?) {
                match decoded {
                    Ok(char) => text.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes()),
                    Err(_) => text.push(INVALID),
                }
            }
            self.converted = Cursor::new(text);
        }
        self.converted.read(buffer)
    }
}
