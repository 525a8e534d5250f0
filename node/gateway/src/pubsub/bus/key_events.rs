//! Finds the key that a keyspace notification names, so that only the users who may read the key get it.
//!
//! The key is taken from the message itself, so the check covers every kind of subscription. It is made when a
//! connection writes the message, so it uses the connection's current rights.

use flotilla_access::KeyNames;

/// Returns `true` unless the message names a key that `names` does not show.
pub(crate) fn is_visible(names: &KeyNames, channel: &[u8], payload: &[u8]) -> bool {
    let in_payload = || split(channel, b"__keyevent@").map(|(number, _)| (number, payload));
    is_channel_visible(names, channel) && shows(names, in_payload)
}

/// Returns `true` unless `channel` is that of a key which `names` does not show.
pub(crate) fn is_channel_visible(names: &KeyNames, channel: &[u8]) -> bool {
    shows(names, || split(channel, b"__keyspace@"))
}

/// Returns `true` if `find` returns no key, or a database and a key that `names` shows.
fn shows<'a>(names: &KeyNames, find: impl FnOnce() -> Option<(u16, &'a [u8])>) -> bool {
    names.shows_all() || find().is_none_or(|(number, key)| names.shows_own(number, key))
}

/// Returns the database and the rest of a channel that has the form `<start><database>__:<rest>`.
fn split<'a>(channel: &'a [u8], start: &[u8]) -> Option<(u16, &'a [u8])> {
    let rest = channel.strip_prefix(start)?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (number, rest) = rest.split_at(digits);
    let number = std::str::from_utf8(number).ok()?.parse().ok()?;
    Some((number, rest.strip_prefix(b"__:")?))
}

#[test]
fn only_the_channel_of_a_key_is_hidden() {
    for channel in [
        "news",
        "__keyevent@0__:set",
        "__keyspace@x__:k",
        "__keyspace@99999__:k",
    ] {
        assert!(
            is_channel_visible(&KeyNames::None, channel.as_bytes()),
            "{channel}"
        );
    }
    assert!(!is_channel_visible(&KeyNames::None, b"__keyspace@12__:k"));
}
