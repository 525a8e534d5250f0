//! Turns a payload of DUMP into one entry, by the rules for the keys of a file.

use super::check::obstacle;
use super::input::Settings;
use super::libraries::LibrarySizes;
use flotilla_backup::lines::{Assembler, Entry, Item};
use flotilla_rdb::{Event, Key};

impl Settings {
    /// Returns the entry for `key` of the cluster with the value in `payload`. A collection has all its
    /// members in one piece.
    ///
    /// # Errors
    ///
    /// Returns the reason why the key cannot be imported.
    pub(crate) fn entry_of(&self, key: &Key, payload: &[u8]) -> Result<Entry, String> {
        let mut assembler = Assembler::new(self.limits.value_bytes);
        let mut items = Vec::new();
        let mut outcome = Ok(());
        let read = flotilla_rdb::read_large_payload(payload, &mut |mut event| {
            if let Event::Begin(begun) = &mut event {
                *begun = Key {
                    kind: begun.kind,
                    ..key.clone()
                };
            }
            outcome = assembler.take(event, &mut items);
            outcome.is_ok()
        });
        outcome?;
        read.map_err(|error| format!("cannot read the value: {error}"))?;
        let unsupported = |kind: &str| format!("{kind} are not supported");
        let mut members = Vec::new();
        let mut last = None;
        for item in items {
            match item {
                Item::Unsupported(_, kind) => return Err(unsupported(kind)),
                Item::Entry(mut entry) => {
                    if let Some(piece) = &mut entry.collection {
                        members.append(&mut piece.members);
                    }
                    last = Some(entry);
                }
            }
        }
        let mut entry = last.ok_or("the collection is empty")?;
        if let Some(piece) = &mut entry.collection {
            piece.from.clear();
            piece.members = members;
        }
        obstacle(self, &entry)
            .or_else(|| LibrarySizes::default().add_entry(&entry))
            .map_or(Ok(entry), |kind| Err(unsupported(kind)))
    }
}
