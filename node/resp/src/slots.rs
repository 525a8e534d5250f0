//! The hash slots by which clients of Redis Cluster choose the node for a key.
//!
//! Slots do not decide where a key is stored, and every node serves every key. They only spread the clients'
//! commands over the nodes, and divide the keys among the nodes for commands such as SCAN, which those clients
//! send to all masters. `sentinel` assigns the slots to the nodes, in blocks.

use std::ops::RangeInclusive;

/// The number of hash slots in Redis Cluster.
pub(crate) const SLOTS: u16 = 16_384;

/// The number of equal blocks of consecutive slots. A [`SlotSet`] has one bit for each.
pub(crate) const BLOCKS: u8 = 64;

const SLOTS_PER_BLOCK: u16 = SLOTS / BLOCKS as u16;

/// Returns the slot of `key`, as the specification of Redis Cluster defines it.
pub(crate) fn slot_of(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// Returns the bytes between the first `{` of `key` and the next `}`, unless there are none.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    let tag = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    (!tag.is_empty()).then_some(tag)
}

/// Returns the checksum CRC-16/XMODEM, whose polynomial is x^16 + x^12 + x^5 + 1.
fn crc16(bytes: &[u8]) -> u16 {
    let mut crc: u16 = 0;
    for byte in bytes {
        crc = crc.swap_bytes() ^ u16::from(*byte);
        crc ^= (crc & 0xff) >> 4;
        crc ^= crc << 12;
        crc ^= (crc & 0xff) << 5;
    }
    crc
}

/// A set of whole blocks of slots. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotSet(u64);

impl SlotSet {
    pub(crate) const ALL: SlotSet = SlotSet(u64::MAX);

    /// Adds the slots of `block`, which must be less than `BLOCKS`.
    pub(crate) fn insert(&mut self, block: u8) {
        self.0 |= 1 << block;
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn has_block(self, block: u16) -> bool {
        self.0 & (1 << block) != 0
    }

    fn blocks(self) -> impl Iterator<Item = u16> {
        (0..u16::from(BLOCKS)).filter(move |block| self.has_block(*block))
    }

    /// Returns `true` if the set has the slot of the key or the channel `name`.
    pub(crate) fn covers(self, name: &[u8]) -> bool {
        self == SlotSet::ALL || self.has_block(slot_of(name) / SLOTS_PER_BLOCK)
    }

    /// Returns the longest runs of consecutive slots, in ascending order.
    pub(crate) fn ranges(self) -> Vec<RangeInclusive<u16>> {
        let mut ranges: Vec<RangeInclusive<u16>> = Vec::new();
        for block in self.blocks() {
            let first = block * SLOTS_PER_BLOCK;
            let adjacent = ranges.pop_if(|range| *range.end() + 1 == first);
            let start = adjacent.map_or(first, |range| *range.start());
            ranges.push(start..=first + SLOTS_PER_BLOCK - 1);
        }
        ranges
    }

    /// Returns the part of `total` that is proportional to the set's size. The parts of sets that cover each slot
    /// once add up to exactly `total`.
    pub(crate) fn share_of(self, total: u64) -> u64 {
        let blocks = u64::from(BLOCKS);
        let share = |block: u16| total / blocks + u64::from(u64::from(block) < total % blocks);
        self.blocks().map(share).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_of(blocks: impl IntoIterator<Item = u8>) -> SlotSet {
        let mut set = SlotSet::default();
        blocks.into_iter().for_each(|block| set.insert(block));
        set
    }

    #[test]
    fn slots_are_those_of_redis_cluster() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"foo"), 12_182);
        assert_eq!(slot_of(b""), 0);
        assert_eq!(slot_of(b"a{foo}b{bar}"), 12_182);
        assert_eq!(slot_of(b"a{{foo}}"), slot_of(b"{foo"));
        assert_eq!(slot_of(b"a{}{foo}"), crc16(b"a{}{foo}") % SLOTS);
    }

    #[test]
    fn adjacent_blocks_form_one_range() {
        assert_eq!(SlotSet::ALL.ranges(), [0..=SLOTS - 1]);
        assert_eq!(
            set_of([0, 1, 3, 63]).ranges(),
            [0..=511, 768..=1023, 16_128..=16_383]
        );
    }

    #[test]
    fn the_shares_of_all_nodes_add_up_to_the_total() {
        let sets = [0, 1, 2].map(|node| set_of((0..BLOCKS).filter(|block| block % 3 == node)));
        for total in [0, 1, 63, 64, 1000, u64::MAX] {
            assert_eq!(sets.iter().map(|set| set.share_of(total)).sum::<u64>(), total);
        }
    }
}
