//! Keeps the keyspace section of a plain INFO.
//!
//! Many clients send INFO when they connect, and must not wait for every range. Monitoring agents send the
//! same command, and expect the numbers of keys. So INFO shows the latest count, and starts a new one in the
//! background.

use crate::fanout::gather::{Gather, Join};
use crate::fanout::keyspace::Info;
use flotilla_kv::database::TenantId;
use flotilla_router::service::{Service, ask};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The least pause between two counts, and the age at which a count is no longer shown.
const PAUSE: Duration = Duration::from_secs(10);
const AGE_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct KeyCounts(Mutex<State>);

#[derive(Default)]
struct State {
    is_counting: bool,
    /// The end of the latest count, and its text unless a range has not answered.
    latest: Option<(Instant, Option<String>)>,
}

impl KeyCounts {
    /// Returns the section if there is a recent count.
    pub(crate) fn section(
        self: &Arc<Self>,
        tenant: TenantId,
        service: &Arc<dyn Service>,
        timeout: Duration,
    ) -> Option<String> {
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        let mut state = self.0.lock();
        if state.latest.as_ref().is_none_or(|(at, _)| at.elapsed() > PAUSE) && !state.is_counting {
            state.is_counting = true;
            let counts = self.clone();
            let service = service.clone();
            runtime.spawn(async move {
                let text = count(tenant, &service, timeout).await;
                *counts.0.lock() = State {
                    is_counting: false,
                    latest: Some((Instant::now(), text)),
                };
            });
        }
        state.latest.clone().filter(|(at, _)| at.elapsed() < AGE_MAX)?.1
    }
}

/// Asks one range after the other, so that clients hardly notice the count.
async fn count(tenant: TenantId, service: &Arc<dyn Service>, timeout: Duration) -> Option<String> {
    let (info, parts) = Info::new(tenant, String::new(), &**service);
    let mut gather = Gather::new(Join::Info(Box::new(info)));
    for (at, part) in parts.into_iter().enumerate() {
        let mut next = Some(part);
        while let Some(part) = next {
            let outcome = ask(service, part.with_timeout(timeout)).await;
            next = gather.take(at, outcome, &**service);
            gather.info()?;
        }
    }
    gather.info().map(Info::section)
}
