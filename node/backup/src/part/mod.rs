//! Writes records to the parts of a backup, and reads them back.

mod reader;
mod summary;
mod writer;

pub use reader::PartReader;
pub use writer::{PART_BYTES, PartWriter};

#[cfg(test)]
mod tests;
