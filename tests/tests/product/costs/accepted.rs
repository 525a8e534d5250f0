//! Records the count with which the node accepts each form, so that a lower limit cannot make a form cheap unnoticed.

use super::forms::{Form, Table};
use std::collections::BTreeMap;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/product/costs/accepted.txt");
const HEADER: &str = "\
# The forms of forms.txt that the node accepts only with a lower count. Any other form must be accepted with its full count.
# A line has the accepted count, the kind, the full count and the form. The benchmark writes it if UPDATE_GOLDENFILES is set.
";

/// The contents of `accepted.txt`, by the key of each form.
pub(super) struct AcceptedCounts(BTreeMap<String, usize>);

impl AcceptedCounts {
    pub(super) fn read() -> AcceptedCounts {
        let text = std::fs::read_to_string(PATH).expect("the file exists");
        let entry = |line: &str| {
            let (count, key) = line.split_once(' ').expect("a line starts with a count");
            (key.trim_start().to_owned(), count.parse().expect("a number"))
        };
        AcceptedCounts(
            text.lines()
                .filter(|line| !line.starts_with('#'))
                .map(entry)
                .collect(),
        )
    }

    /// Fails if `accepted` is lower than the count that is recorded for `form`.
    pub(super) fn check(&self, form: &Form, accepted: usize) -> Result<(), String> {
        let expected = self
            .0
            .get(&key(form))
            .copied()
            .unwrap_or_else(|| full_count(form));
        if accepted < expected {
            return Err(format!(
                "its accepted count has fallen from {expected}: if that is intended, set UPDATE_GOLDENFILES=1"
            ));
        }
        Ok(())
    }

    pub(super) fn record(&mut self, form: &Form, accepted: usize) {
        if accepted < full_count(form) {
            self.0.insert(key(form), accepted);
        } else {
            self.0.remove(&key(form));
        }
    }

    /// Writes the counts of the table's forms, in their order.
    pub(super) fn write(&self, table: &Table) {
        let line = |key: String| Some(format!("{:<8} {key}\n", self.0.get(&key)?));
        let lines: String = table.forms.iter().map(key).filter_map(line).collect();
        std::fs::write(PATH, format!("{HEADER}{lines}")).expect("the file is writable");
    }
}

fn full_count(form: &Form) -> usize {
    form.counts().pop().expect("a form has a count")
}

/// Returns the text that identifies a form. A transaction on small fixtures has the kind `small`.
fn key(form: &Form) -> String {
    let kind = if form.is_small {
        "small".to_owned()
    } else {
        format!("{:?}", form.kind).to_lowercase()
    };
    format!("{kind:6} {:<8} {}", full_count(form), form.text)
}

#[test]
fn a_form_fails_if_its_accepted_count_falls() {
    let table = Table::read();
    let form = table
        .forms
        .iter()
        .find(|form| form.count == Some(4000))
        .expect("a form with this count");
    let mut counts = AcceptedCounts(BTreeMap::new());
    assert!(counts.check(form, 4000).is_ok() && counts.check(form, 2000).is_err());
    counts.record(form, 2000);
    assert!(counts.check(form, 2000).is_ok() && counts.check(form, 1000).is_err());
}
