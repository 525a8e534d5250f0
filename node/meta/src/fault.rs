//! The conditions under which a node should not lead ranges.
//!
//! Heartbeats carry these faults as bits. A node's statistics carry them as text, which nodes of 0.1.1 search,
//! so the text of an existing fault must not change.

/// A reason why a node should not lead ranges. The value is the fault's bit in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Fault {
    /// The node's disk is nearly full, so it rejects writes.
    FullDisk = 1,
    /// Writes to the node's log are slow.
    SlowDisk = 2,
    /// The node's wall clock is far from the clocks of most other nodes.
    Clock = 4,
    /// The node's process is about to exit.
    Stopping = 8,
    /// The node rejects writes, because its log or its memtables are full and no checkpoint completes.
    Backlog = 16,
    /// Reads from the node's disk take seconds, or do not finish.
    StalledReads = 32,
    /// A replica on the node has left a committed entry unapplied for seconds.
    SlowApply = 64,
    /// The node's round trip to a majority is far longer than those of the other nodes.
    SlowNetwork = 128,
}

/// The bits of the faults with which a node still serves most requests. An overload can give them to all
/// nodes at once, and a node in a distant region has one for good. Such a node therefore still receives
/// replicas, and the leaderships of a node that is worse off.
pub const MILD: u8 = Fault::SlowApply as u8 | Fault::SlowNetwork as u8;

const TEXTS: [(Fault, &str); 8] = [
    (Fault::FullDisk, "its disk is nearly full"),
    (Fault::SlowDisk, "its disk is slow"),
    (Fault::Clock, "its clock is wrong"),
    (Fault::Stopping, "it is stopping"),
    (Fault::Backlog, "its checkpoints fall behind the writes"),
    (Fault::StalledReads, "reads from its disk stall"),
    (Fault::SlowApply, "it is slow to apply its log"),
    (Fault::SlowNetwork, "its network is slow"),
];

/// Returns the text for the fault bits `faults`. The text is empty if no bit is set.
pub fn described(faults: u8) -> String {
    let present = TEXTS.iter().filter(|(fault, _)| faults & *fault as u8 != 0);
    present.map(|(_, text)| *text).collect::<Vec<_>>().join(", ")
}

/// Returns the faults in a text that [`described`] produced, on this node or on another one.
pub fn parse(description: &str) -> impl Iterator<Item = Fault> {
    let present = TEXTS.iter().filter(move |(_, text)| description.contains(text));
    present.map(|(fault, _)| *fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_that_other_releases_match_never_change() {
        let all = "its disk is nearly full, its disk is slow, its clock is wrong, it is stopping, its \
                   checkpoints fall behind the writes, reads from its disk stall, it is slow to apply its \
                   log, its network is slow";
        assert_eq!(described(u8::MAX), all);
        assert_eq!(parse(all).count(), TEXTS.len());
        assert!(parse("it is stopping").eq([Fault::Stopping]));
    }
}
