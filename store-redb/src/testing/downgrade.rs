//! Moves all rows of an open store into the tables of format 2, so that any test can exercise the conversion.

use crate::database::tables::{CHUNKS, DATA, StorageFailure, seal};
use crate::format::codec::put_varint;
use crate::runs::{Access, Cursor, Depth, Direction, KeyRange};
use crate::store::Store;
use redb::WriteTransaction;
use std::sync::Arc;

/// The largest value that format 2 stored in its row. Longer values were split into chunks.
const INLINE_BYTES_MAX: usize = 2048;
/// The size of a chunk and its key in format 2.
const CHUNK_ROW_BYTES: usize = 4040;

/// Rewrites all stored rows in format 2, in one durable commit. Call it just after the store was opened,
/// before any thread or step runs. A disk failure exits the process as usual.
pub fn downgrade(store: &Store) {
    let engine = &store.engine;
    let rewritten = engine.writer().publish(redb::Durability::Immediate, |next| {
        for table in [DATA, CHUNKS] {
            next.transaction.open_table(table)?.retain(|_, _| false)?;
        }
        let version = Arc::new(next.version.clone());
        let mut cursor = Cursor::new(&version, KeyRange::all(), Direction::Forward, Access::Bulk);
        while cursor.advance(&engine.runs)? {
            if let Some(value) = cursor.read(&engine.runs, Depth::Whole)? {
                write_row(&next.transaction, cursor.key(), &value.bytes)?;
            }
        }
        next.version.remove(&engine.runs, &KeyRange::all())
    });
    engine.outcome("write the tables of format 2", rewritten);
}

fn write_row(transaction: &WriteTransaction, key: &[u8], value: &[u8]) -> Result<(), StorageFailure> {
    let mut row = vec![u8::from(value.len() > INLINE_BYTES_MAX)];
    if value.len() <= INLINE_BYTES_MAX {
        row.extend_from_slice(value);
    } else {
        let parts = value.chunks(CHUNK_ROW_BYTES.saturating_sub(key.len()).max(1024));
        put_varint(&mut row, value.len() as u64);
        put_varint(&mut row, parts.len() as u64);
        let mut chunks = transaction.open_table(CHUNKS)?;
        for (number, part) in (0_u32..).zip(parts) {
            let chunk_key = [key, &number.to_be_bytes()].concat();
            chunks.insert(chunk_key.as_slice(), seal(&chunk_key, part).as_slice())?;
        }
    }
    transaction
        .open_table(DATA)?
        .insert(key, seal(key, &row).as_slice())?;
    Ok(())
}
