//! Extracts the keys that a request accesses, so that the node can sample how load is distributed within a
//! range.
//!
//! The result is only used for statistics. If a request names several keys, one of them represents the
//! request.

use crate::command::Command;
use crate::encoding::Slice;
use crate::info::{Access, Keys, NamedKeys};
use crate::keyspace::span::Span;
use crate::operands::Step;
use crate::query::Query;
use crate::query::multi_get::MultiGet;
use bytes::Bytes;

/// The key, or the span of keys, that represents one request in a load sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Touched<'a> {
    /// The accessed key, or the first key of the accessed span.
    pub first: &'a [u8],
    /// The exclusive end of the accessed span, or `None` if the request counts only against `first`.
    pub end: Option<&'a [u8]>,
}

/// An owned copy of a [`Touched`], stored as a load sample.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touch {
    /// The accessed key, or the first key of the accessed span.
    pub first: Bytes,
    /// The exclusive end of the accessed span. See [`Touched::end`].
    pub end: Option<Bytes>,
    /// The position of the request in the sequence of requests that were offered for sampling.
    pub number: u64,
}

impl<'a> Touched<'a> {
    /// Copies the keys into an owned sample with the sequence number `number`.
    pub fn keep(self, number: u64) -> Touch {
        Touch {
            first: Bytes::copy_from_slice(self.first),
            end: self.end.map(Bytes::copy_from_slice),
            number,
        }
    }

    /// Returns the keys of an encoded query. The random number `draw` selects one key if there are several.
    pub fn by_query(payload: &'a [u8], draw: u64) -> Option<Touched<'a>> {
        if let Ok(multi_get) = MultiGet::decode(payload) {
            return Touched::by_keys(Keys::list(&multi_get.keys, Access::Read), draw);
        }
        match Query::decode(payload).ok()? {
            // Do not sample `Weigh`, because only the node itself sends it, so it is not client load.
            Query::Weigh { .. } => None,
            query => Touched::by_keys(query.info().keys, draw),
        }
    }

    /// Returns the keys of an encoded command. The random number `draw` selects one key if there are several.
    pub fn by_command(payload: &'a [u8], draw: u64) -> Option<Touched<'a>> {
        Touched::by_keys(Command::decode(payload).ok()?.info().keys, draw)
    }

    fn by_keys(keys: Keys<'_, 'a>, draw: u64) -> Option<Touched<'a>> {
        match keys {
            // Such keys share a tag, so the first one represents all of them.
            Keys::Named(NamedKeys::OneAndList((first, _), _)) => Some(key(first.0)),
            Keys::Named(keys) => Some(key(keys.get(index(draw, keys.count())?)?.0.0)),
            // A scan without an end reads only one page, so it counts against its start key.
            Keys::Within(Span { start, end })
            | Keys::Exactly(Span { start, end })
            | Keys::From(Span { start, end }) => Some(Touched { first: start, end }),
            Keys::Steps(_, steps) => {
                let rest = draw.checked_div(steps.len() as u64)?;
                match steps.get(index(draw, steps.len())?)? {
                    Step::Write(Slice(command)) => Touched::by_command(command, rest),
                    Step::Read(Slice(query)) => Touched::by_query(query, rest),
                }
            }
            Keys::All | Keys::Once(..) => keys.routing_key().map(key),
        }
    }
}

fn key(first: &[u8]) -> Touched<'_> {
    Touched { first, end: None }
}

fn index(draw: u64, length: usize) -> Option<usize> {
    usize::try_from(draw.checked_rem(length as u64)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyCommand;
    use crate::StringCommand;

    #[test]
    fn one_of_several_keys_stands_for_all_and_a_span_for_itself() {
        let keys = vec![Slice(b"a"), Slice(b"b"), Slice(b"c")];
        let many = Query::GetMany { keys: keys.clone() }.encode();
        let delete = KeyCommand::Delete { keys }.encode();
        for (draw, wanted) in [(0, b"a"), (4, b"b"), (5, b"c")] {
            assert_eq!(Touched::by_query(&many, draw), Some(key(wanted)));
            assert_eq!(Touched::by_command(&delete, draw), Some(key(wanted)));
        }
        let (start, end) = (Slice(b"a"), Some(Slice(b"x")));
        let flush = KeyCommand::FlushSpan { start, end }.encode();
        let whole = Some(Touched {
            first: b"a",
            end: Some(b"x"),
        });
        assert_eq!(Touched::by_command(&flush, 1), whole);
        let (get, put) = (
            Query::Get { key: Slice(b"a") }.encode(),
            StringCommand::Take { key: Slice(b"b") }.encode(),
        );
        let exec = Command::Exec {
            watched: vec![],
            steps: vec![Step::Read(Slice(&get)), Step::Write(Slice(&put))],
            bytes_max: 1,
        };
        for (draw, wanted) in [(0, b"a"), (1, b"b"), (2, b"a")] {
            assert_eq!(Touched::by_command(&exec.encode(), draw), Some(key(wanted)));
        }
        let nothing = StringCommand::Batch { operations: vec![] }.encode();
        assert_eq!(Touched::by_command(&nothing, 1), None);
        assert_eq!(Touched::by_query(b"garbage", 1), None);
    }
}
