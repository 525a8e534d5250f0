//! Joins payloads of DUMP into a file, without decoding their values.
//!
//! A payload is the record of a key without its name, followed by a version and a checksum.

use crate::error::Error;
use crate::numbers::{DATABASE, DEADLINE_MS, END, FUNCTIONS, VALKEY_VERSION};
use crate::reader::open_payload;
use crc_fast::{CrcAlgorithm, Digest};
use std::io::{self, Write};

/// The version of a file without keys.
const EMPTY_VERSION: u16 = 9;

/// The first byte of a length that has eight bytes.
const LONG_LENGTH: u8 = 0x81;

/// A file that is being written.
pub struct PayloadFile<'w> {
    out: &'w mut dyn Write,
    digest: Digest,
    /// The version in the header, which is that of the first payload.
    version: Option<u16>,
    database: u16,
}

impl<'w> PayloadFile<'w> {
    /// Begins a file in `out`, which should be buffered.
    pub fn new(out: &'w mut dyn Write) -> PayloadFile<'w> {
        PayloadFile {
            out,
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
            version: None,
            database: 0,
        }
    }

    /// Appends the key `name`, which has the value in `payload`.
    ///
    /// # Errors
    ///
    /// Fails if the payload is damaged, if its version is unknown or numbers the types differently than that
    /// of the first payload, or if the file cannot be written.
    pub fn add(
        &mut self,
        database: u16,
        name: &[u8],
        deadline: Option<u64>,
        payload: &[u8],
    ) -> Result<(), Error> {
        let (record, version) = open_payload(payload)?;
        let damaged = |problem| Error::Damaged { offset: 0, problem };
        let (encoding, value) = record.split_first().ok_or(damaged("the payload is empty"))?;
        if (self.begin(version)? == VALKEY_VERSION) != (version == VALKEY_VERSION) {
            return Err(damaged("only some of the payloads have the format of Valkey 9"));
        }
        if self.database != database {
            self.database = database;
            self.write(&[&[DATABASE, LONG_LENGTH], &u64::from(database).to_be_bytes()])?;
        }
        if let Some(deadline) = deadline {
            self.write(&[&[DEADLINE_MS], &deadline.to_le_bytes()])?;
        }
        let length = (name.len() as u64).to_be_bytes();
        Ok(self.write(&[&[*encoding, LONG_LENGTH], &length, name, value])?)
    }

    /// Appends the library of functions with this `source`. The libraries must follow all keys.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn add_library(&mut self, source: &[u8]) -> io::Result<()> {
        self.begin(EMPTY_VERSION)?;
        self.write(&[
            &[FUNCTIONS, LONG_LENGTH],
            &(source.len() as u64).to_be_bytes(),
            source,
        ])
    }

    /// Ends the file, and flushes it.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.begin(EMPTY_VERSION)?;
        self.write(&[&[END]])?;
        self.out.write_all(&self.digest.finalize().to_le_bytes())?;
        self.out.flush()
    }

    /// Writes a header with `version` unless the file has one. Returns the version of the file.
    fn begin(&mut self, version: u16) -> io::Result<u16> {
        if self.version.is_none() {
            self.write(&[format!("REDIS{version:04}").as_bytes()])?;
        }
        Ok(*self.version.get_or_insert(version))
    }

    fn write(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        for part in parts {
            self.digest.update(part);
            self.out.write_all(part)?;
        }
        Ok(())
    }
}
