//! Reports the node's state to systemd, for a unit with `Type=notify`. Without such a unit, nothing is sent.
//!
//! A node reports that it is ready once its ports respond, even if it still waits for a cluster. Otherwise
//! `systemctl start` could not return before `flotilla init`, which comes after it.

use sd_notify::NotifyState;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The number of signs of life in one watchdog timeout. systemd restarts the node only if all of them are missing.
const SIGNS_PER_TIMEOUT: u32 = 4;
/// The time that a start or a stop gets beyond a step that is known to be in progress.
const EXTENSION: Duration = Duration::from_secs(60);

/// The main thread's connection to the service manager.
pub(super) struct ServiceManager {
    /// The time between two signs of life, or `None` if the unit has no watchdog.
    interval: Option<Duration>,
    /// The time at which the node's liveness was last checked.
    checked: Cell<Instant>,
    /// The status that was last reported.
    status: Cell<&'static str>,
}

impl ServiceManager {
    pub(super) fn from_environment() -> ServiceManager {
        ServiceManager {
            interval: sd_notify::watchdog_enabled().map(|timeout| timeout / SIGNS_PER_TIMEOUT),
            checked: Cell::new(Instant::now()),
            status: Cell::new(""),
        }
    }

    /// Returns the longest time that may pass between two calls of `feed_watchdog`.
    pub(super) fn interval(&self) -> Duration {
        self.interval.unwrap_or(Duration::MAX)
    }

    /// Reports that the start is complete, with the line that `systemctl status` shows. Repeating a status has
    /// no effect.
    pub(super) fn ready(&self, status: &'static str) {
        if self.status.replace(status) != status {
            send(&[NotifyState::Ready, NotifyState::Status(status)]);
        }
    }

    /// Sends a sign of life if one is due and `is_live` returns `true`.
    pub(super) fn feed_watchdog(&self, is_live: impl FnOnce() -> bool) {
        if self.checked.get().elapsed() >= self.interval() {
            self.checked.set(Instant::now());
            if is_live() {
                send(&[NotifyState::Watchdog]);
            }
        }
    }

    /// Reports that the node will begin to shut down after `delay`.
    pub(super) fn stopping(&self, delay: Duration) {
        send(&[
            NotifyState::Stopping,
            NotifyState::Status("stopping"),
            extension(delay),
        ]);
    }
}

/// Reports that the start is still at `step`, and extends its timeout. Replaying a long log can take minutes.
pub(super) fn still_starting(step: &str) {
    send(&[
        NotifyState::Status(step),
        NotifyState::Watchdog,
        extension(Duration::ZERO),
    ]);
}

fn extension(step: Duration) -> NotifyState<'static> {
    let microseconds = step.saturating_add(EXTENSION).as_micros();
    NotifyState::ExtendTimeoutUsec(u32::try_from(microseconds).unwrap_or(u32::MAX))
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot send the node's state to the service manager at $NOTIFY_SOCKET");
    }
}
