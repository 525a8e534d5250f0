//! The reads that compute a result from whole strings: DIGEST and LCS.

mod subsequence;

use super::string::digest;
use crate::collection::{Context, Effect, HasEffect, Operate, Outcome};
use crate::feature_level::ATOMIC_LEVEL;
use crate::keyspace::event::Event;
use crate::limits::LCS_TABLE_BYTES_MAX;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};
use subsequence::Run;

/// The number of bytes that take as long to hash as one byte of a collection takes to process.
const HASHED_PER_BYTE: usize = 8;

/// A read of strings. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextOperation {
    /// Answers with the digest of the value, or with `Nil`.
    Digest,
    /// Finds the longest common subsequence of two values. A missing key counts as empty.
    CommonSubsequence(SubsequenceOutput),
}

/// The form of the answer about a common subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubsequenceOutput {
    /// The subsequence itself.
    Bytes,
    /// Its length.
    Length,
    /// Its length, and the positions of its contiguous runs in both values, from the last run to the first.
    Runs {
        /// The length of the shortest run that is listed.
        length_min: u64,
        /// Whether each run has its length too.
        has_lengths: bool,
    },
}

impl HasEffect for TextOperation {
    fn effect(&self) -> Effect {
        Effect::Reads
    }

    fn event(&self, _now: u64) -> Event {
        Event::NONE
    }
}

impl Operate for TextOperation {
    fn level(&self) -> u16 {
        ATOMIC_LEVEL
    }

    fn run(&self, context: &Context<'_>) -> Outcome {
        match self {
            Self::Digest => {
                let Some(value) = context.string(context.key(0)?)? else {
                    return Ok(Tree::Nil);
                };
                context.spend(0, value.len() / HASHED_PER_BYTE)?;
                Ok(Tree::Bulk(digest(&value).into()))
            }
            Self::CommonSubsequence(output) => output.compute(context),
        }
    }
}

impl SubsequenceOutput {
    fn compute(self, context: &Context<'_>) -> Outcome {
        let first = context.string(context.key(0)?)?.unwrap_or_default();
        let second = context.string(context.key(1)?)?.unwrap_or_default();
        let table_bytes = subsequence::table_bytes(first.len(), second.len());
        if table_bytes > LCS_TABLE_BYTES_MAX {
            return Err(
                "ERR Insufficient memory, transient memory for LCS exceeds 32 MiB: compare shorter values"
                    .into(),
            );
        }
        context.allocate(table_bytes)?;
        let runs = subsequence::runs(&first, &second);
        let length = Tree::count(runs.iter().map(|run| run.length).sum::<usize>());
        Ok(match self {
            Self::Bytes => {
                let bytes = runs
                    .iter()
                    .rev()
                    .flat_map(|run| &first[run.starts[0]..][..run.length]);
                Tree::Bulk(bytes.copied().collect())
            }
            Self::Length => length,
            Self::Runs {
                length_min,
                has_lengths,
            } => {
                context.spend(runs.len(), 0)?;
                let listed = runs.iter().filter(|run| run.length as u64 >= length_min);
                let matches = listed.map(|run| positions(run, has_lengths)).collect();
                Tree::Map(vec![
                    ("matches".into(), Tree::Array(matches)),
                    ("len".into(), length),
                ])
            }
        })
    }
}

/// Returns the first and the last index of `run` in both values, and its length if that is wanted.
fn positions(run: &Run, has_length: bool) -> Tree {
    let ranges = run
        .starts
        .map(|start| Tree::Array([start, start + run.length - 1].map(Tree::count).into()));
    let length = has_length.then(|| Tree::count(run.length));
    Tree::Array(ranges.into_iter().chain(length).collect())
}
