//! The expected value of every list and account, and the operations that have taken effect.
//!
//! Every write shows its operation, by the appended number or by the transferred amount. So `once_per_mark`
//! covers all operations, whether they have a mark or not, and whether they span ranges or not.

use super::ONCE_PER_MARK;
use crate::check::{Verdict, require};
use crate::transactions::operation::{balance, is_list, is_list_or_account, writer};
use bytes::Bytes;
use flotilla_kv::{Command, Content, Install, Query, Step, StringCommand};
use std::collections::{BTreeMap, BTreeSet};

/// Keys with their new values.
pub(super) type Changes = BTreeMap<Bytes, Bytes>;

/// The expected result of a command that runs within one range.
#[derive(Debug, Default)]
pub(super) struct ExpectedResult {
    /// The lists and accounts that the command reads or writes.
    pub(super) keys: Vec<Bytes>,
    pub(super) changes: Changes,
    pub(super) is_marked: bool,
}

/// The model of the lists and accounts.
#[derive(Debug, Default)]
pub(super) struct Values {
    pub(super) expected: BTreeMap<Bytes, Bytes>,
    /// The operations that have taken effect, with the answer that retries must get if they have a mark.
    effective: BTreeMap<u64, Option<Bytes>>,
    /// The operations whose clients were told that they had no effect.
    rejected: BTreeSet<u64>,
}

impl Values {
    /// Runs a command on the expected values, without changing them.
    pub(super) fn run(&self, payload: &[u8], plain: &mut ExpectedResult) {
        match Command::decode(payload) {
            Ok(Command::Once { command, .. } | Command::Windowed { command, .. }) => {
                plain.is_marked = true;
                self.run(command.0, plain);
            }
            Ok(Command::Exec { steps, .. }) => steps.iter().for_each(|step| self.run_step(step, plain)),
            Ok(Command::String(StringCommand::Append { key, value, .. })) if is_list(key.0) => {
                self.change(key.0, plain, |old| {
                    [old.map_or(&[][..], |old| old), value.0].concat()
                });
            }
            Ok(Command::String(StringCommand::Add { key, delta })) if is_list_or_account(key.0) => {
                let sum = |old: Option<&Bytes>| balance(old).unwrap_or_default() + delta;
                self.change(key.0, plain, |old| sum(old).to_string().into_bytes());
            }
            Ok(Command::Install(install)) if install.receipt.is_some() => self.run_install(&install, plain),
            _ => {}
        }
    }

    /// Notes the changes of a delegated program. The history shows whether it has computed them from current values.
    fn run_install(&self, install: &Install<'_>, plain: &mut ExpectedResult) {
        let keys = install.checks.iter().map(|check| check.key.0);
        plain.keys.extend(keys.map(Bytes::copy_from_slice));
        for change in &install.changes {
            if let Content::String(value) = change.content {
                self.change(change.key.0, plain, |_| value.0.to_vec());
            }
        }
    }

    fn run_step(&self, step: &Step<'_>, plain: &mut ExpectedResult) {
        match step {
            Step::Write(command) => self.run(command.0, plain),
            Step::Read(query) => {
                if let Ok(Query::Get { key }) = Query::decode(query.0) {
                    plain.keys.push(Bytes::copy_from_slice(key.0));
                }
            }
        }
    }

    fn change(&self, key: &[u8], plain: &mut ExpectedResult, new: impl FnOnce(Option<&Bytes>) -> Vec<u8>) {
        let key = Bytes::copy_from_slice(key);
        let value = new(plain.changes.get(&key).or(self.expected.get(&key)));
        plain.keys.push(key.clone());
        plain.changes.insert(key, value.into());
    }

    /// Returns the operation that makes these changes, which are not installed yet.
    pub(super) fn writer(&self, changes: &Changes) -> Option<u64> {
        let (key, value) = changes.first_key_value()?;
        writer(key, self.expected.get(key), value)
    }

    /// Returns `true` if the operation has taken effect with a mark and this answer.
    pub(super) fn is_kept(&self, id: u64, answer: &[u8]) -> bool {
        matches!(self.effective.get(&id), Some(Some(kept)) if kept == answer)
    }

    /// Records that an operation takes effect. `kept` is its answer if it has a mark.
    pub(super) fn on_effect(&mut self, id: u64, kept: Option<Bytes>) -> Verdict {
        let is_first = self.effective.insert(id, kept).is_none();
        require(is_first, ONCE_PER_MARK, || {
            format!("operation {id} takes effect a second time")
        })?;
        self.check_rejection(id)
    }

    /// Records that every copy of an operation was rejected.
    pub(super) fn on_rejected(&mut self, id: u64) -> Verdict {
        self.rejected.insert(id);
        self.check_rejection(id)
    }

    fn check_rejection(&self, id: u64) -> Verdict {
        let is_both = self.rejected.contains(&id) && self.effective.contains_key(&id);
        require(!is_both, ONCE_PER_MARK, || {
            format!("operation {id} took effect although every copy of it was rejected")
        })
    }
}
