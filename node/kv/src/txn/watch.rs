//! Applies `Command::Watch`, and checks the versions of watched keys (`keyspace/absence.rs`).

use crate::answer;
use crate::encoding::Slice;
use crate::keyspace::absence;
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::state::State;
use crate::limits::{ABSENCE_KEPT_MS, PARTICIPANT_KEYS_MAX};
use crate::operands::{Mark, Watched};
use bytes::Bytes;

impl<S: State + ?Sized> Applier<'_, S> {
    /// Gives the absent ones among the first `keys` an absence row, and answers with the version of each of those keys.
    pub(crate) fn watch(&mut self, keys: &[Slice<'_>]) -> Bytes {
        // The keys are read before the first write, because later reads may have to wait for the disk (`trial.rs`).
        let find = |key: &Slice<'_>| {
            let absence = absence::stored_version(self.state, &self.counters, key.0);
            (self.version(key.0), absence)
        };
        let own_keys = keys.iter().take_while(|key| self.span.contains(key.0));
        let found: Vec<_> = own_keys.take(PARTICIPANT_KEYS_MAX).map(find).collect();
        self.counters.version += 1;
        let expires = self.counters.clock.saturating_add(ABSENCE_KEPT_MS);
        let mut versions = Vec::new();
        for (key, (live, absence)) in keys.iter().zip(found) {
            // An existing row keeps its version, because other clients may be watching the key.
            let version = live.or(absence).unwrap_or(self.counters.version);
            if live.is_none() {
                self.state
                    .put_borrowed(&absence::row(key.0), absence::value(expires, version));
                self.counters.answers_until = self.counters.answers_until.max(expires);
                // The rows of keys that are never created must be swept as fast as they are added.
                let number = self.counters.version + versions.len() as u64;
                if Mark::scrambled(0, number, expires).starts_sweep() {
                    self.sweep();
                }
            }
            versions.push(Some(Bytes::copy_from_slice(&version.to_le_bytes())));
        }
        answer::values(&versions)
    }

    /// Returns `true` if a watched key still has the version that its client has read.
    pub(crate) fn is_unchanged(&self, watched: &Watched<'_>) -> bool {
        self.has_version(watched, &self.find_head(watched.key.0))
    }

    /// Returns `true` if a watched key, which was just `found`, has the version that its client has read.
    pub(crate) fn has_version(&self, watched: &Watched<'_>, found: &KeyLookup) -> bool {
        let version = found.live.as_ref().map(|live| live.version);
        watched.holds(version, || absence::version(self.state, watched.key.0))
    }
}

#[cfg(test)]
mod tests;
