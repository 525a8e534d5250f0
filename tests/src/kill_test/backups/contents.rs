//! The keys of a backup or of a restored cluster, and the checks that they are a state that the cluster had.

use super::steps;
use crate::kill_test::transactions::{is_queue, torn_state};
use crate::kill_test::workload::{key_name, value_of};
use flotilla_history::{Ask, Operation};
use serde_json::Value;
use std::collections::BTreeMap;
use std::str::FromStr;

/// The keys that have no deadline, with their values. A key with a deadline may expire between two exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents(BTreeMap<String, String>);

impl Contents {
    /// Parses the JSON lines of `flotilla export`. The queues are left out, and all other values are text.
    pub(super) fn parse(lines: &str) -> Result<Contents, String> {
        let mut contents = Contents::default();
        for line in lines.lines() {
            let record: Value = serde_json::from_str(line).unwrap_or_default();
            if record["key"].as_str().is_some_and(is_queue) {
                continue;
            }
            let Some((key, value)) = record["key"].as_str().zip(record["value"].as_str()) else {
                return Err(format!(
                    "the export has a line without a key or a value: {line:.200}"
                ));
            };
            if record["deadline"].is_null() && contents.0.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(format!("the export has the key {key} twice"));
            }
        }
        Ok(contents)
    }

    /// Checks the accounts, the copies and the ordered writes. Returns the last step of those writes.
    pub(super) fn check_moment(&self) -> Result<u64, String> {
        let checked = match torn_state(|key| self.number(key)) {
            Some(why) => Err(why),
            None => steps::last_step(|key| self.number(key)),
        };
        checked.map_err(|why| format!("not one moment: {why}"))
    }

    /// Checks that the keys of the cold data have the values that `stock` wrote before the first backup.
    pub(super) fn check_stock(&self, stock: &[Operation]) -> Result<(), String> {
        let is_intact = |write: &Operation| {
            let found = self.0.get(&key_name(write.key));
            found.is_some_and(|found| Ask::Put(value_of(write.key, found.as_bytes())) == write.ask)
        };
        match stock.iter().find(|write| !is_intact(write)) {
            Some(write) => Err(format!("the key {} is missing or damaged", key_name(write.key))),
            None => Ok(()),
        }
    }

    /// Returns a key that only one of the two has, or whose values differ.
    pub(super) fn first_difference<'a>(&'a self, other: &'a Contents) -> Option<&'a String> {
        let mut keys = self.0.keys().chain(other.0.keys());
        keys.find(|key| self.0.get(*key) != other.0.get(*key))
    }

    /// Sets the value of `key`, or removes the key.
    pub(super) fn set(&mut self, key: &str, value: Option<String>) {
        match value {
            Some(value) => self.0.insert(key.to_owned(), value),
            None => self.0.remove(key),
        };
    }

    /// Returns the value of `key` if it is a number.
    pub(super) fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.get(key)?.parse().ok()
    }
}

#[test]
fn part_of_a_transaction_is_not_one_moment() {
    let parse = |pairs: &[(&str, &str)]| {
        let line =
            |(key, value): &(&str, &str)| format!("{}\n", serde_json::json!({ "key": key, "value": value }));
        Contents::parse(&pairs.iter().map(line).collect::<String>()).unwrap()
    };
    let whole = [
        ("28:txn-a:account", "-5"),
        ("28:txn-a:step", "1"),
        ("c8:txn-b:account", "5"),
    ];
    assert_eq!(parse(&whole).check_moment(), Ok(1));
    assert!(
        parse(&whole[1..])
            .check_moment()
            .unwrap_err()
            .contains("sum to 5")
    );
    assert!(
        parse(&[("78:txn-a:copy", "9")])
            .check_moment()
            .unwrap_err()
            .contains("MSET")
    );
    let write = crate::kill_test::record::Record::new().begin(0, 0, Ask::Put(1));
    assert!(parse(&whole).check_stock(&[write]).is_err());
    assert_eq!(
        parse(&whole[1..]).first_difference(&parse(&whole)).unwrap(),
        whole[0].0
    );
}
