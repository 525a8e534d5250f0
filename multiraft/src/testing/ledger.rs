//! A correct [`Machine`] for tests that uses every feature available to a machine.
//!
//! It uses state in `self`, rows, scans and the clock. Its saved state takes one to three chunks.

use crate::node::{Cause, Context, Machine, decode};
use serde::{Deserialize, Serialize};

/// The padding sizes through which the machine cycles, in bytes. They make its saved state grow and shrink
/// across chunk boundaries.
const PADDINGS: [usize; 4] = [0, 270_000, 100, 540_000];

/// A machine in which every command affects the answers to all later ones, so that a lost or duplicated
/// command is detected.
#[derive(Serialize, Deserialize)]
pub(super) struct Ledger {
    has_rows: bool,
    digest: u64,
    padding: String,
}

impl Ledger {
    pub(super) fn new(has_rows: bool) -> Ledger {
        Ledger {
            has_rows,
            digest: 0,
            padding: String::new(),
        }
    }
}

impl Machine for Ledger {
    type Command = u64;
    type Answer = u64;
    type Query = ();
    /// The digest, a checksum of the padding, the group clock, and all rows as text.
    type Found = (u64, u32, u64, String);

    fn apply(&mut self, number: u64, context: &mut Context<'_>) -> u64 {
        let key = format!("{}/{}", number % 2, number % 11);
        let before = context.get(&key).map_or(0, |value| crc32fast::hash(&value));
        let neighbours = context.scan(&key[..2]).count() as u64;
        for seen in [
            number,
            before.into(),
            neighbours,
            context.clock(),
            context.index(),
        ] {
            self.digest = self.digest.wrapping_mul(1_000_003).wrapping_add(seen);
        }
        if number.is_multiple_of(4) {
            let word = format!("{number:9}");
            self.padding = word.repeat(PADDINGS[(number / 4 % 4) as usize] / word.len());
        }
        if self.has_rows {
            let first = context.scan_from(&key).next();
            if let Some((key, _)) = first.filter(|_| number.is_multiple_of(3)) {
                context.delete(key);
            }
            context.put(key, self.digest.to_string());
        }
        self.digest
    }

    fn query(&self, (): (), context: &Context<'_>) -> Self::Found {
        let padding = crc32fast::hash(self.padding.as_bytes());
        let rows: Vec<_> = context
            .scan("")
            .map(|(key, value)| [&key[..], b"=", &value].concat())
            .collect();
        let rows = String::from_utf8_lossy(&rows.join(&b' ')).into_owned();
        (self.digest, padding, context.clock(), rows)
    }

    /// Loads the state and checks that it has no trailing bytes. The default `load` would not notice a
    /// leftover chunk of an earlier, larger state.
    fn load(&mut self, saved: &[u8]) -> Result<(), Cause> {
        *self = decode(saved)?;
        if self.save()? == saved {
            Ok(())
        } else {
            Err("more is loaded than was saved".into())
        }
    }
}
