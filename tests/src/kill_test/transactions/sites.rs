//! The places in the key space where transactions work, and the range borders between them.
//!
//! A site is a key prefix, and holds one key of each kind. The sites form three pairs that lie far apart, so
//! most transactions span several ranges. No other key lies between the two sites of a pair. The test splits
//! ranges at the sites and merges them again, so a transaction on a pair changes between one range and two.

use crate::kill_test::orders::Range;
use flotilla_history::rng::Rng;

/// The prefixes of the sites, in key order.
const PREFIXES: [&str; SITES] = [
    "28:txn-a", "28:txn-b", "78:txn-a", "78:txn-b", "c8:txn-a", "c8:txn-b",
];
/// The prefixes of the three pairs of sites.
pub(in crate::kill_test) const PAIR_PREFIXES: [&str; SITES / 2] = ["28:txn-", "78:txn-", "c8:txn-"];
/// The number of sites.
pub(in crate::kill_test) const SITES: usize = 6;
/// The indexes of all sites.
pub(super) const ALL: [usize; SITES] = [0, 1, 2, 3, 4, 5];

/// Draws the prefix of a site, as a place to split or merge.
pub(in crate::kill_test) fn draw_prefix(rng: &mut Rng) -> &'static str {
    rng.pick(&PREFIXES)
}

/// Returns the key called `name` at `site`.
pub(in crate::kill_test) fn key(site: usize, name: &str) -> String {
    format!("{}:{name}", PREFIXES[site])
}

/// The borders between the sites, according to the latest listing of the ranges.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Borders {
    /// The ID of each site's range, or `None` before the first listing.
    ranges: Option<[u64; SITES]>,
    /// The number of times that a listing separated two neighbouring sites.
    pub(super) added: u64,
    /// The number of times that a listing joined two neighbouring sites.
    pub(super) removed: u64,
}

impl Borders {
    /// Takes in a new listing, which is in key order.
    pub(super) fn update(&mut self, listing: &[Range]) {
        let now = PREFIXES.map(|prefix| Range::holding(listing, prefix).map_or(0, |range| range.id));
        let before = self.ranges.replace(now).unwrap_or(now);
        for (before, now) in before.windows(2).zip(now.windows(2)) {
            self.added += u64::from(before[0] == before[1] && now[0] != now[1]);
            self.removed += u64::from(before[0] != before[1] && now[0] == now[1]);
        }
    }

    /// Returns a key at which a split separates a pair of sites, while fewer than `least` borders were added, or
    /// while a merge is still needed and no pair is separated.
    pub(super) fn needed_split(&self, least: u64) -> Option<&'static str> {
        let is_needed = self.added < least || self.removed < least && self.pair(true).is_none();
        Some(PREFIXES[self.pair(false).filter(|_| is_needed)? + 1])
    }

    /// Returns the range that must absorb its right neighbour to join a pair of sites, while fewer than `least`
    /// borders were removed, or while a split is still needed and all pairs are separated.
    pub(super) fn needed_merge(&self, least: u64) -> Option<u64> {
        let is_needed = self.removed < least || self.added < least && self.pair(false).is_none();
        Some(self.ranges?[self.pair(true).filter(|_| is_needed)?])
    }

    /// Returns the first site of a pair that lies in two ranges if `is_separated`, or else in one.
    fn pair(&self, is_separated: bool) -> Option<usize> {
        let mut firsts = (0..SITES).step_by(2);
        firsts.find(|&site| self.separate(&[site, site + 1]) == is_separated)
    }

    /// Returns `true` if `sites` lie in more than one range.
    pub(super) fn separate(&self, sites: &[usize]) -> bool {
        (self.ranges).is_some_and(|ranges| sites.iter().any(|&site| ranges[site] != ranges[sites[0]]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a listing of ranges with these first keys and the IDs from 1.
    fn listing(starts: &[&str]) -> Vec<Range> {
        let range = |(id, start): (u64, &&str)| Range {
            id,
            start: (*start).to_owned(),
            leader: 0,
            voters: Vec::new(),
            learners: Vec::new(),
        };
        (1..).zip(starts).map(range).collect()
    }

    #[test]
    fn borders_follow_splits_and_merges() {
        let mut borders = Borders::default();
        let mut list = |starts: &[&str]| {
            borders.update(&listing(starts));
            (borders.separate(&[0, 1]), borders.added, borders.removed)
        };
        assert_eq!(list(&["", "40"]), (false, 0, 0));
        assert_eq!(list(&["", "28:txn-b", "40"]), (true, 1, 0));
        assert_eq!(list(&["", "28:txn-a", "40"]), (false, 1, 1));
    }

    #[test]
    fn a_split_and_a_merge_are_needed_until_a_listing_has_shown_each() {
        let mut borders = Borders::default();
        let mut list = |starts: &[&str]| {
            borders.update(&listing(starts));
            (borders.needed_split(1), borders.needed_merge(1))
        };
        assert_eq!(list(&["", "20", "40"]), (Some("28:txn-b"), None));
        assert_eq!(list(&["", "20", "28:txn-b", "40"]), (None, Some(2)));
        assert_eq!(list(&["", "20", "40"]), (None, None));
    }
}
