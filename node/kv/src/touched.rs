//! Which of a group's keys a request is about, for whoever looks where the load of a range lies. It decides nothing: where a
//! request names several keys that may lie in different ranges, one of them stands for all.

use crate::command::Command;
use crate::encoding::Slice;
use crate::info::{Access, Keys};
use crate::keyspace::span::Span;
use crate::operands::Step;
use crate::query::Query;
use crate::query::multi_get::MultiGet;
use bytes::Bytes;

/// Keys that one request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Touched<'a> {
    /// The first one.
    pub first: &'a [u8],
    /// It goes on from there up to this one, which is not among them; None: that was all.
    pub end: Option<&'a [u8]>,
}

/// The same, kept for later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touch {
    /// The first key.
    pub first: Bytes,
    /// See [`Touched::end`].
    pub end: Option<Bytes>,
    /// When, counted in requests.
    pub number: u64,
}

impl<'a> Touched<'a> {
    /// Copies the keys.
    pub fn keep(self, number: u64) -> Touch {
        Touch {
            first: Bytes::copy_from_slice(self.first),
            end: self.end.map(Bytes::copy_from_slice),
            number,
        }
    }

    /// By an encoded query. `draw` chooses one of several keys.
    pub fn by_query(payload: &'a [u8], draw: u64) -> Option<Touched<'a>> {
        if let Ok(multi_get) = MultiGet::decode(payload) {
            return Touched::by_keys(Keys::list(&multi_get.keys, Access::Read), draw);
        }
        match Query::decode(payload).ok()? {
            Query::Weigh { .. } => None, // Only the node itself sends this query, so it is not client load.
            query => Touched::by_keys(query.info().keys, draw),
        }
    }

    /// Returns the keys of an encoded command. `draw` chooses one of several keys.
    pub fn by_command(payload: &'a [u8], draw: u64) -> Option<Touched<'a>> {
        Touched::by_keys(Command::decode(payload).ok()?.info().keys, draw)
    }

    fn by_keys(keys: Keys<'_, 'a>, draw: u64) -> Option<Touched<'a>> {
        match keys {
            Keys::Named(keys) => Some(key(keys.get(index(draw, keys.count())?)?.0.0)),
            // A scan without an end reads one page, which lies where the scan starts.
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
