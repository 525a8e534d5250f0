//! Reports the keyspace events of an operation that do not follow from its changed keys (`events.rs`).

use super::{Typed, TypedOperation};
use crate::collection::SavedChanges;
use crate::keyspace::applier::Applier;
use crate::keyspace::notices::News;
use crate::keyspace::state::State;
use bytes::Bytes;

/// Adds the events that the operation `typed` has `noted` for the keys whose changes it has `saved`. It is called
/// before those changes are installed, and only if the operation has succeeded.
pub(super) fn add<S: State + ?Sized>(
    applier: &mut Applier<'_, S>,
    typed: &Typed<'_>,
    mut noted: Vec<(Bytes, News)>,
    saved: &SavedChanges,
) {
    // RESTORE creates consumers, but has only its own event.
    if !matches!(typed.operation, TypedOperation::Dump(_)) {
        noted.retain(|(key, _)| saved.changes(key));
        // Redis has one event for all expired fields of a command.
        noted.dedup();
        applier.notices.list.append(&mut noted);
    }
    // Only the notices may depend on whether a client wants them. The key's row was read before, so this
    // lookup loads nothing, and counts nothing against the limits of a transaction.
    if let Some(key) = typed.keys.first()
        && typed
            .operation
            .inner()
            .event(applier.counters.clock)
            .needs_no_change
        && !saved.changes(key.0)
        && applier.version(key.0).is_some()
    {
        applier.notices.add(key.0, News::Rewritten);
    }
}
