//! One direction of a proxy, without its sockets. Packets go in with their arrival time, and come out when
//! they are due. All random choices come from the seed, so the nth packet has the same fate in every run.
//! Only its timing depends on the sockets.

use super::faults::{Faults, Tally};
use flotilla_history::rng::Rng;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The time after which a held packet is released, even if nothing has overtaken it.
pub(super) const HELD_MAX: Duration = Duration::from_millis(20);
/// The maximum number of packets that overtake a held one.
const OVERTAKERS_MAX: u64 = 8;
/// The longest backlog of a link with limited bandwidth. Packets that would wait longer are dropped.
const BACKLOG_MAX: Duration = Duration::from_millis(200);
/// The maximum number of bytes in flight in one direction.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A datagram and the client address of its flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) flow: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// A packet that waits to be overtaken.
struct HeldPacket {
    packet: Packet,
    until: Instant,
    overtakers: u64,
    overtaken: bool,
}

/// One direction of a proxy.
pub(super) struct Line {
    faults: Faults,
    rng: Rng,
    tally: Tally,
    /// The packets in flight, in the order of their delivery times.
    waiting: VecDeque<(Instant, Packet)>,
    held: Vec<HeldPacket>,
    waiting_bytes: usize,
    /// The time at which a link with limited bandwidth will have sent its backlog.
    wire_free: Option<Instant>,
}

impl Line {
    pub(super) fn new(rng: Rng) -> Line {
        Line {
            faults: Faults::default(),
            rng,
            tally: Tally::default(),
            waiting: VecDeque::new(),
            held: Vec::new(),
            waiting_bytes: 0,
            wire_free: None,
        }
    }

    /// Sets the faults for later packets. A cut also drops the packets in flight.
    pub(super) fn set(&mut self, faults: Faults) {
        faults.check();
        if faults.cut {
            self.tally.cut += self.waiting_packets();
            self.waiting.clear();
            self.held.clear();
            self.waiting_bytes = 0;
        }
        self.faults = faults;
    }

    pub(super) fn tally(&self) -> Tally {
        Tally {
            waiting: self.waiting_packets(),
            ..self.tally
        }
    }

    /// Accepts an incoming packet, and applies the faults to it.
    pub(super) fn take(&mut self, now: Instant, packet: Packet) {
        self.tally.received += 1;
        self.tally.received_bytes += packet.bytes.len() as u64;
        if self.faults.cut {
            self.tally.cut += 1;
            return;
        }
        if self.happens(self.faults.loss) {
            self.tally.lost += 1;
            return;
        }
        if self.happens(self.faults.duplicate) {
            self.tally.duplicated += 1;
            self.pass(now, packet.clone());
        }
        self.pass(now, packet);
    }

    /// Returns the next packet that is due by `now`. The caller must report its result with `sent`.
    pub(super) fn due(&mut self, now: Instant) -> Option<Packet> {
        self.release_held(now);
        if self.waiting.front()?.0 > now {
            return None;
        }
        let (_, packet) = self.waiting.pop_front()?;
        self.waiting_bytes -= packet.bytes.len();
        Some(packet)
    }

    /// Counts a packet from `due`. `taken` says whether the operating system accepted it.
    pub(super) fn sent(&mut self, bytes: usize, taken: bool) {
        if taken {
            self.tally.forwarded += 1;
            self.tally.forwarded_bytes += bytes as u64;
        } else {
            self.tally.unsent += 1;
        }
    }

    /// Returns the next time at which `due` may return a packet.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let waiting = self.waiting.front().map(|(at, _)| *at);
        let held = self.held.iter().map(|held| held.until).min();
        waiting.into_iter().chain(held).min()
    }

    fn waiting_packets(&self) -> u64 {
        (self.waiting.len() + self.held.len()) as u64
    }

    fn happens(&mut self, probability: f64) -> bool {
        const STEPS: u64 = 1 << 53; // the precision of an f64 below 1
        (self.rng.below(STEPS) as f64) < probability * STEPS as f64
    }

    fn pass(&mut self, now: Instant, packet: Packet) {
        let Some(at) = self.arrival(now, packet.bytes.len()) else {
            self.tally.overflowed += 1;
            return;
        };
        self.tally.delayed += u64::from(at > now);
        self.waiting_bytes += packet.bytes.len();
        if self.happens(self.faults.reorder) {
            self.held.push(HeldPacket {
                packet,
                until: at + HELD_MAX,
                overtakers: self.rng.between(1, OVERTAKERS_MAX),
                overtaken: false,
            });
            return;
        }
        let flow = packet.flow;
        self.waiting.push_back((at, packet));
        self.overtake(flow, at);
    }

    /// Returns the delivery time for a packet of this size, which is never before that of the previous one.
    /// Returns `None` if the link has no room for it.
    fn arrival(&mut self, now: Instant, bytes: usize) -> Option<Instant> {
        if self.waiting_bytes + bytes > WAITING_BYTES_MAX {
            return None;
        }
        let leaves = self.leave_wire(now, bytes)?;
        let jitter = u64::try_from(self.faults.jitter.as_nanos()).expect("a jitter below centuries");
        let jitter = Duration::from_nanos(self.rng.between(0, jitter));
        let at = leaves + self.faults.delay + jitter;
        Some(self.waiting.back().map_or(at, |(last, _)| at.max(*last)))
    }

    fn leave_wire(&mut self, now: Instant, bytes: usize) -> Option<Instant> {
        let Some(rate) = self.faults.bytes_per_second else {
            return Some(now);
        };
        let begin = self.wire_free.map_or(now, |free| free.max(now));
        if begin - now > BACKLOG_MAX {
            return None;
        }
        let end = begin + Duration::from_secs_f64(bytes as f64 / rate as f64);
        self.wire_free = Some(end);
        Some(end)
    }

    /// Records that a packet of `flow` overtook the packets that are held back for reordering. Releases those
    /// that have been overtaken often enough.
    fn overtake(&mut self, flow: SocketAddr, at: Instant) {
        for held in self.held.iter_mut().filter(|held| held.packet.flow == flow) {
            held.overtakers -= 1;
            self.tally.reordered += u64::from(!held.overtaken);
            held.overtaken = true;
        }
        for free in self.held.extract_if(.., |held| held.overtakers == 0) {
            self.waiting.push_back((at, free.packet));
        }
    }

    fn release_held(&mut self, now: Instant) {
        for late in self.held.extract_if(.., |held| held.until <= now) {
            let at = self.waiting.back().map_or(now, |(last, _)| now.max(*last));
            self.waiting.push_back((at, late.packet));
        }
    }
}
