//! ARGREP, which finds the elements of an array whose values match some predicates.

use super::{Indexes, pair, span, visit};
use crate::answer::Failure;
use crate::collection::{Context, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::head::Kind;
use crate::keyspace::rows::continue_if;
use crate::tree::Tree;
use memchr::memmem::Finder;
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The least and the greatest size of a compiled regular expression, in bytes.
const COMPILED_BYTES_MIN: usize = 512;
const COMPILED_BYTES_MAX: usize = 512 << 10;
/// The size of a compiled regular expression for which each byte of a value is charged once.
const COMPILED_BYTES_PER_CHARGE: usize = 256;
/// The bytes that a request is charged for each test of a value, in addition to the value.
const TEST_BYTES: usize = 8;

/// The arguments of ARGREP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grep<'a> {
    /// The first and the last index. `None` stands for the highest index that the array uses.
    pub bounds: [Option<u64>; 2],
    /// The tests of a value.
    #[serde(borrow)]
    pub predicates: Vec<(Predicate, Slice<'a>)>,
    /// Whether a value must pass all tests instead of one.
    pub needs_all: bool,
    /// Whether the tests ignore the case of ASCII letters.
    pub ignores_case: bool,
    /// Whether the answer has a pair of an index and a value for each element, instead of its index.
    pub with_values: bool,
    /// The maximum number of elements in the answer.
    pub count: u64,
}

/// The meaning of a pattern. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Predicate {
    /// The value equals the pattern.
    Equals,
    /// The value contains the pattern.
    Contains,
    /// The value matches a glob pattern.
    Glob,
    /// A part of the value matches a regular expression.
    Regex,
}

/// A predicate that is ready to test values.
enum Test<'a> {
    Equals(Cow<'a, [u8]>),
    Contains(Box<Finder<'static>>),
    Glob(Cow<'a, [u8]>),
    /// A regular expression, with the charge for each byte of a value.
    Regex(Regex, usize),
}

impl Grep<'_> {
    pub(super) fn run(&self, context: &Context<'_>) -> Outcome {
        let mut tests = Vec::new();
        for (predicate, pattern) in &self.predicates {
            tests.push(self.prepare(context, *predicate, pattern.0)?);
        }
        let array = context.open(context.key(0)?, Kind::Array)?;
        let highest = span(&array)?.saturating_sub(1);
        let [first, last] = self.bounds.map(|bound| bound.unwrap_or(highest));
        let mut found = Vec::new();
        visit(&array, Indexes(first, last), |index, value| {
            if self.matches(context, &tests, &self.fold_case(value))? {
                context.spend(1, 0)?;
                found.push(if self.with_values {
                    pair(index, value.clone())
                } else {
                    Tree::unsigned(index)
                });
            }
            Ok(continue_if((found.len() as u64) < self.count))
        })?;
        Ok(Tree::Array(found))
    }

    fn fold_case<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        if self.ignores_case {
            text.to_ascii_lowercase().into()
        } else {
            text.into()
        }
    }

    fn prepare<'p>(
        &self,
        context: &Context<'_>,
        predicate: Predicate,
        pattern: &'p [u8],
    ) -> Result<Test<'p>, Stop> {
        context.spend(0, pattern.len())?;
        Ok(match predicate {
            Predicate::Equals => Test::Equals(self.fold_case(pattern)),
            Predicate::Contains => Test::Contains(Finder::new(&self.fold_case(pattern)).into_owned().into()),
            Predicate::Glob => Test::Glob(self.fold_case(pattern)),
            Predicate::Regex => self.compile(context, pattern)?,
        })
    }

    fn compile(&self, context: &Context<'_>, pattern: &[u8]) -> Result<Test<'static>, Stop> {
        // Another version of the library may match other values, so no replica may run it for a log entry.
        context.require_program()?;
        if pattern.is_empty() {
            return Err("ERR regular expression is empty".into());
        }
        let mut builder = RegexBuilder::new(&as_characters(pattern));
        builder
            .case_insensitive(self.ignores_case)
            .dot_matches_new_line(true);
        // The time for each byte of a value grows with the compiled size, which only this search can reveal.
        let mut bytes_max = COMPILED_BYTES_MIN;
        loop {
            context.allocate(bytes_max)?;
            match builder.size_limit(bytes_max).build() {
                Ok(regex) => {
                    // A search keeps the positions of all groups for each state.
                    context.allocate(bytes_max * regex.captures_len())?;
                    return Ok(Test::Regex(regex, bytes_max / COMPILED_BYTES_PER_CHARGE));
                }
                Err(_) if bytes_max < COMPILED_BYTES_MAX => bytes_max *= 2,
                Err(error) => {
                    return Err(Stop::Error(
                        format!("ERR invalid regular expression: {error}").into(),
                    ));
                }
            }
        }
    }

    fn matches(&self, context: &Context<'_>, tests: &[Test<'_>], value: &[u8]) -> Result<bool, Failure> {
        for test in tests {
            let weight = if let Test::Regex(_, weight) = test {
                *weight
            } else {
                1
            };
            context.spend(0, weight * (TEST_BYTES + value.len()))?;
            let has_passed = match test {
                Test::Equals(wanted) => **wanted == *value,
                Test::Contains(finder) => finder.find(value).is_some(),
                Test::Glob(pattern) => context.matches(pattern, value)?,
                Test::Regex(regex, _) => regex.is_match(&as_characters(value)),
            };
            if has_passed != self.needs_all {
                return Ok(has_passed);
            }
        }
        Ok(self.needs_all)
    }
}

/// Returns a text with one character for each byte, because the regular expressions of Redis match bytes.
fn as_characters(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
