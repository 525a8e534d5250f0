//! Removes expired keys from ranges that receive no writes.
//!
//! The same entries do the other upkeep of a range: they count its keys after a split or a merge, and they index and
//! trim the history of its feeds.

use flotilla_kv::StringCommand;
use flotilla_request::apply::Expiries;
use flotilla_request::time::every;
use flotilla_request::view::View;
use flotilla_service::{Kind, Request, Service, Target, ask};
use multiraft::host::HostClock;
use multiraft::{Clock, GroupId};
use std::sync::Arc;
use std::time::Duration;

/// How often the node looks for expired keys.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of timestamp entries that a group commits per check. Each entry purges a bounded number
/// of keys.
const EXPIRY_ROUNDS: usize = 100;

/// The timeout for committing one timestamp entry.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Periodically commits an empty, timestamped batch in every group that this node leads and that has an
/// expired key. This removes expired keys from ranges without traffic.
pub(crate) async fn expire(expiries: &Expiries, clock: HostClock, view: &View, service: &Arc<dyn Service>) {
    let payload = StringCommand::Batch {
        operations: Vec::new(),
    }
    .encode();
    let mut interval = every(EXPIRY_INTERVAL);
    loop {
        interval.tick().await;
        for _ in 0..EXPIRY_ROUNDS {
            let due = due_here(expiries, clock, view);
            if due.is_empty() {
                break;
            }
            for group in due {
                let request = Request {
                    target: Target::Group(group),
                    kind: Kind::Write,
                    payload: payload.clone(),
                    timeout: EXPIRY_TIMEOUT,
                };
                // The outcome is ignored, because the next round shows whether expired keys remain.
                let _ = ask(service, request).await;
            }
        }
    }
}

fn due_here(expiries: &Expiries, clock: HostClock, view: &View) -> Vec<GroupId> {
    let mut due = expiries.due(clock.now(), clock.stamp());
    if !due.is_empty() {
        let led = view.led_here();
        due.retain(|group| led.contains(group));
    }
    due
}
