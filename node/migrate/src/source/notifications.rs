//! Collects the names of the keys that change on a source, from its keyspace notifications.
//!
//! Notifications are only a hint. A source sends none unless `notify-keyspace-events` asks for them, and
//! drops a subscriber that reads slowly. FLUSHDB, SWAPDB, XREADGROUP, XACK and XCLAIM send none at all.
//!
//! Each shard announces only its own keys, so each gets a connection and a thread.

use super::HEARTBEAT_KEY;
use super::connection::{SILENCE_MAX, SourceConnection};
use super::reply::Reply;
use super::topology::Source;
use crate::import::Settings;
use bytes::Bytes;
use flotilla_backup::Result;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The channels of both forms of notifications, because either may be turned on.
const PATTERN: &[u8] = b"__key*@*__:*";

/// The memory that the names may take, and the memory that each takes in addition to its bytes.
const NAMES_BYTES_MAX: usize = 256 << 20;
const NAME_OVERHEAD_BYTES: usize = 100;

/// The silence after which a subscriber sends PING.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// The events that only expiries and evictions cause.
const EXPIRIES: [&[u8]; 3] = [b"expired", b"evicted", b"hexpired"];

/// The changes that a subscription has seen since its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedWrites {
    pub(crate) deletions: u64,
    /// The number of other events.
    pub(crate) others: u64,
    /// The event and the key of the last of those others.
    pub(crate) last: (Bytes, Bytes),
}

#[derive(Default)]
struct Changes {
    /// The database and the name of each key that has changed since the last [`Subscription::take`].
    keys: BTreeSet<(u16, Bytes)>,
    bytes: usize,
    /// Whether some changes are missing, because they were too many or a connection has failed.
    has_gap: bool,
    writes: ObservedWrites,
}

/// The notifications of all shards. Its threads end after it is dropped.
pub(crate) struct Subscription {
    changes: Arc<Mutex<Changes>>,
    /// The reason why the source will not announce all changes, if one is known.
    pub(crate) warning: Option<String>,
}

impl Subscription {
    /// Subscribes to the changes of the databases that `settings` selects. It reports those that follow this
    /// call.
    pub(crate) fn open(source: &Source, settings: Settings) -> Result<Subscription> {
        let mut subscription = Subscription {
            changes: Arc::default(),
            warning: None,
        };
        for shard in source.shards()? {
            let mut connection = shard.connect()?;
            if let Some(flags) = connection.setting("notify-keyspace-events")?
                && !(flags.contains(&b'A') && (flags.contains(&b'E') || flags.contains(&b'K')))
            {
                let warning =
                    "the source does not announce all changes: set its notify-keyspace-events to EA";
                subscription.warning = Some(warning.to_owned());
            }
            let role = connection.info("replication")?.text("role").to_owned();
            if let Reply::Error(error) = connection.attempt(&[b"PSUBSCRIBE", PATTERN])? {
                subscription.warning = Some(connection.refused(b"PSUBSCRIBE", &error).to_string());
                continue;
            }
            let changes = Arc::downgrade(&subscription.changes);
            std::thread::spawn(move || {
                if listen(&mut connection, &changes, &settings, &role).is_err()
                    && let Some(changes) = changes.upgrade()
                {
                    changes.lock().has_gap = true;
                }
            });
        }
        Ok(subscription)
    }

    /// Returns `true` if some changes are missing. The subscription should then be replaced.
    pub(crate) fn has_gap(&self) -> bool {
        self.changes.lock().has_gap
    }

    /// Returns the keys that have changed since the previous call, each with its database.
    pub(crate) fn take(&self) -> BTreeSet<(u16, Bytes)> {
        let mut changes = self.changes.lock();
        changes.bytes = 0;
        std::mem::take(&mut changes.keys)
    }

    /// Returns the number of keys that [`Self::take`] would return.
    pub(crate) fn waiting_keys(&self) -> usize {
        self.changes.lock().keys.len()
    }

    pub(crate) fn writes(&self) -> ObservedWrites {
        self.changes.lock().writes.clone()
    }
}

/// Records the notifications of one shard until the subscription is dropped or the connection fails.
fn listen(
    connection: &mut SourceConnection,
    changes: &Weak<Mutex<Changes>>,
    settings: &Settings,
    role: &str,
) -> Result<()> {
    let mut last_read = Instant::now();
    // A source with both forms announces each change twice, so only the form that arrives first is used.
    let mut used_form = None;
    let mut expired_hash = None;
    while changes.strong_count() > 0 {
        if !connection.has_input(PING_INTERVAL)? {
            if last_read.elapsed() > SILENCE_MAX {
                return Err(connection.lost("the source is silent"));
            }
            connection.send(&[b"PING"])?;
            continue;
        }
        let message = connection.receive(b"PSUBSCRIBE")?;
        last_read = Instant::now();
        if let Some(notification) = Notification::parse(message)
            && *used_form.get_or_insert(notification.is_by_event) == notification.is_by_event
            && settings.target_of(notification.database).is_some()
            && let Some(changes) = changes.upgrade()
        {
            let may_be_expiry = notification.may_be_expiry(role, expired_hash.as_ref());
            expired_hash = (notification.event == "hexpired").then(|| notification.key.clone());
            changes.lock().add(notification, may_be_expiry);
        }
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
struct Notification {
    /// Whether the channel names the event. Otherwise it names the key.
    is_by_event: bool,
    database: u16,
    event: Bytes,
    key: Bytes,
}

impl Notification {
    /// Returns the notification in `message`, if it reports a change.
    fn parse(message: Reply) -> Option<Notification> {
        let Reply::Array(parts) = message else {
            return None;
        };
        let Ok([_, _, Reply::Text(channel), Reply::Text(content)]) = <[Reply; 4]>::try_from(parts) else {
            return None;
        };
        let by_event = channel.strip_prefix(b"__keyevent@");
        let rest = by_event.or(channel.strip_prefix(b"__keyspace@"))?;
        let (number, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'_')?);
        let named = Bytes::copy_from_slice(rest.strip_prefix(b"__:")?);
        let (event, key) = if by_event.is_some() {
            (named, content)
        } else {
            (content, named)
        };
        let notification = Notification {
            is_by_event: by_event.is_some(),
            database: str::from_utf8(number).ok()?.parse().ok()?,
            event,
            key,
        };
        let is_change = notification.event != "keymiss" && notification.key != HEARTBEAT_KEY;
        is_change.then_some(notification)
    }

    /// Returns `true` if a server with this `role` may send the event without a client's write. `expired_hash` is
    /// the key of the previous event, if that was the expiry of fields.
    fn may_be_expiry(&self, role: &str, expired_hash: Option<&Bytes>) -> bool {
        match &self.event[..] {
            // A replica receives an expiry as a deletion, and a primary deletes a hash with its last field.
            b"del" => role != "master" || expired_hash == Some(&self.key),
            b"hdel" => role == "slave",
            event => EXPIRIES.contains(&event),
        }
    }
}

impl Changes {
    fn add(&mut self, notification: Notification, may_be_expiry: bool) {
        let Notification {
            database, event, key, ..
        } = notification;
        if may_be_expiry {
            self.writes.deletions += 1;
        } else {
            self.writes.others += 1;
            self.writes.last = (event, key.clone());
        }
        let bytes = key.len() + NAME_OVERHEAD_BYTES;
        if self.bytes > NAMES_BYTES_MAX {
            self.has_gap = true;
        } else if self.keys.insert((database, key)) {
            self.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(channel: &'static str, content: &'static str) -> Option<(u16, Bytes, Bytes)> {
        let parts = ["pmessage", "pattern", channel, content].map(|part| Reply::Text(part.into()));
        let notification = Notification::parse(Reply::Array(parts.into()))?;
        Some((notification.database, notification.event, notification.key))
    }

    #[test]
    fn both_forms_name_the_key_and_other_messages_are_ignored() {
        let expected = Some((12, Bytes::from("lpush"), Bytes::from("a__:b")));
        assert_eq!(parsed("__keyevent@12__:lpush", "a__:b"), expected);
        assert_eq!(parsed("__keyspace@12__:a__:b", "lpush"), expected);
        assert_eq!(parsed("__keyevent@0__:keymiss", "a"), None);
        assert_eq!(parsed("__keyevent@0__:set", HEARTBEAT_KEY), None);
        assert_eq!(parsed("__keychain@0__:set", "a"), None);
    }
}
