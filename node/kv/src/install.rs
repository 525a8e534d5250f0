//! The command that ends a program (`program.rs`).
//!
//! A program has read keys at different times, and has computed its changes from them. If all those keys still have
//! the versions that it read, it would compute the same changes now. So the program takes effect at the moment at
//! which this command is applied.

use crate::answer::{self, Failure};
use crate::encoding::encode;
use crate::feature_level::BASE_LEVEL;
use crate::info::{AnswerSize, CommandInfo, Growth, Keys, NamedKeys};
use crate::keyspace::applier::Applier;
use crate::keyspace::change::{Change, Content};
use crate::keyspace::state::State;
use crate::limits::STAGED_KEPT_MS;
use crate::operands::Watched;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number that identifies the command in the log.
pub(crate) const INSTALL: u32 = 24;

/// Installs changes if no checked key has changed. Answers `Done`, or `Nil` if a key has another version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Install<'a> {
    /// Whether the command is rejected while disk space is short.
    pub grows: bool,
    /// If the changes are those of independent programs, the indexes in `checks` of the least and the greatest key of one
    /// program. Automatic splits then try to keep only these keys together.
    pub sampled: Option<(u32, u32)>,
    /// The keys that the program has read or changed, in ascending order.
    #[serde(borrow)]
    pub checks: Vec<Watched<'a>>,
    /// The changes in the order of their keys, all of which are among `checks`.
    pub changes: Vec<Change<'a>>,
}

impl<'a> Install<'a> {
    /// Returns the encoded command that changes nothing, and answers whether `checks` hold.
    pub fn of_checks(checks: Vec<Watched<'a>>) -> Bytes {
        let install = Install {
            grows: false,
            sampled: None,
            checks,
            changes: Vec::new(),
        };
        encode(&(INSTALL, install))
    }

    /// Returns the growth of the command with these encoded `fields`, of which it decodes only the first.
    pub(crate) fn peek_growth(fields: &[u8]) -> Option<Growth> {
        postcard::from_bytes(fields).ok().map(growth)
    }

    /// Returns the command's keys, growth, answer size and feature level.
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        CommandInfo {
            keys: Keys::Named(NamedKeys::Checked(&self.checks)),
            growth: growth(self.grows),
            answer: AnswerSize::Short,
            level: BASE_LEVEL,
        }
    }

    /// Returns `true` if the changes may be installed, given the current version of each key and the clock of
    /// its range. Fails if the command is malformed.
    pub(crate) fn holds(
        &self,
        version: impl Fn(&[u8]) -> Option<u64>,
        clock: impl Fn(&[u8]) -> u64,
    ) -> Result<bool, Failure> {
        let is_checked = |change: &Change<'_>| {
            self.checks
                .binary_search_by_key(&change.key, |check| check.key)
                .is_ok()
        };
        let is_valid = self.checks.is_sorted_by(|one, next| one.key < next.key)
            && self.changes.is_sorted_by(|one, next| one.key < next.key)
            && self
                .changes
                .iter()
                .all(|change| change.is_valid() && is_checked(change));
        let is_late = |change: &Change<'_>| match change.content {
            Content::Staged { until, .. } => {
                !(1..=STAGED_KEPT_MS.into()).contains(&until.saturating_sub(clock(change.key.0)))
            }
            _ => false,
        };
        if is_valid {
            Ok(self
                .checks
                .iter()
                .all(|check| version(check.key.0) == check.version)
                && !self.changes.iter().any(is_late))
        } else {
            Err(Failure::Undecodable)
        }
    }

    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        if !self.holds(|key| applier.version(key), |_| applier.counters.clock)? {
            return Ok(answer::nil());
        }
        self.changes.iter().for_each(|change| applier.install(change));
        Ok(answer::done())
    }
}

fn growth(grows: bool) -> Growth {
    if grows { Growth::Payload } else { Growth::None }
}
