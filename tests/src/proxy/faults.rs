//! The faults that a proxy can apply to packets, and its counters.

use std::time::Duration;

/// The direction in which a packet travels through a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From a client to the upstream.
    Up,
    /// From the upstream back to a client.
    Down,
}

impl Direction {
    /// Both directions, in declaration order.
    pub const BOTH: [Direction; 2] = [Direction::Up, Direction::Down];
}

/// The faults for the packets of one direction. By default there are none, and each packet is forwarded at
/// once and in order.
///
/// A probability is a number from 0 to 1, and is drawn for each packet. The faults apply in this order: cut,
/// loss and duplication, and then for each copy bandwidth, delay with jitter, and reordering.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// Probability that a packet disappears.
    pub loss: f64,
    /// Probability that a packet is sent twice.
    pub duplicate: f64,
    /// Probability that a packet is held back until 1 to 8 later ones of its flow have gone, or 20 ms passed.
    pub reorder: f64,
    /// The delay of each packet.
    pub delay: Duration,
    /// The maximum extra delay of each packet, drawn uniformly. Packets still do not overtake each other, so
    /// a burst arrives as late as its latest packet.
    pub jitter: Duration,
    /// The bandwidth, in bytes of UDP payload per second. Packets beyond 200 ms of backlog are dropped.
    pub bytes_per_second: Option<u64>,
    /// Whether all packets are dropped, including those in flight when this is set.
    pub cut: bool,
}

impl Faults {
    /// Returns faults that only cut the link.
    pub fn cut() -> Faults {
        Faults {
            cut: true,
            ..Faults::default()
        }
    }

    /// Returns faults that only delay every packet by `delay`.
    pub fn delay(delay: Duration) -> Faults {
        Faults {
            delay,
            ..Faults::default()
        }
    }

    /// Returns faults that only lose packets with `probability`.
    pub fn loss(probability: f64) -> Faults {
        Faults {
            loss: probability,
            ..Faults::default()
        }
    }

    /// Panics if a probability or the bandwidth is invalid.
    pub(super) fn check(&self) {
        for probability in [self.loss, self.duplicate, self.reorder] {
            assert!((0.0..=1.0).contains(&probability), "{self:?}");
        }
        assert_ne!(self.bytes_per_second, Some(0), "a wire without a rate is `cut`");
    }
}

/// The packet counters of one direction since the proxy started.
///
/// Every packet is accounted for: `received + duplicated` is the sum of `forwarded`, `lost`, `cut`,
/// `overflowed`, `unsent` and `waiting`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Packets that came in.
    pub received: u64,
    /// Bytes that came in, UDP payload only.
    pub received_bytes: u64,
    /// Packets passed on.
    pub forwarded: u64,
    /// Bytes passed on, UDP payload only.
    pub forwarded_bytes: u64,
    /// Packets dropped by `loss`.
    pub lost: u64,
    /// Packets dropped by `cut`, including those that were in flight.
    pub cut: u64,
    /// Packets sent twice.
    pub duplicated: u64,
    /// Packets that at least one later packet of their flow overtook.
    pub reordered: u64,
    /// Packets delayed by `delay`, `jitter` or the bandwidth limit.
    pub delayed: u64,
    /// Packets dropped because the link's backlog or the proxy's memory was full.
    pub overflowed: u64,
    /// Packets that the operating system rejected, because there was no listener or its buffer was full.
    pub unsent: u64,
    /// Packets inside the proxy now.
    pub waiting: u64,
}

impl Tally {
    /// Returns `true` if every packet is accounted for.
    pub fn adds_up(&self) -> bool {
        let out = self.forwarded + self.lost + self.cut + self.overflowed + self.unsent + self.waiting;
        self.received + self.duplicated == out
    }

    /// Returns the counts since `earlier`, a tally of the same direction. `waiting` keeps its current value.
    pub fn since(&self, earlier: &Tally) -> Tally {
        Tally {
            received: self.received - earlier.received,
            received_bytes: self.received_bytes - earlier.received_bytes,
            forwarded: self.forwarded - earlier.forwarded,
            forwarded_bytes: self.forwarded_bytes - earlier.forwarded_bytes,
            lost: self.lost - earlier.lost,
            cut: self.cut - earlier.cut,
            duplicated: self.duplicated - earlier.duplicated,
            reordered: self.reordered - earlier.reordered,
            delayed: self.delayed - earlier.delayed,
            overflowed: self.overflowed - earlier.overflowed,
            unsent: self.unsent - earlier.unsent,
            waiting: self.waiting,
        }
    }
}

/// The counters of a proxy since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The counters for packets to the upstream.
    pub up: Tally,
    /// The counters for packets back to the clients.
    pub down: Tally,
    /// The number of client addresses seen. An address that was evicted and came back counts again.
    pub flows: u64,
}

impl Counts {
    /// Returns the tally of one direction.
    pub fn of(&self, direction: Direction) -> &Tally {
        match direction {
            Direction::Up => &self.up,
            Direction::Down => &self.down,
        }
    }
}
