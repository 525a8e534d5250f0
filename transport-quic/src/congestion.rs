//! Controls the congestion window of a connection. It uses one of quinn's controllers, with three adjustments
//! to its window.
//!
//! * **A ceiling** keeps a burst from flooding a slow link. It starts small and doubles with each round trip,
//!   but only until the round trips show a queue or a packet is lost. From then on it grows slowly, and every
//!   lost byte lowers it. Without it, each new connection, and so each snapshot, would lose a window of data
//!   in the queue of a slow link, and heartbeats would be lost with that data.
//! * **A floor** keeps a fast link fast when it loses packets at random. It rises while packets arrive
//!   without queueing, and falls when they queue or when more than a ninth of them are lost.
//! * **An allowance during silence** departs from RFC 9002 §7.6. While a path is cut, the window fills up,
//!   and only probes are sent, after pauses that double (§6.2.1). The link would stay silent for seconds
//!   after the path is repaired. So the window grows while no acknowledgement arrives. Heartbeats are then
//!   still sent, and the first one that arrives stops the pauses.

use crate::limits::{
    FIRST_CEILING, FLOOR_MAX, FLOOR_MIN, IDLE_TIMEOUT, QUEUE_DELAY, QUEUE_DELAY_MAX, SILENCE_BYTES_PER_MS,
};
use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A factory that wraps the congestion controllers of another factory. The wrapper keeps their window between
/// a floor and a ceiling, and enlarges it while no acknowledgements arrive.
pub(crate) struct BoundedFactory<F>(pub(crate) Arc<F>);

impl<F: ControllerFactory> ControllerFactory for BoundedFactory<F> {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let inner = Arc::clone(&self.0).build(now, current_mtu);
        let bounds = Bounds::new(now);
        Box::new(BoundedController { inner, bounds })
    }
}

/// The lower and upper limits of a congestion window, in bytes.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    floor: u64,
    ceiling: u64,
    /// The value below which `ceiling` doubles with each round trip. It is half of the ceiling at the last
    /// packet loss.
    doubles_below: u64,
    /// The time at which `doubles_below` was last set. Losses of packets sent before this time do not change
    /// it again.
    lost: Option<Instant>,
    /// The time at which the last acknowledgement arrived.
    acknowledged: Instant,
}

impl Bounds {
    fn new(now: Instant) -> Bounds {
        Bounds {
            floor: FLOOR_MIN,
            ceiling: FIRST_CEILING,
            doubles_below: u64::MAX,
            lost: None,
            acknowledged: now,
        }
    }

    /// Records that `bytes` were acknowledged after `round_trip`, on a path whose shortest round trip is
    /// `shortest`. The ceiling grows only if `is_limiting`, which means that the sender had more to send.
    fn on_ack(&mut self, bytes: u64, round_trip: Duration, shortest: Duration, is_limiting: bool) {
        let queued = round_trip.saturating_sub(shortest + shortest / 8);
        let (floor, growth) = if queued < QUEUE_DELAY {
            let growth = if self.ceiling < self.doubles_below {
                bytes
            } else {
                bytes / 32
            };
            (self.floor + bytes / 16, growth)
        } else {
            // A longer round trip may come from a longer route instead of a queue, so the window's ceiling
            // must still be able to grow.
            let may_grow = queued < QUEUE_DELAY_MAX || self.ceiling < FLOOR_MAX;
            (
                self.floor.saturating_sub(bytes / 2),
                if may_grow { bytes / 32 } else { 0 },
            )
        };
        self.floor = floor.clamp(FLOOR_MIN, FLOOR_MAX);
        if is_limiting {
            self.ceiling += growth;
        }
    }

    /// Records that the loss of `bytes` bytes was detected at `now`. The last lost packet was sent at `sent`.
    fn on_loss(&mut self, now: Instant, sent: Instant, bytes: u64) {
        if self.lost.is_none_or(|lost| sent > lost) {
            self.doubles_below = self.ceiling / 2;
            self.lost = Some(now);
            // An ECN mark reports congestion without a lost byte.
            if bytes == 0 {
                self.floor = self.floor * 7 / 10;
                self.ceiling = self.ceiling * 7 / 10;
            }
        }
        self.floor = self.floor.saturating_sub(bytes / 2).max(FLOOR_MIN);
        self.ceiling = self.ceiling.saturating_sub(2 * bytes).max(FLOOR_MIN);
    }

    /// Returns the congestion window at `now`, given that the inner controller allows `wanted` bytes.
    fn window(&self, now: Instant, wanted: u64) -> u64 {
        // The window grows with the time since the last acknowledgement. Cap that time, because a side that
        // only receives gets no acknowledgements even if the path works.
        let silence = now
            .saturating_duration_since(self.acknowledged)
            .min(IDLE_TIMEOUT)
            .as_millis();
        let allowance = u64::try_from(silence).map_or(u64::MAX, |ms| ms.saturating_mul(SILENCE_BYTES_PER_MS));
        wanted.min(self.ceiling).max(self.floor).saturating_add(allowance)
    }
}

struct BoundedController {
    inner: Box<dyn Controller>,
    bounds: Bounds,
}

impl Controller for BoundedController {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        // The window is limited by both the ceiling and the inner controller. Only the smaller limit grows,
        // because the path has not been tested with the larger one.
        let is_capped = self.bounds.ceiling < self.inner.window();
        self.inner.on_ack(now, sent, bytes, app_limited || is_capped, rtt);
        let round_trip = now.saturating_duration_since(sent);
        self.bounds
            .on_ack(bytes, round_trip, rtt.min(), is_capped && !app_limited);
        self.bounds.acknowledged = now;
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest: Option<u64>) {
        let is_capped = self.bounds.ceiling < self.inner.window();
        self.inner
            .on_end_acks(now, in_flight, app_limited || is_capped, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.inner
            .on_congestion_event(now, sent, is_persistent, lost_bytes);
        self.bounds.on_loss(now, sent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        self.bounds.window(Instant::now(), self.inner.window())
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let inner = self.inner.clone_box();
        let bounds = self.bounds;
        Box::new(BoundedController { inner, bounds })
    }

    fn initial_window(&self) -> u64 {
        FIRST_CEILING
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self.inner.into_any()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const PACKET: u64 = 1200;

    /// Acknowledges `packets` packets that each waited in a queue for the time `queued`, and loses one packet
    /// after every `lose_every` of them.
    fn carry(bounds: &mut Bounds, packets: u64, queued: Duration, lose_every: u64) {
        for number in 1..=packets {
            bounds.on_ack(PACKET, MS + queued, MS, true);
            if number % lose_every == 0 {
                let now = Instant::now();
                bounds.on_loss(now, now, PACKET);
            }
        }
    }

    #[test]
    fn the_window_grows_while_a_path_is_cut() {
        let now = Instant::now();
        let mut bounds = Bounds::new(now);
        bounds.on_loss(now, now, 1 << 20);
        assert_eq!(bounds.window(now, 2 * PACKET), FLOOR_MIN);
        assert!(bounds.window(now + 100 * MS, 2 * PACKET) > FLOOR_MIN + 4 * PACKET);
        assert!(bounds.window(now + 4000 * MS, 2 * PACKET) > FLOOR_MAX);
        let longest = bounds.window(now + IDLE_TIMEOUT, 2 * PACKET);
        assert_eq!(bounds.window(now + 100 * IDLE_TIMEOUT, 2 * PACKET), longest);
    }

    #[test]
    fn an_ecn_mark_lowers_the_window() {
        let now = Instant::now();
        let mut bounds = Bounds::new(now);
        carry(&mut bounds, 10_000, Duration::ZERO, u64::MAX);
        bounds.on_loss(now, now, 0);
        assert_eq!(bounds.window(now, 2 * PACKET), FLOOR_MAX * 7 / 10);
    }

    #[test]
    fn the_ceiling_doubles_only_until_packets_queue() {
        let now = Instant::now();
        let mut bounds = Bounds::new(now);
        assert_eq!(bounds.window(now, u64::MAX), FIRST_CEILING);
        carry(&mut bounds, 1000, Duration::ZERO, u64::MAX);
        let grown = FIRST_CEILING + 1000 * PACKET;
        assert_eq!(bounds.window(now, u64::MAX), grown);
        carry(&mut bounds, 1000, 50 * MS, u64::MAX);
        let crept = bounds.window(now, u64::MAX);
        assert!(grown < crept && crept < grown + grown / 20, "{crept}");
        carry(&mut bounds, 1000, 500 * MS, u64::MAX);
        assert_eq!(bounds.window(now, u64::MAX), crept);
        bounds.on_loss(now, now, grown * 3 / 4);
        assert_eq!(bounds.window(now, u64::MAX), FLOOR_MIN);
        carry(&mut bounds, 1000, Duration::ZERO, u64::MAX);
        let recovered = bounds.window(now, u64::MAX);
        assert!(crept / 2 < recovered && recovered < crept * 3 / 5, "{recovered}");
    }

    #[test]
    fn the_floor_holds_under_random_loss_but_not_under_congestion() {
        for (queued, lose_every, is_high) in [
            (Duration::ZERO, 20, true),
            (Duration::ZERO, 4, false),
            (50 * MS, 100, false),
        ] {
            let now = Instant::now();
            let mut bounds = Bounds::new(now);
            carry(&mut bounds, 10_000, Duration::ZERO, u64::MAX);
            carry(&mut bounds, 10_000, queued, lose_every);
            let expected = if is_high {
                FLOOR_MAX - PACKET / 2
            } else {
                FLOOR_MIN
            };
            assert_eq!(
                bounds.window(now, 2 * PACKET),
                expected,
                "{queued:?}, {lose_every}"
            );
        }
    }
}
