//! The command that ends a program (`program.rs`).
//!
//! A program has read keys at different times, and has computed its changes from them. If all those keys still have
//! the versions that it read, it would compute the same changes now. So the program takes effect at the moment at
//! which this command is applied.
//!
//! The command can ask for a [`Receipt`], which it then answers in place of `Done`.

use crate::answer::{self, Failure};
use crate::encoding::{Slice, Trailer, Undecodable, decode, encode};
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::info::{AnswerSize, CommandInfo, Growth, Keys, NamedKeys};
use crate::keyspace::applier::Applier;
use crate::keyspace::change::{Change, Content};
use crate::keyspace::state::{State, announce};
use crate::limits::{SLOT_ANSWER_BYTES, STAGED_KEPT_MS};
use crate::operands::Watched;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number that identifies the command in the log.
pub(crate) const INSTALL: u32 = 24;
/// The byte that precedes [`Install::field_deadlines`]. No [`Receipt`] begins with it.
const FIELD_DEADLINES: u8 = 0x7e;
/// The byte that stands for [`Install::omits_changes`]. No receipt begins with it.
const OMITS_CHANGES: u8 = 0x7f;

/// The most heads that are kept from their checks for their changes. One may have 17 KiB.
const KEPT_HEADS_MAX: usize = 256;

/// Installs changes if no checked key has changed. Answers `Done` or its receipt, or `Nil` if a key has another
/// version.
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
    /// The changes in the order of their keys, all of which are among `checks`. From `ATOMIC_LEVEL` on, a key may
    /// have several (`program/history.rs`).
    pub changes: Vec<Change<'a>>,
    /// For each hash in which the program has replaced the deadline of a field, the first such deadline. The
    /// command answers `Nil` once the range's clock has reached it, because a field expires without a new
    /// version, and must not come back. Unless the list is empty, it follows the fields above.
    #[serde(skip)]
    pub field_deadlines: Vec<(Slice<'a>, u64)>,
    /// Whether earlier changes of the keys may have been left out. The command then changes nothing and answers
    /// `Mismatch` if a feed may cover a changed key. If it is set, a byte follows `changes`.
    #[serde(skip)]
    pub omits_changes: bool,
    /// The answer in place of `Done`. It follows the other fields if there is one.
    #[serde(skip)]
    pub receipt: Option<Receipt<'a>>,
}

/// The answer of an [`Install`] that has taken effect. A transaction across ranges answers only `Done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt<'a> {
    /// The replies of the programs that another node has delegated (`program/delegation.rs`), as `Answer::Values`.
    Replies {
        /// The index in `Install::checks` of the key that routes the command. The other node asks for the stored
        /// answer under that key, because it does not know the other keys.
        routing_check: u32,
        /// The reply of each program.
        #[serde(borrow)]
        replies: Vec<Slice<'a>>,
    },
    /// The new version of each changed key, as an array. Only nodes of 0.1.4 request it.
    Versions,
}

impl Receipt<'_> {
    /// Returns `true` if the answer takes more space in its range than a full disk must accept.
    pub(crate) fn is_long(&self) -> bool {
        match self {
            Receipt::Replies { replies, .. } => {
                replies.iter().map(|reply| reply.0.len()).sum::<usize>() > SLOT_ANSWER_BYTES
            }
            // A workspace asks for few versions.
            Receipt::Versions => false,
        }
    }
}

impl<'a> Install<'a> {
    /// Returns the encoded command that changes nothing, and answers whether `checks` hold.
    pub fn of_checks(checks: Vec<Watched<'a>>) -> Bytes {
        let install = Install {
            grows: false,
            sampled: None,
            checks,
            changes: Vec::new(),
            field_deadlines: Vec::new(),
            receipt: None,
            omits_changes: false,
        };
        install.encode()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let fields = (
            INSTALL,
            self,
            Trailer(self.omits_changes.then_some(OMITS_CHANGES)),
        );
        match (&self.field_deadlines[..], &self.receipt) {
            ([], None) => encode(&fields),
            ([], Some(receipt)) => encode(&(fields, receipt)),
            (deadlines, None) => encode(&(fields, FIELD_DEADLINES, deadlines)),
            (deadlines, Some(receipt)) => encode(&(fields, FIELD_DEADLINES, deadlines, receipt)),
        }
    }

    /// Decodes the `fields` that follow the command's number.
    pub(crate) fn decode(fields: &'a [u8]) -> Result<Install<'a>, Undecodable> {
        let (mut install, mut rest) =
            postcard::take_from_bytes::<Install<'a>>(fields).or(Err(Undecodable))?;
        if let [OMITS_CHANGES, later @ ..] = rest {
            install.omits_changes = true;
            rest = later;
        }
        if let [FIELD_DEADLINES, deadlines @ ..] = rest {
            (install.field_deadlines, rest) = postcard::take_from_bytes(deadlines).or(Err(Undecodable))?;
        }
        if !rest.is_empty() {
            let receipt: Receipt<'a> = decode(rest)?;
            if let Receipt::Replies { routing_check, .. } = receipt
                && routing_check as usize >= install.checks.len()
            {
                return Err(Undecodable);
            }
            install.receipt = Some(receipt);
        }
        Ok(install)
    }

    /// Returns the growth of the command with these encoded `fields`, of which it decodes only the first.
    pub(crate) fn peek_growth(fields: &[u8]) -> Option<Growth> {
        postcard::from_bytes(fields).ok().map(growth)
    }

    /// Returns the command's keys, growth, answer size and feature level.
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        let (routing_check, answer) = match &self.receipt {
            Some(Receipt::Replies { routing_check, .. }) => (*routing_check, AnswerSize::Values),
            Some(Receipt::Versions) | None => (0, AnswerSize::Short),
        };
        let has_staged_values =
            (self.changes.iter()).any(|change| matches!(change.content, Content::StagedValues { .. }));
        CommandInfo {
            keys: Keys::Named(NamedKeys::Checked(&self.checks, routing_check as usize)),
            growth: growth(self.grows),
            answer,
            level: if self.field_deadlines.is_empty() && !self.omits_changes && !has_staged_values {
                BASE_LEVEL
            } else {
                ATOMIC_LEVEL
            },
        }
    }

    /// Returns `true` if the changes may be installed, given whether each checked key `is_unchanged`, and the
    /// clock of its range. Fails if the command is malformed.
    pub(crate) fn holds(
        &self,
        is_unchanged: impl FnMut(&Watched<'_>) -> bool,
        clock: impl Fn(&[u8]) -> u64,
    ) -> Result<bool, Failure> {
        let is_checked = |change: &Change<'_>| {
            self.checks
                .binary_search_by_key(&change.key, |check| check.key)
                .is_ok()
        };
        let is_valid = self.checks.is_sorted_by(|one, next| one.key < next.key)
            && self.changes.is_sorted_by_key(|change| change.key)
            && self
                .changes
                .iter()
                .all(|change| change.is_valid() && is_checked(change));
        let is_late = |change: &Change<'_>| {
            change.content.staged_until().is_some_and(|until| {
                !(1..=STAGED_KEPT_MS.into()).contains(&until.saturating_sub(clock(change.key.0)))
            })
        };
        let has_passed = |(key, deadline): &(Slice<'_>, u64)| *deadline <= clock(key.0);
        if is_valid {
            Ok(self.checks.iter().all(is_unchanged)
                && !self.changes.iter().any(is_late)
                && !self.field_deadlines.iter().any(has_passed))
        } else {
            Err(Failure::Undecodable)
        }
    }

    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        announce(applier.state, self.checks.iter().map(|check| check.key.0));
        let mut heads = Vec::with_capacity(self.checks.len().min(KEPT_HEADS_MAX));
        let is_unchanged = |check: &Watched<'_>| {
            let found = applier.find_head(check.key.0);
            let has_version = applier.has_version(check, &found);
            heads.extend((heads.len() < KEPT_HEADS_MAX).then_some(found));
            has_version
        };
        if !self.holds(is_unchanged, |_| applier.counters.clock)? {
            return Ok(answer::nil());
        }
        if self.omits_changes && self.changes.iter().any(|change| applier.is_in_feed(change.key.0)) {
            return Ok(answer::mismatch(None));
        }
        applier.install_found(&self.changes, heads);
        let copy = |reply: &Slice<'_>| Some(Bytes::copy_from_slice(reply.0));
        let new_version = |changes: &[Change<'_>]| {
            let version = applier.version(changes[0].key.0);
            version.map_or(Tree::Nil, |version| Tree::Integer(version.cast_signed()))
        };
        Ok(match &self.receipt {
            None => answer::done(),
            Some(Receipt::Replies { replies, .. }) => {
                answer::values(&Vec::from_iter(replies.iter().map(copy)))
            }
            Some(Receipt::Versions) => {
                let by_key = self.changes.chunk_by(|one, next| one.key == next.key);
                answer::tree(&Tree::Array(by_key.map(new_version).collect()))
            }
        })
    }
}

fn growth(grows: bool) -> Growth {
    if grows { Growth::Payload } else { Growth::None }
}
