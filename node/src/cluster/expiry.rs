//! Removes expired keys from ranges that receive no writes.

use crate::apply::Expiries;
use crate::kv::StringCommand;
use crate::service::{Kind, Request, Service, Target, ask};
use crate::time::every;
use crate::view::View;
use multiraft::host::HostClock;
use multiraft::{Clock, GroupId};
use std::sync::Arc;
use std::time::Duration;

/// How often the node looks for expired keys.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Stamps committed in a group per look: each purges a bounded number of keys.
const EXPIRY_ROUNDS: usize = 100;

/// How long one stamp may take.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits a stamp in every group led here in which a key has expired, so that expired keys leave the state without
/// traffic.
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
                // Whatever came of it, the next look shows whether there is more to do.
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
