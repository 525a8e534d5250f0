//! Which of a group's keys a request is about, for whoever looks where the load of a range lies. It decides nothing: where a
//! request names several keys that may lie in different ranges, one of them stands for all.

use crate::command::{Command, Operation, Slice};
use crate::look::Look;
use crate::query::{Query, Scan};
use crate::transaction::Step;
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
        if let Ok(look) = Look::decode(payload) {
            return one_of(&look.keys, draw);
        }
        Some(match Query::decode(payload).ok()? {
            Query::GetMany { keys } | Query::Exists { keys } | Query::Versions { keys } => {
                one_of(&keys, draw)?
            }
            // Without an end it is a page, which lies where it begins.
            Query::Scan(Scan { start, end, .. }) | Query::CountSpan { start, end } => span(start, end),
            Query::Weigh { .. } => return None, // the node's own
            query => key(query.routing_key()?),
        })
    }

    /// By an encoded command.
    pub fn by_command(payload: &'a [u8], draw: u64) -> Option<Touched<'a>> {
        Some(match Command::decode(payload).ok()? {
            Command::Delete { keys } => one_of(&keys, draw)?,
            Command::PutMany { pairs, .. } => key(pairs.get(index(draw, pairs.len())?)?.0.0),
            Command::Batch { operations } => match operations.get(index(draw, operations.len())?)? {
                Operation::Put(name, _) | Operation::Delete(name) => key(name.0),
            },
            Command::FlushSpan { start, end } => span(start, end),
            Command::Transaction { steps, .. } | Command::Exec { steps, .. } => {
                let rest = draw.checked_div(steps.len() as u64)?;
                match steps.get(index(draw, steps.len())?)? {
                    Step::Write(Slice(command)) => Touched::by_command(command, rest)?,
                    Step::Read(Slice(query)) => Touched::by_query(query, rest)?,
                }
            }
            command => key(command.routing_key()?),
        })
    }
}

fn key(first: &[u8]) -> Touched<'_> {
    Touched { first, end: None }
}

fn span<'a>(start: Slice<'a>, end: Option<Slice<'a>>) -> Touched<'a> {
    Touched {
        first: start.0,
        end: end.map(|end| end.0),
    }
}

fn one_of<'a>(keys: &[Slice<'a>], draw: u64) -> Option<Touched<'a>> {
    Some(key(keys.get(index(draw, keys.len())?)?.0))
}

fn index(draw: u64, length: usize) -> Option<usize> {
    usize::try_from(draw.checked_rem(length as u64)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_several_keys_stands_for_all_and_a_span_for_itself() {
        let keys = vec![Slice(b"a"), Slice(b"b"), Slice(b"c")];
        let many = Query::GetMany { keys: keys.clone() }.encode();
        let delete = Command::Delete { keys }.encode();
        for (draw, wanted) in [(0, b"a"), (4, b"b"), (5, b"c")] {
            assert_eq!(Touched::by_query(&many, draw), Some(key(wanted)));
            assert_eq!(Touched::by_command(&delete, draw), Some(key(wanted)));
        }
        let (start, end) = (Slice(b"a"), Some(Slice(b"x")));
        let flush = Command::FlushSpan { start, end }.encode();
        let whole = Some(Touched {
            first: b"a",
            end: Some(b"x"),
        });
        assert_eq!(Touched::by_command(&flush, 1), whole);
        let (get, put) = (
            Query::Get { key: Slice(b"a") }.encode(),
            Command::Take { key: Slice(b"b") }.encode(),
        );
        let exec = Command::Exec {
            watched: vec![],
            steps: vec![Step::Read(Slice(&get)), Step::Write(Slice(&put))],
            bytes_max: 1,
        };
        for (draw, wanted) in [(0, b"a"), (1, b"b"), (2, b"a")] {
            assert_eq!(Touched::by_command(&exec.encode(), draw), Some(key(wanted)));
        }
        let nothing = Command::Batch { operations: vec![] }.encode();
        assert_eq!(Touched::by_command(&nothing, 1), None);
        assert_eq!(Touched::by_query(b"garbage", 1), None);
    }
}
