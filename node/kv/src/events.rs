//! Derives the keyspace events of Redis from a command and from the keys that it has changed.
//!
//! Each write declares its `Event` (`keyspace/event.rs`) next to its fields. An operation also notes the events
//! that depend on the stored data, such as the trimming that XADD does (`types/typed/noted.rs`). A command that only
//! installs the results of others has no event, so a program reports its own events.

use crate::command::Command;
use crate::info::Keys;
use crate::keyspace::notices::{News, Notices};

/// Adds the events for the notices from the index `first` on, which `command` has caused at the time `now`.
pub(crate) fn add(notices: &mut Notices, first: usize, command: &Command<'_>, now: u64) {
    let event = match command {
        Command::String(command) => command.event(),
        Command::Key(command) => command.event(),
        Command::Typed(typed) => typed.operation.inner().event(now),
        _ => return,
    };
    let keys = command.info().keys;
    for at in first..notices.list.len() {
        let (key, news) = notices.list[at].clone();
        if matches!(news, News::Expired | News::Event(..)) {
            continue;
        }
        let is_key = |index: usize| match keys {
            Keys::Named(keys) => keys.get(index).is_some_and(|(named, _)| key == named.0),
            _ => false,
        };
        let events = event.of_change(news, is_key(0), is_key(1));
        notices.list.extend(events.map(|event| (key.clone(), event)));
    }
    // Most noted events precede the others, but Redis reports these last.
    notices.list[first..].sort_by_key(|(_, news)| match *news {
        News::STREAM_TRIMMED => 2,
        News::STREAM_ADDED | News::DEADLINE_SET | News::DEADLINE_REMOVED => 1,
        _ => 0,
    });
}
