//! Translates RESTORE. A client's RESTORE has limits on its size, but a key of the source must arrive
//! whenever a snapshot could hold it.

use crate::import::Settings;
use bytes::Bytes;
use flotilla_backup::pieces;

use flotilla_kv::types::dump::DumpOperation;
use flotilla_kv::{Command, Lifetime, Slice, Typed, number};
use flotilla_rdb::Key;

/// Returns the encoded write for the `words` of a RESTORE in the cluster's `database`, or the reason why it
/// cannot be applied. The source has accepted the command, so it always replaces the key.
pub(super) fn translate(settings: &Settings, database: u16, words: &[Bytes]) -> Result<Bytes, String> {
    let [_, name, ms, payload, options @ ..] = words else {
        return Err("it has too few arguments".to_owned());
    };
    let lifetime = match number::parse(ms).ok_or("its time to live is not a number")? {
        0 => Lifetime::Forever,
        ms if options.iter().any(|word| word.eq_ignore_ascii_case(b"absttl")) => Lifetime::Until(ms),
        ms => Lifetime::After(ms),
    };
    let key = Key {
        database,
        name: name.clone(),
        ..Key::default()
    };
    let entry = settings.entry_of(&key, payload)?;
    let operation = DumpOperation::Restore {
        content: Ok(pieces::content(&entry.value, entry.collection.as_ref())),
        lifetime,
        replaces: true,
    };
    let stored = settings.stored_key(database, name);
    let typed = Typed {
        keys: vec![Slice(&stored)],
        seed: 0,
        operation: operation.into(),
        orders_whole_names: false,
    };
    Ok(Command::Typed(typed).encode())
}
