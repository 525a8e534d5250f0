//! Delays the news of a move for the clients that would fail or repeat a write if they got it at once.
//!
//! * ioredis 5 never reconnects if an announcement arrives while it is asking for the master. It begins to
//!   ask when its connection breaks, and its question waits for the same decision that causes the
//!   announcement.
//! * go-redis and node-redis drop their connections at an announcement, and repeat the writes in flight. A
//!   node that stops or is cut off has replied to those within the delay.
//! * go-redis also does so when it asks for the master and gets another node. In a *handover*, the previous
//!   node therefore closes its connections between two pipelines, and all nodes delay their answers until
//!   then.
//!
//! Other clients, such as Jedis, get the announcements at once.

use super::announcer::Announcement;
use crate::clients::client::Client;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time by which announcements are delayed.
const DELAY: Duration = Duration::from_secs(2);

/// The time that a handover takes. The previous node may learn of the move a round later than this one.
pub(super) const HANDOVER_TIME: Duration = Duration::from_millis(750);

/// An announcement that is due for some of the subscribers.
pub(super) struct Delivery {
    pub(super) announcement: Announcement,
    /// The time of the change, if the announcement was delayed.
    delayed_since: Option<Instant>,
}

impl Delivery {
    /// Returns `true` if the subscriber `client` gets the announcement now.
    pub(super) fn is_for(&self, client: &Client) -> bool {
        let is_due = match self.delayed_since {
            // A client that has connected after the change knows the new master, and would only drop its
            // connection.
            Some(changed) => needs_delay(client) && client.since <= changed,
            None => !needs_delay(client),
        };
        is_due && client.is_tls == self.announcement.is_tls
    }
}

/// Returns `true` if `client` gets announcements late. Older versions of those libraries do not send their
/// names.
fn needs_delay(client: &Client) -> bool {
    let is_unnamed = client.facts.lock().library.is_empty();
    is_unnamed
        || ["ioredis", "go-redis", "node-redis"]
            .iter()
            .any(|name| client.has_library(name))
}

/// Returns `true` if `client` takes part in handovers.
pub(crate) fn needs_handover(client: &Client) -> bool {
    client.has_library("go-redis")
}

/// The announcements that some subscribers have not got yet, each with the time of its change.
#[derive(Default)]
pub(super) struct Schedule(VecDeque<(Instant, Announcement)>);

impl Schedule {
    /// Adds the `new` announcements, and returns the deliveries that are due at `now`.
    pub(super) fn advance(&mut self, new: Vec<Announcement>, now: Instant) -> Vec<Delivery> {
        let due = self.0.partition_point(|(changed, _)| *changed + DELAY <= now);
        let delayed = self.0.drain(..due).map(|(changed, announcement)| Delivery {
            announcement,
            delayed_since: Some(changed),
        });
        let mut deliveries: Vec<Delivery> = delayed.collect();
        for announcement in new {
            self.0.push_back((now, announcement.clone()));
            deliveries.push(Delivery {
                announcement,
                delayed_since: None,
            });
        }
        deliveries
    }
}

#[test]
fn an_announcement_is_delayed_only_for_earlier_subscribers_that_need_it() {
    let address = ([127, 0, 0, 1], 1).into();
    let changed = Instant::now();
    let subscriber = |library: &str, since| {
        let mut client = Client::new(1, address, address);
        client.facts.lock().library = library.to_owned();
        client.since = since;
        client
    };
    let clients = [
        subscriber("jedis", changed),
        subscriber("", changed),
        subscriber("go-redis(,go1.22)", changed),
        subscriber("ioredis", changed + DELAY / 2),
    ];
    let announcement = Announcement {
        tenant: flotilla_kv::database::TenantId::DEFAULT,
        is_tls: false,
        channel: super::SWITCH_CHANNEL,
        text: String::new(),
    };
    let mut schedule = Schedule::default();
    let mut receivers = |new, now| -> Vec<[bool; 4]> {
        let deliveries = schedule.advance(new, now).into_iter();
        deliveries
            .map(|delivery| clients.each_ref().map(|client| delivery.is_for(client)))
            .collect()
    };
    assert_eq!(
        receivers(vec![announcement], changed),
        [[true, false, false, false]]
    );
    assert!(receivers(Vec::new(), changed + DELAY / 2).is_empty());
    assert_eq!(
        receivers(Vec::new(), changed + DELAY),
        [[false, true, true, false]]
    );
    assert!(receivers(Vec::new(), changed + 2 * DELAY).is_empty());
}
