//! Describes the keyspace events that a write causes for each key that it changes.

use super::notices::News;
use crate::operands::Lifetime;

const CREATED: News = News::Event('n', "new");
const DELETED: News = News::Event('g', "del");

/// The keyspace events of a write. Each constructor is named after a class of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    /// The events of a changed key, in order.
    events: [Option<News>; 2],
    /// The event that the first key gets instead, if the write moves something out of that key.
    of_source: Option<News>,
    style: Style,
    /// Whether an existing key gets the event even if nothing has changed.
    pub(crate) needs_no_change: bool,
}

/// The way in which a write changes a key, which decides the events for the key's creation and deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    /// The write changes elements. If it removes the last one, `del` follows its event.
    Edit,
    /// The write replaces the value or the deadline. If that deletes the key, the only event is `del`.
    Replace,
    /// The write deletes no key with the event `del`. A destination counts as new, because Redis deletes it first.
    Transfer,
}

impl Event {
    /// The event of a write that has none of its own. A key that it creates or deletes still gets `new` or `del`.
    pub(crate) const NONE: Event = Event {
        events: [None, None],
        of_source: None,
        style: Style::Edit,
        needs_no_change: false,
    };

    /// The event of a flush, whose keys Redis deletes without announcing them.
    pub(crate) const FLUSH: Event = Event::NONE.transferring();

    /// The event of a write that can only delete keys.
    pub(crate) const DELETE: Event = Event::generic("del");

    /// The event of a cache's deletion of keys at its limit.
    pub(crate) const EVICTED: Event = Event::new('e', "evicted", Style::Transfer);

    const fn new(class: char, name: &'static str, style: Style) -> Event {
        Event {
            events: [Some(News::Event(class, name)), None],
            style,
            ..Event::NONE
        }
    }

    pub(crate) const fn generic(name: &'static str) -> Event {
        Event::new('g', name, Style::Replace)
    }

    pub(crate) const fn string(name: &'static str) -> Event {
        Event::new('$', name, Style::Replace)
    }

    pub(crate) const fn hash(name: &'static str) -> Event {
        Event::new('h', name, Style::Edit)
    }

    pub(crate) const fn list(name: &'static str) -> Event {
        Event::new('l', name, Style::Edit)
    }

    pub(crate) const fn set(name: &'static str) -> Event {
        Event::new('s', name, Style::Edit)
    }

    pub(crate) const fn sorted_set(name: &'static str) -> Event {
        Event::new('z', name, Style::Edit)
    }

    pub(crate) const fn stream(name: &'static str) -> Event {
        Event::new('t', name, Style::Edit)
    }

    pub(crate) const fn array(name: &'static str) -> Event {
        Event::new('a', name, Style::Edit)
    }

    /// Returns the event of a write that only gives a key this `lifetime`.
    pub(crate) const fn of_lifetime(lifetime: Lifetime) -> Event {
        match lifetime {
            Lifetime::Forever => Event::generic("persist"),
            Lifetime::Keep | Lifetime::After(_) | Lifetime::Until(_) => Event::generic("expire"),
        }
    }

    /// Returns the event, followed by `next`.
    pub(crate) const fn then(mut self, next: Event) -> Event {
        self.events[1] = next.events[0];
        self
    }

    /// Returns the event, followed by `expire` if `lifetime` sets a deadline.
    pub(crate) const fn expiring(self, lifetime: Lifetime) -> Event {
        match lifetime {
            Lifetime::After(_) | Lifetime::Until(_) => self.then(Event::of_lifetime(lifetime)),
            Lifetime::Forever | Lifetime::Keep => self,
        }
    }

    /// Returns the event for a write that stores a result. An empty result only deletes the destination.
    pub(crate) const fn storing(mut self) -> Event {
        self.style = Style::Replace;
        self
    }

    /// Returns the event for a write that copies or moves a whole key.
    pub(crate) const fn transferring(mut self) -> Event {
        self.style = Style::Transfer;
        self
    }

    /// Returns the event for a write that moves something from its first key, which gets `source`, to its second one.
    pub(crate) const fn with_source(mut self, source: Event) -> Event {
        self.of_source = source.events[0];
        self
    }

    /// Returns the event for a write that Redis announces even if it has left an existing key unchanged.
    pub(crate) const fn even_if_unchanged(mut self) -> Event {
        self.needs_no_change = true;
        self
    }

    /// Returns the events for a key that has changed as `news` says, given its places among the keys of the write.
    pub(crate) fn of_change(self, news: News, is_first: bool, is_second: bool) -> impl Iterator<Item = News> {
        let [first, second] = match self.of_source {
            Some(source) if is_first && is_second => [self.events[0], Some(source)],
            Some(source) if is_first => [Some(source), None],
            _ => self.events,
        };
        let events = match (news, self.style) {
            (News::Deleted, Style::Edit) => [first, second, Some(DELETED)],
            (News::Deleted, Style::Replace) => [Some(DELETED), None, None],
            (News::Deleted, Style::Transfer) => [first, second, None],
            (News::Created, _) | (_, Style::Transfer) => [Some(CREATED), first, second],
            _ => [first, second, None],
        };
        events.into_iter().flatten()
    }
}
