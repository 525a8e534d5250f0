//! Reads the structure of a file, or of a payload of DUMP.

use crate::error::Error;
use crate::functions;
use crate::input::{EXPANDED_BYTES_MAX, Input};
use crate::model::{Event, Key, Kind, Visit};
use crate::numbers::{self, CHECKSUM_VERSION, VALKEY_VERSION};
use crate::value;
use crc_fast::{CrcAlgorithm, checksum};
use std::io::Read;

/// The length of the hexadecimal mark that ends a transfer to a replica. `redis-cli --rdb -` leaves it in its
/// output.
const MARK_BYTES: usize = 40;

const CHECKSUM_BYTES: usize = 8;

/// Returns `true` if a file that begins with `start` is meant to be an RDB file.
pub fn is_rdb(start: &[u8]) -> bool {
    start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")
}

fn is_known(version: u16) -> bool {
    matches!(version, 1..=14 | VALKEY_VERSION)
}

/// Passes the keys of a file to `visit`. The checksum is verified only after the last key.
///
/// # Errors
///
/// Fails if the file cannot be read, is damaged, has an unknown version or record, or is the base of an
/// append-only log, or if `visit` returns `false`.
pub fn read_file(file: &mut dyn Read, visit: Visit<'_>) -> Result<(), Error> {
    let input = &mut Input::new(file, usize::MAX);
    let header: [u8; 9] = input.array()?;
    let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
    let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    let version = version.ok_or_else(|| input.damaged("the header is malformed"))?;
    if !is_known(version) {
        return Err(Error::Version(version));
    }
    match read_records(input, version, visit) {
        Err(Error::UnknownRecord { offset, .. }) if version < CHECKSUM_VERSION || !is_intact(input)? => {
            let problem = "a key has an unknown type";
            return Err(Error::Damaged { offset, problem });
        }
        outcome => outcome?,
    }
    let computed = input.checksum();
    // A server with `rdbchecksum no` writes zero.
    if version >= CHECKSUM_VERSION && ![computed, 0].contains(&u64::from_le_bytes(input.array()?)) {
        return Err(input.damaged("the contents do not match the checksum"));
    }
    let trailing = input.damaged("other data, such as an append-only log, follows the snapshot");
    let (rest, _) = input.tail(MARK_BYTES + 1)?;
    if without_mark(&rest).is_empty() {
        Ok(())
    } else {
        Err(trailing)
    }
}

fn without_mark(bytes: &[u8]) -> &[u8] {
    match bytes.split_last_chunk::<MARK_BYTES>() {
        Some((before, mark)) if mark.iter().all(u8::is_ascii_hexdigit) => before,
        _ => bytes,
    }
}

/// Skips the rest of a file, and returns `true` if it ends with the right checksum or with none.
fn is_intact(input: &mut Input<'_>) -> Result<bool, Error> {
    let (tail, mut digest) = input.tail(1 + CHECKSUM_BYTES + MARK_BYTES)?;
    let Some((covered, stated)) = without_mark(&tail).split_last_chunk::<CHECKSUM_BYTES>() else {
        return Ok(false);
    };
    digest.update(covered);
    Ok(
        covered.last() == Some(&numbers::END)
            && [digest.finalize(), 0].contains(&u64::from_le_bytes(*stated)),
    )
}

/// Returns the data type of the key whose first byte `record` has just been read.
fn kind_of(input: &Input<'_>, version: u16, record: u8) -> Result<Kind, Error> {
    value::kind_of(version, record).ok_or(Error::UnknownRecord {
        offset: input.offset(),
        record,
    })
}

fn read_records(input: &mut Input<'_>, version: u16, visit: Visit<'_>) -> Result<(), Error> {
    let mut database = 0;
    let mut deadline = None;
    let mut previous = None;
    loop {
        input.has_skipped = false;
        let record = input.byte()?;
        // Consecutive libraries form one key.
        let continues = match (
            previous.replace(record) == Some(numbers::FUNCTIONS),
            record == numbers::FUNCTIONS,
        ) {
            (false, true) => visit(Event::Begin(functions::key())),
            (true, false) => visit(Event::End),
            _ => true,
        };
        continues.then_some(()).ok_or(Error::Stopped)?;
        match record {
            numbers::END => return Ok(()),
            numbers::DATABASE => {
                let number = u16::try_from(input.number()?);
                database = number.map_err(|_| input.damaged("the number of a database is above 65535"))?;
            }
            numbers::DEADLINE_MS => deadline = Some(input.time()?),
            numbers::DEADLINE_SECONDS => {
                deadline = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000)
            }
            numbers::DATABASE_SIZES => input.skip_numbers(2)?,
            numbers::SLOT_SIZES => input.skip_numbers(3)?,
            numbers::IDLE_TIME => input.skip_numbers(1)?,
            numbers::FREQUENCY => input.skip(1)?,
            numbers::PROPERTY => {
                let name = input.string()?;
                let value = input.string()?;
                // Redis 7.0 has renamed the property.
                if (name == "aof-base" || name == "aof-preamble") && value == "1" {
                    return Err(Error::LogBase);
                }
            }
            // Modules write their settings even if they have no keys.
            numbers::MODULE_DATA => input.skip_numbers(3).and_then(|()| input.skip_module_values())?,
            numbers::VALKEY_SLOT_IMPORT if version == VALKEY_VERSION => {
                return Err(input.damaged("an unfinished migration of slots makes the keys incomplete"));
            }
            numbers::KEY_METADATA => {
                input.repeat(|input| input.skip(4).and_then(|()| input.skip_module_values()))?
            }
            numbers::FUNCTIONS => {
                let field = functions::field_of(functions::read_source(input)?);
                visit(Event::Element(field)).then_some(()).ok_or(Error::Stopped)?;
            }
            encoding => {
                let kind = kind_of(input, version, encoding)?;
                let key = Key {
                    database,
                    name: input.string()?,
                    deadline: deadline.take(),
                    kind,
                };
                value::read(input, encoding, key, visit)?;
            }
        }
    }
}

/// Returns the value and the version of a payload. Fails unless it has the right checksum and a known
/// version.
pub(crate) fn open_payload(payload: &[u8]) -> Result<(&[u8], u16), Error> {
    let checked = payload
        .split_last_chunk::<CHECKSUM_BYTES>()
        .filter(|(covered, stated)| {
            checksum(CrcAlgorithm::Crc64Redis, covered) == u64::from_le_bytes(**stated)
        })
        .and_then(|(covered, _)| covered.split_last_chunk::<2>());
    let (value, version) = checked.ok_or(Error::Damaged {
        offset: payload.len() as u64,
        problem: "the payload does not match its checksum",
    })?;
    match u16::from_le_bytes(*version) {
        version if is_known(version) => Ok((value, version)),
        version => Err(Error::Version(version)),
    }
}

/// Returns `true` if a payload of DUMP has a known version and the right checksum.
pub fn has_valid_footer(payload: &[u8]) -> bool {
    open_payload(payload).is_ok()
}

/// Passes the value in a payload of DUMP to `visit`, as a key without a name. The value is unsupported if its
/// compressed strings expand to more than 64 MiB in all.
///
/// # Errors
///
/// Fails if the payload is damaged or has an unknown version or type, or if `visit` returns `false`.
pub fn read_payload(payload: &[u8], visit: Visit<'_>) -> Result<(), Error> {
    read_expanding(payload, EXPANDED_BYTES_MAX, visit)
}

/// Reads a payload as [`read_payload`] does, but limits only single strings, as [`read_file`] does.
///
/// # Errors
///
/// Fails if the payload is damaged or has an unknown version or type, or if `visit` returns `false`.
pub fn read_large_payload(payload: &[u8], visit: Visit<'_>) -> Result<(), Error> {
    read_expanding(payload, u64::MAX, visit)
}

fn read_expanding(payload: &[u8], expansion_max: u64, visit: Visit<'_>) -> Result<(), Error> {
    let (mut value, version) = open_payload(payload)?;
    let input = &mut Input::new(&mut value, payload.len());
    input.expansion_left = expansion_max;
    let encoding = input.byte()?;
    let key = Key {
        kind: kind_of(input, version, encoding)?,
        ..Key::default()
    };
    value::read(input, encoding, key, visit)
}
