//! The scripts in a node's memory, within `CACHED_SCRIPTS_MAX` and `CACHED_SCRIPT_BYTES_MAX`.
//!
//! Eviction uses the clock algorithm. A script is *wanted* if it was loaded or called by its SHA-1 since the hand last
//! passed it. So a client that sends ever new scripts with EVAL does not displace those that others use.

use crate::limits::{CACHED_SCRIPT_BYTES_MAX, CACHED_SCRIPTS_MAX};
use flotilla_script::Script;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Cache {
    /// Each script by its SHA-1, and whether it is wanted.
    scripts: HashMap<String, (Arc<Script>, bool)>,
    /// The SHA-1s in the order in which the hand reaches them.
    clock: VecDeque<String>,
    bytes: usize,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.scripts.len()
    }

    pub(super) fn contains(&self, sha: &str) -> bool {
        self.scripts.contains_key(sha)
    }

    pub(super) fn shas(&self) -> impl Iterator<Item = &String> {
        self.clock.iter()
    }

    /// Returns a script without marking it as wanted.
    pub(super) fn peek(&self, sha: &str) -> Option<Arc<Script>> {
        self.scripts.get(sha).map(|(script, _)| script.clone())
    }

    /// Returns a script, and marks it as wanted.
    pub(super) fn get(&mut self, sha: &str) -> Option<Arc<Script>> {
        let (script, is_wanted) = self.scripts.get_mut(sha)?;
        *is_wanted = true;
        Some(script.clone())
    }

    /// Adds a script. Returns the SHA-1s of the others that it has evicted.
    pub(super) fn insert(&mut self, script: Arc<Script>, is_wanted: bool) -> Vec<String> {
        let mut evicted = Vec::new();
        if let Some((_, was_wanted)) = self.scripts.get_mut(script.sha()) {
            *was_wanted |= is_wanted;
            return evicted;
        }
        self.bytes += script.source().len();
        while (self.len() >= CACHED_SCRIPTS_MAX || self.bytes > CACHED_SCRIPT_BYTES_MAX)
            && let Some(sha) = self.clock.pop_front()
        {
            let (old, was_wanted) = self.scripts.get_mut(&sha).expect("the clock lists the scripts");
            if std::mem::take(was_wanted) {
                self.clock.push_back(sha);
            } else {
                self.bytes -= old.source().len();
                self.scripts.remove(&sha);
                evicted.push(sha);
            }
        }
        self.clock.push_back(script.sha().to_owned());
        self.scripts.insert(script.sha().to_owned(), (script, is_wanted));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_new_scripts_spares_one_that_is_in_use() {
        let script = |number: usize| Arc::new(Script::new(format!("return {number}").as_bytes()).unwrap());
        let mut cache = Cache::default();
        let used = script(0);
        cache.insert(used.clone(), true);
        let mut evicted = 0;
        for number in 1..3 * CACHED_SCRIPTS_MAX {
            evicted += cache.insert(script(number), false).len();
            assert!(number % 1000 != 0 || cache.get(used.sha()).is_some());
        }
        assert_eq!(
            (cache.len(), evicted),
            (CACHED_SCRIPTS_MAX, 2 * CACHED_SCRIPTS_MAX)
        );
        assert!(!cache.contains(script(1).sha()));
    }
}
