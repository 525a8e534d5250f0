//! Limits the keys that SCAN, KEYS, RANDOMKEY and FLOTILLA.SCAN show to those that the user may read.
//!
//! Ranges know nothing about users, so the gateway filters each page. Between pages, it skips the parts of the
//! key space that lie outside the literal prefixes of the user's patterns.

use crate::database::{Database, user_key};
use crate::fairness::long_work::{self, SHORT_ITEMS_MAX};
use bytes::Bytes;
use flotilla_access::{KeyAccess, KeyNames, User};
use flotilla_kv::answer::Page;
use flotilla_kv::database;
use std::sync::Arc;

/// The keys of one database that a command may list.
#[derive(Clone)]
pub(crate) struct Visibility {
    pub(crate) database: Database,
    /// The user, or `None` if it may read all keys of all databases.
    user: Option<Arc<User>>,
}

impl Visibility {
    /// Returns the keys of `database` that `user` may read.
    pub(crate) fn new(database: Database, user: &Arc<User>) -> Visibility {
        let sees_all = KeyNames::by_rules(user).shows_all();
        let user = (!sees_all).then(|| user.clone());
        Visibility { database, user }
    }

    /// Returns `true` if some keys of the cluster are hidden from the user.
    pub(crate) fn is_restricted(&self) -> bool {
        self.user.is_some()
    }

    /// Returns `true` if a reply may reveal the `stored` key or position.
    pub(crate) fn shows(&self, stored: &[u8]) -> bool {
        self.user.as_ref().is_none_or(|user| {
            let (id, key) = database::split(stored);
            id == self.database.0 && user.rights.allows_key(key, KeyAccess::Read)
        })
    }

    /// Returns the rows of `page` that a reply may reveal.
    pub(crate) fn shown<'a>(&self, page: &'a Page) -> Vec<&'a (Bytes, Option<Bytes>)> {
        let rules = self.user.as_ref().map_or(0, |user| user.rights.key_rule_count());
        long_work::run(rules * page.rows.len() > SHORT_ITEMS_MAX, || {
            page.rows.iter().filter(|(key, _)| self.shows(key)).collect()
        })
    }

    /// Returns the stored prefixes with one of which every visible key begins. None of them begins with another.
    pub(crate) fn prefixes(&self) -> Vec<Bytes> {
        let Some(user) = &self.user else {
            return vec![self.database.start()];
        };
        let stored = |(prefix, _): &(Vec<u8>, bool)| Bytes::copy_from_slice(&self.database.position(prefix));
        let mut prefixes: Vec<Bytes> = user.rights.readable_prefixes().iter().map(stored).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
        prefixes
    }

    /// Returns the first position from `stored` onwards at which a visible key can lie, or `None` if there is
    /// none.
    pub(crate) fn resume(&self, stored: &Bytes) -> Option<Bytes> {
        let stored = self.database.resume(stored)?;
        let Some(user) = &self.user else {
            return Some(stored);
        };
        let key = user_key(&stored);
        let prefixes = user.rights.readable_prefixes();
        let starts = prefixes.iter().filter_map(|(prefix, _)| {
            if key.starts_with(prefix) {
                Some(key)
            } else {
                (key < &prefix[..]).then_some(&prefix[..])
            }
        });
        let start = Bytes::copy_from_slice(&self.database.position(starts.min()?));
        self.database.resume(&start)
    }

    /// Removes the hidden keys from `page`, which a scan of the database has returned. Returns `true` if the
    /// page ended among hidden keys, and now continues behind them.
    pub(crate) fn clip(&self, page: &mut Page) -> bool {
        let has_skipped = self.database.clip(page);
        if !self.is_restricted() {
            return has_skipped;
        }
        // Copy the visible rows, because they would otherwise keep the buffer of the whole page allocated.
        let visible = self.shown(page).into_iter();
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        page.rows = visible
            .map(|(key, value)| (copy(key), value.as_ref().map(copy)))
            .collect();
        let next = page.next.as_ref().and_then(|next| self.resume(next));
        let has_moved = page.next != next;
        page.next = next;
        has_moved || has_skipped
    }
}
