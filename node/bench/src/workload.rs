//! Defines the core workloads of the Yahoo! Cloud Serving Benchmark (YCSB), and the keys of their records.
//! `docs/operating/sizing.md` lists the differences from YCSB.

use super::distribution::{Distribution, scramble};
use super::operation::{Mix, Operation};
use clap::ValueEnum;

/// A scan reads between one and this many records.
pub(crate) const SCAN_RECORDS_MAX: u64 = 100;
/// The number of hexadecimal digits that follow the prefix in the key of a record.
pub(crate) const KEY_DIGITS: usize = 16;

/// A core workload of YCSB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// 50 % reads and 50 % updates, zipfian.
    A,
    /// 95 % reads and 5 % updates, zipfian.
    B,
    /// Only reads, zipfian.
    C,
    /// 95 % reads and 5 % inserts, latest.
    D,
    /// 95 % scans of 1 to 100 records and 5 % inserts, zipfian.
    E,
    /// 50 % reads and 50 % read-modify-writes, zipfian.
    F,
}

impl Workload {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub fn mix(self) -> Mix {
        use Operation::{Insert, Read, ReadModifyWrite, Scan, Update};
        Mix::of(match self {
            Workload::A => &[(Read, 50), (Update, 50)],
            Workload::B => &[(Read, 95), (Update, 5)],
            Workload::C => &[(Read, 100)],
            Workload::D => &[(Read, 95), (Insert, 5)],
            Workload::E => &[(Scan, 95), (Insert, 5)],
            Workload::F => &[(Read, 50), (ReadModifyWrite, 50)],
        })
    }

    pub fn distribution(self) -> Distribution {
        match self {
            Workload::D => Distribution::Latest,
            _ => Distribution::Zipfian,
        }
    }
}

/// Appends the key of record `number` to `key`. The number is hashed, so records are inserted in random order.
pub fn put_record_key(prefix: &str, number: u64, key: &mut Vec<u8>) {
    let hash = scramble(number);
    let digit = |at: usize| b"0123456789abcdef"[(hash >> (4 * at) & 15) as usize];
    key.extend_from_slice(prefix.as_bytes());
    key.extend((0..KEY_DIGITS).rev().map(digit));
}

/// Returns the key at which scans stop. It has the prefix too, and follows the keys of all records.
pub fn scan_end(prefix: &str) -> Vec<u8> {
    [prefix.as_bytes(), b"g"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn key(number: u64) -> Vec<u8> {
        let mut key = Vec::new();
        put_record_key("p:", number, &mut key);
        key
    }

    #[test]
    fn keys_are_distinct_unordered_and_within_the_prefix() {
        let keys: Vec<Vec<u8>> = (0..10_000).map(key).collect();
        assert!(
            keys.iter()
                .all(|key| key.starts_with(b"p:") && *key < scan_end("p:"))
        );
        assert!(scan_end("p:").starts_with(b"p:"));
        assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len());
        let ascending = keys.windows(2).filter(|pair| pair[0] < pair[1]).count();
        assert!((4_800..5_200).contains(&ascending), "{ascending}");
    }

    /// One version must find the records that another has loaded.
    #[test]
    fn keys_never_change() {
        assert_eq!(key(0), b"p:e220a8397b1dcdaf");
    }
}
