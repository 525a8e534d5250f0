//! Decides which names of keys a party may see.
//!
//! The key of a session is often its token, so a party sees only the names of the keys that it may read. Every
//! report, event and list of ranges asks [`KeyNames`]. A log has no known reader, so it names no key at all.

use crate::rights::{KeyAccess, Rights};
use crate::role::Right;
use crate::user::User;
use flotilla_kv::database::{self, DatabaseId};
use std::sync::Arc;

/// The text that a report has in place of a name that its reader may not see.
pub const HIDDEN: &str = "(hidden)";

/// The keys whose names one party may see. All methods take keys in their stored form.
#[derive(Clone, Debug)]
pub enum KeyNames {
    /// The party may read all keys of all databases.
    All,
    /// The party may read the keys that the rules of this user permit.
    Limited(Arc<User>),
    /// The party may read no key.
    None,
}

impl KeyNames {
    /// Returns the names that `user` may see on the native and HTTP ports, where a role that may take backups
    /// can read all keys. Other users are limited to their own tenant if the cluster `has_tenants`.
    pub fn of(user: &Arc<User>, has_tenants: bool) -> KeyNames {
        if user.has(Right::Snapshot) {
            KeyNames::All
        } else if has_tenants {
            KeyNames::Limited(user.clone())
        } else {
            KeyNames::by_rules(user)
        }
    }

    /// Returns the names that `user` may see on the Redis ports, where a role has no effect. A Redis connection never
    /// meets the keys of another tenant, so the result need not exclude them.
    pub fn by_rules(user: &Arc<User>) -> KeyNames {
        if user.rights.allows_all_keys(KeyAccess::Read) && user.rights.allows_all_databases() {
            KeyNames::All
        } else {
            KeyNames::Limited(user.clone())
        }
    }

    /// Returns `true` if the party may see the name `key` in the database `number` of its own tenant.
    pub fn shows_own(&self, number: u16, key: &[u8]) -> bool {
        match self {
            KeyNames::Limited(user) => self.shows(&database::key(user.tenant.database(number), key)),
            _ => self.shows_all(),
        }
    }

    /// Returns `true` if the party may see the name of every key.
    pub fn shows_all(&self) -> bool {
        matches!(self, KeyNames::All)
    }

    /// Returns `true` if the party may see the name of the key `stored`.
    pub fn shows(&self, stored: &[u8]) -> bool {
        let (id, key) = database::split(stored);
        let rights = self.rights_in(id);
        self.shows_all() || rights.is_some_and(|rights| rights.allows_key(key, KeyAccess::Read))
    }

    /// Returns `true` if the party may see a text that can be the start of a longer key, such as a tag or the
    /// border of a range. The party must be able to read every key that starts with it.
    pub fn shows_prefix(&self, stored: &[u8]) -> bool {
        let (id, key) = database::split(stored);
        self.shows_all() || key.is_empty() || self.prefixes_in(id).any(|prefix| key.starts_with(&prefix))
    }

    /// Returns the greatest position up to the hidden `border` that follows from the party's own rules. No
    /// readable prefix ends between the two, so both have the same keys of those prefixes on their left.
    pub fn known_position(&self, border: &[u8]) -> Vec<u8> {
        let (id, _) = database::split(border);
        let starts = database::spans(id).into_iter();
        let starts = starts.map(|(start, _)| start.to_vec());
        let ends = self.prefixes_in(id).filter_map(|mut prefix| {
            let last = prefix.last_mut()?;
            *last = last.checked_add(1)?;
            Some(database::key(id, &prefix).into_owned())
        });
        let known = starts.chain(ends).filter(|position| position[..] <= *border);
        known.max().unwrap_or_default()
    }

    /// Returns the rules that limit the party in a database, or `None` if it has none that apply there.
    fn rights_in(&self, id: DatabaseId) -> Option<&Rights> {
        match self {
            KeyNames::Limited(user)
                if user.tenant == id.tenant() && user.rights.allows_database(id.number()) =>
            {
                Some(&user.rights)
            }
            _ => None,
        }
    }

    /// Returns the prefixes of which the party's rules permit reading every key in a database.
    fn prefixes_in(&self, id: DatabaseId) -> impl Iterator<Item = Vec<u8>> {
        let prefixes = self.rights_in(id).into_iter();
        let prefixes = prefixes.flat_map(Rights::readable_prefixes);
        prefixes.filter_map(|(prefix, is_complete)| is_complete.then_some(prefix))
    }
}

/// The placeholder that a native client gets instead of a border that it may not see.
///
/// Clients compare borders with keys, so the encoding is a key too. It sorts directly after `base`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HiddenBorder<'a> {
    /// An earlier position that the client knows.
    pub base: &'a [u8],
    /// The order of this placeholder among those with the same base.
    pub rank: u32,
    /// The ID of the range that starts at the border, or 0 if the client will not send the placeholder back.
    pub range: u64,
}

impl<'a> HiddenBorder<'a> {
    /// Returns the placeholder in the form of a stored key.
    pub fn encode(self) -> Vec<u8> {
        let rank = self.rank.to_be_bytes();
        let range = self.range.to_be_bytes();
        [self.base, &[0], &rank, &range, HIDDEN.as_bytes()].concat()
    }

    /// Returns the placeholder that `border` encodes, or `None` if it is a real border.
    pub fn decode(border: &'a [u8]) -> Option<HiddenBorder<'a>> {
        let (rest, range) = border.strip_suffix(HIDDEN.as_bytes())?.split_last_chunk()?;
        let (rest, rank) = rest.split_last_chunk()?;
        Some(HiddenBorder {
            base: rest.strip_suffix(&[0])?,
            rank: u32::from_be_bytes(*rank),
            range: u64::from_be_bytes(*range),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::role::Role;

    fn user(role: Option<Role>, rules: &str) -> Arc<User> {
        let mut user = User {
            role,
            ..User::default()
        };
        rules.split(' ').for_each(|rule| user.apply(rule).unwrap());
        Arc::new(user)
    }

    #[test]
    fn a_name_needs_the_right_to_read_its_key_in_its_database() {
        let names = KeyNames::of(&user(Some(Role::Operator), "~shop:* %W~log:* ~?? db=0,2"), false);
        let shows = |number: u16, key: &str| names.shows(&database::key(number, key.as_bytes()));
        assert!(shows(0, "shop:1") && shows(2, "shop:1") && shows(0, "se"));
        assert!(!shows(1, "shop:1") && !shows(0, "log:1") && !shows(0, "sess:1"));
        assert!(names.shows_prefix(b"shop:1") && !names.shows_prefix(b"se"));
        assert!(!KeyNames::None.shows(b"shop:1") && !KeyNames::None.shows_prefix(b"s"));
    }

    #[test]
    fn the_role_backup_sees_all_names_except_on_the_redis_ports() {
        let saver = user(Some(Role::Backup), "~shop:*");
        assert!(KeyNames::of(&saver, false).shows_all() && !KeyNames::by_rules(&saver).shows(b"sess:1"));
        assert!(KeyNames::by_rules(&user(None, "%R~*")).shows_all());
        assert!(!KeyNames::of(&user(None, "~* db=0"), false).shows_all());
    }

    #[test]
    fn only_a_whole_placeholder_is_decoded() {
        let hidden = HiddenBorder {
            base: b"",
            rank: 7,
            range: 9,
        };
        let encoded = hidden.encode();
        assert_eq!(HiddenBorder::decode(&encoded), Some(hidden));
        for cut in 1..=encoded.len() {
            assert_eq!(HiddenBorder::decode(&encoded[cut..]), None);
            assert_eq!(HiddenBorder::decode(&encoded[..cut - 1]), None);
        }
    }
}
