//! Reads the structure of a file, or of a payload of DUMP.

use crate::error::Error;
use crate::input::{Input, STRING_BYTES_MAX};
use crate::model::{Event, Key, Visit};
use crate::numbers::{self, VALKEY_VERSION};
use crate::value;
use crc_fast::{CrcAlgorithm, checksum};
use std::io::Read;

/// Returns `true` if a file that begins with `start` is meant to be an RDB file.
pub fn is_rdb(start: &[u8]) -> bool {
    start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")
}

fn is_known(version: u16) -> bool {
    matches!(version, 6..=14 | VALKEY_VERSION)
}

/// Passes the keys of a file to `visit`. The checksum is verified only after the last key.
///
/// # Errors
///
/// Fails if the file cannot be read, is damaged or has an unknown version, or if `visit` returns `false`.
pub fn read_file(file: &mut dyn Read, visit: Visit<'_>) -> Result<(), Error> {
    let input = &mut Input::new(file, usize::MAX);
    let header: [u8; 9] = input.array()?;
    let digits = header.strip_prefix(b"REDIS").or(header.strip_prefix(b"VALKEY"));
    let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    let version = version.ok_or_else(|| input.damaged("the header is malformed"))?;
    if !is_known(version) {
        return Err(Error::Version(version));
    }
    read_records(input, version, visit)?;
    let computed = input.checksum();
    // A server with `rdbchecksum no` writes zero.
    if ![computed, 0].contains(&u64::from_le_bytes(input.array()?)) {
        return Err(input.damaged("the contents do not match the checksum"));
    }
    if input.has_more()? {
        Err(input.damaged("other data, such as an append-only log, follows the snapshot"))
    } else {
        Ok(())
    }
}

fn read_records(input: &mut Input<'_>, version: u16, visit: Visit<'_>) -> Result<(), Error> {
    let mut database = 0;
    let mut deadline = None;
    loop {
        input.has_skipped = false;
        match input.byte()? {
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
            numbers::PROPERTY => drop((input.string()?, input.string()?)),
            // Modules write their settings even if they have no keys.
            numbers::MODULE_DATA => input.skip_numbers(3).and_then(|()| input.skip_module_values())?,
            numbers::VALKEY_SLOT_IMPORT if version == VALKEY_VERSION => {
                return Err(input.damaged("an unfinished migration of slots makes the keys incomplete"));
            }
            numbers::KEY_METADATA => {
                input.repeat(|input| input.skip(4).and_then(|()| input.skip_module_values()))?
            }
            numbers::FUNCTIONS => {
                // The first line of a library has its name.
                let mut name = input.string()?;
                name.truncate(name.iter().take_while(|byte| **byte != b'\n').count());
                let key = Key {
                    name,
                    ..Key::default()
                };
                if !(visit(Event::Begin(key)) && visit(Event::Unsupported("libraries of functions"))) {
                    return Err(Error::Stopped);
                }
            }
            encoding => {
                let key = Key {
                    database,
                    name: input.string()?,
                    deadline: deadline.take(),
                    ..Key::default()
                };
                value::read(input, (version, encoding), key, visit)?;
            }
        }
    }
}

/// Returns the value and the version of a payload, if it has a known version and the right checksum.
fn open_payload(payload: &[u8]) -> Option<(&[u8], u16)> {
    let (covered, stated) = payload.split_last_chunk()?;
    let (value, version) = covered.split_last_chunk()?;
    let version = u16::from_le_bytes(*version);
    (is_known(version) && checksum(CrcAlgorithm::Crc64Redis, covered) == u64::from_le_bytes(*stated))
        .then_some((value, version))
}

/// Returns `true` if a payload of DUMP has a known version and the right checksum.
pub fn has_valid_footer(payload: &[u8]) -> bool {
    open_payload(payload).is_some()
}

/// Passes the value in a payload of DUMP to `visit`, as a key without a name.
///
/// # Errors
///
/// Fails if the payload is damaged or has an unknown version, or if `visit` returns `false`.
pub fn read_payload(payload: &[u8], visit: Visit<'_>) -> Result<(), Error> {
    let (mut value, version) = open_payload(payload).unwrap_or_default();
    let input = &mut Input::new(&mut value, payload.len());
    input.expansion_left = STRING_BYTES_MAX;
    let encoding = input.byte()?;
    value::read(input, (version, encoding), Key::default(), visit)
}
