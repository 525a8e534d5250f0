//! The writes that depend on a comparison with the stored value, or on the existence of several keys.

use super::Condition;
use crate::answer::{self, Failure};
use crate::encoding::Slice;
use crate::keyspace::applier::Applier;
use crate::keyspace::state::State;
use crate::operands::Lifetime;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of hexadecimal digits in a digest.
const DIGEST_DIGITS: usize = 16;

/// A test of a stored string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison<'a> {
    /// The operand with which the string is compared.
    #[serde(borrow)]
    pub comparand: Comparand<'a>,
    /// Whether the string passes if it is equal. Otherwise it passes if it differs.
    pub wants_equal: bool,
}

/// The operand of a [`Comparison`]. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparand<'a> {
    /// A whole value.
    Value(#[serde(borrow)] Slice<'a>),
    /// The text of a digest in either case. As in Redis, a wrong length is an error only if the key exists.
    Digest(Slice<'a>),
}

/// Returns the digest that Redis has for `value`, which is its XXH3 hash in hexadecimal.
pub(in crate::types) fn digest(value: &[u8]) -> String {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(value))
}

impl Comparison<'_> {
    /// Returns `true` if `value` passes, or `None` if the digest has the wrong length.
    fn passes(self, value: &[u8]) -> Option<bool> {
        let is_equal = match self.comparand {
            Comparand::Value(other) => value == other.0,
            Comparand::Digest(text) if text.0.len() != DIGEST_DIGITS => return None,
            Comparand::Digest(text) => text.0.eq_ignore_ascii_case(digest(value).as_bytes()),
        };
        Some(is_equal == self.wants_equal)
    }
}

fn malformed_digest() -> Bytes {
    answer::tree(&Tree::Error(
        "ERR must be exactly 16 hexadecimal characters".into(),
    ))
}

impl<S: State + ?Sized> Applier<'_, S> {
    pub(super) fn set_if(
        &mut self,
        key: &[u8],
        value: &[u8],
        (comparison, lifetime): (Comparison<'_>, Lifetime),
        get: bool,
    ) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        self.check_value(value)?;
        let deadline = self.deadline(lifetime, found.deadline())?;
        let old = found.live.is_some().then(|| found.value());
        let passes = match &old {
            Some(old) => comparison.passes(old),
            None => Some(!comparison.wants_equal),
        };
        let Some(passes) = passes else {
            return Ok(malformed_digest());
        };
        if passes {
            self.write_until(&found, deadline, value);
        }
        Ok(match old {
            Some(old) if get => answer::value(&old),
            _ if passes && !get => answer::done(),
            _ => answer::nil(),
        })
    }

    pub(super) fn delete_if(&mut self, key: &[u8], comparison: Comparison<'_>) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        if found.live.is_none() {
            return Ok(answer::integer(0));
        }
        let Some(passes) = comparison.passes(&found.value()) else {
            return Ok(malformed_digest());
        };
        if passes {
            self.remove(&found);
        }
        Ok(answer::integer(passes.into()))
    }

    pub(super) fn set_many(
        &mut self,
        pairs: &[(Slice<'_>, Slice<'_>)],
        condition: Condition,
        lifetime: Lifetime,
    ) -> Result<Bytes, Failure> {
        // A failed command must change nothing, so every check precedes the first write.
        self.deadline(lifetime, None)?;
        for (_, value) in pairs {
            self.check_value(value.0)?;
        }
        let holds = |key: &Slice<'_>| condition.holds(self.find_head(key.0).live.is_some());
        if condition != Condition::Always && !pairs.iter().all(|(key, _)| holds(key)) {
            return Ok(answer::integer(0));
        }
        for (key, value) in pairs {
            let found = self.find_head(key.0);
            let deadline = self.deadline(lifetime, found.deadline())?;
            self.write_until(&found, deadline, value.0);
        }
        Ok(answer::integer(1))
    }
}
