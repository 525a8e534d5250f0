//! Translates the source's changes of its libraries of functions into writes to their key.
//!
//! A server replicates such a command only if it has succeeded, so its conditions need no check. In a Redis Cluster,
//! each primary sends the same commands, and repeating one changes nothing.

use crate::import::LibrarySizes;
use bytes::Bytes;
use flotilla_kv::database::TenantId;
use flotilla_kv::functions::{self, StoredLibrary};
use flotilla_rdb::functions::{name_in, read_payload};

/// Returns the encoded writes for the `words` of a FUNCTION in `tenant`, or the reason why it cannot be applied.
pub(super) fn translate(tenant: TenantId, words: &[Bytes]) -> Result<Vec<Bytes>, String> {
    let key = functions::stored_key(tenant);
    let subcommand = words.get(1).map(|word| word.to_ascii_lowercase());
    match (subcommand.as_deref(), words) {
        (Some(b"load"), [_, _, .., source]) => Ok(Vec::from_iter(store(&key, vec![source.clone()])?)),
        (Some(b"delete"), [_, _, name]) => Ok(vec![functions::delete(&key, name).encode()]),
        (Some(b"flush"), _) => Ok(vec![functions::delete_all(&key).encode()]),
        (Some(b"restore"), [_, _, payload, policy @ ..]) => {
            let sources =
                read_payload(payload).map_err(|error| format!("cannot read the payload: {error}"))?;
            let flushes = policy.iter().any(|word| word.eq_ignore_ascii_case(b"flush"));
            let flush = flushes.then(|| functions::delete_all(&key).encode());
            Ok(flush.into_iter().chain(store(&key, sources)?).collect())
        }
        _ => Err("ERR unknown subcommand".to_owned()),
    }
}

/// Returns the write that stores the libraries with these `sources`, or `None` if there are none. Fails if they are
/// too large.
fn store(key: &[u8], sources: Vec<Bytes>) -> Result<Option<Bytes>, String> {
    let mut sizes = LibrarySizes::default();
    sources.iter().for_each(|source| sizes.add(source));
    if let Some(kind) = sizes.obstacle() {
        return Err(format!("{kind} are not supported"));
    }
    let named = sources.into_iter().map(|source| (name_in(&source), source));
    let libraries: Vec<StoredLibrary> = named.collect();
    Ok((!libraries.is_empty()).then(|| functions::store(key, &libraries).encode()))
}
