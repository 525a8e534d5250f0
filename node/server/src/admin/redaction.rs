//! Removes the names of keys that a reader may not see from the reports of the nodes.
//!
//! The node that serves the reader does this, because the other nodes may run a release that sends all names.

use super::transactions::TransactionList;
use flotilla_access::{HIDDEN, KeyNames};
use flotilla_router::load::top::Hottest;
use flotilla_router::slow::{Slow, known_start};
use std::hash::RandomState;

/// Returns `true` if `names` shows the key that has this `text` in a report.
fn shows_key(names: &KeyNames, text: &str) -> bool {
    match known_start(text) {
        (stored, true) => names.shows(&stored),
        (_, false) => shows_start(names, text),
    }
}

/// Returns `true` if `names` shows all keys whose text in a report starts like `text`.
fn shows_start(names: &KeyNames, text: &str) -> bool {
    // `shows_prefix` accepts an empty start, which reveals nothing. Here the rest of the text would be revealed too.
    let (mut stored, _) = known_start(text);
    stored.push(0);
    names.shows_prefix(&stored)
}

pub(super) fn hide_slow_keys<'a>(names: &KeyNames, requests: impl IntoIterator<Item = &'a mut Slow>) {
    let keys = requests.into_iter().filter_map(|request| request.key.as_mut());
    for key in keys.filter(|key| !shows_key(names, key)) {
        HIDDEN.clone_into(key);
    }
}

/// Hides keys and tags in the reports of several nodes. The rates of one key can still be added up.
pub(super) fn hide_hot_keys<'a>(names: &KeyNames, reports: impl Iterator<Item = &'a mut Hottest>) {
    let secret = RandomState::new();
    for report in reports {
        let keys = report.keys.iter_mut().filter(|key| !shows_key(names, &key.name));
        let tags = report
            .tags
            .iter_mut()
            .filter(|tag| !shows_start(names, &tag.name));
        keys.chain(tags).for_each(|hot| hot.rename(HIDDEN, &secret));
    }
}

pub(super) fn hide_locked_keys(names: &KeyNames, list: &mut TransactionList) {
    for row in list.oldest.iter_mut().filter(|row| !names.shows(&row.first_key)) {
        row.first_key = HIDDEN.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::transactions::TransactionRow;
    use flotilla_access::User;
    use flotilla_kv::database;
    use flotilla_router::slow::shortened;
    use std::sync::Arc;

    fn names(rules: &str) -> KeyNames {
        let mut user = User::default();
        rules.split(' ').for_each(|rule| user.apply(rule).unwrap());
        KeyNames::of(&Arc::new(user), false)
    }

    #[test]
    fn an_escaped_or_shortened_key_is_shown_only_if_its_start_proves_the_right() {
        let names = names("~shop:* ~*:cart ~*. db=0,2");
        let shows = |number, key: &[u8]| shows_key(&names, &shortened(&database::key(number, key)));
        assert!(shows(0, b"shop:\xff") && shows(2, b"shop:1") && shows(0, b"ann:cart"));
        assert!(shows(0, &[&b"shop:"[..], &[b'x'; 99]].concat()));
        assert!(!shows(1, b"shop:1") && !shows(0, b"\xfftoken") && !shows(0, br"\db2:shop:1"));
        assert!(!shows(0, &[b'x'; 99]) && !shows(0, b"ann:cart\ntoken"));
    }

    #[test]
    fn a_transaction_keeps_its_row_without_a_forbidden_key() {
        let row = |key: &str| TransactionRow {
            id: String::new(),
            coordinator: 1,
            range: 2,
            home: 2,
            is_committed: false,
            age_ms: 0,
            keys: 1,
            first_key: key.into(),
            waiters: 0,
        };
        let mut list = TransactionList {
            oldest: vec![row("shop:1"), row("token")],
            total: 2,
        };
        hide_locked_keys(&names("~shop:*"), &mut list);
        assert_eq!(list.oldest, [row("shop:1"), row(HIDDEN)]);
    }
}
