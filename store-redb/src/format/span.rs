//! Spans of user keys, and which slot each span of a group's keys lives in. Bytes only: whose they are, and when
//! they may go, is `log/index/lifecycle.rs`'s business.

use super::codec::{Malformed, Reader, put_bytes, put_varint};
use super::slot::Slot;
use bytes::Bytes;
use std::collections::BTreeMap;

/// User keys from `start` up to, not including, `end`; `None`: to the last key there can be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

impl Span {
    /// All keys.
    pub(crate) fn whole() -> Span {
        Span {
            start: Bytes::new(),
            end: None,
        }
    }

    /// `None`: no key lies between.
    pub(crate) fn between(start: Bytes, end: Option<Bytes>) -> Option<Span> {
        let is_empty = end.as_ref().is_some_and(|end| *end <= start);
        (!is_empty).then_some(Span { start, end })
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.is_before_end(key)
    }

    fn is_before_end(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < end)
    }

    /// The keys in both.
    pub(crate) fn overlap(&self, other: &Span) -> Option<Span> {
        let start = self.start.clone().max(other.start.clone());
        let end = match (&self.end, &other.end) {
            (Some(one), Some(two)) => Some(one.clone().min(two.clone())),
            (one, two) => one.clone().or_else(|| two.clone()),
        };
        Span::between(start, end)
    }

    /// The stored key in front of every key of this span in a slot.
    pub(crate) fn lower(&self, slot: Slot) -> Vec<u8> {
        slot.key(&self.start)
    }

    /// The stored key behind every key of this span in a slot.
    pub(crate) fn upper(&self, slot: Slot) -> Vec<u8> {
        self.end.as_ref().map_or_else(|| slot.end(), |end| slot.key(end))
    }
}

/// A span of one slot: what a group owns, or what nobody does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) span: Span,
    pub(crate) slot: Slot,
}

impl Piece {
    /// What is left of these pieces when nothing of `taken` is, by slot and in order.
    pub(crate) fn subtract<'a>(pieces: &[Piece], taken: impl IntoIterator<Item = &'a Piece>) -> Vec<Piece> {
        let mut by_slot: BTreeMap<Slot, (Vec<&Span>, Vec<&Span>)> = BTreeMap::new();
        for piece in pieces {
            by_slot.entry(piece.slot).or_default().0.push(&piece.span);
        }
        for other in taken {
            if let Some((_, taken)) = by_slot.get_mut(&other.slot) {
                taken.push(&other.span);
            }
        }
        let left = by_slot.into_iter().flat_map(|(slot, (spans, taken))| {
            let left = difference(spans, taken).into_iter();
            left.map(move |span| Piece { span, slot })
        });
        left.collect()
    }
}

/// The keys of `spans` that are in none of `taken`, as disjoint spans in order. Each span is looked at once, however they overlap:
/// after many splits there are thousands in one slot.
fn difference(mut spans: Vec<&Span>, mut taken: Vec<&Span>) -> Vec<Span> {
    spans.sort_by(|one, two| one.start.cmp(&two.start));
    taken.sort_by(|one, two| one.start.cmp(&two.start));
    let mut taken = taken.into_iter().peekable();
    let mut left = Vec::new();
    let mut decided = Some(Bytes::new()); // all keys before this one; None: all
    for span in spans {
        let Some(from) = decided else { break };
        decided = span.end.clone().map(|end| end.max(from.clone()));
        let mut rest = Span::between(from.max(span.start.clone()), span.end.clone());
        while let Some(part) = rest.take() {
            match taken.peek() {
                Some(next) if next.end.as_ref().is_some_and(|end| *end <= part.start) => {
                    taken.next();
                    rest = Some(part);
                }
                Some(next) if part.is_before_end(&next.start) => {
                    left.extend(Span::between(part.start, Some(next.start.clone())));
                    rest = next.end.clone().and_then(|end| Span::between(end, part.end));
                }
                _ => left.push(part),
            }
        }
    }
    left
}

/// Where a group's keys live: disjoint pieces in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Places {
    pieces: Vec<Piece>,
}

impl Places {
    /// All keys in one slot.
    pub(crate) fn whole(slot: Slot) -> Places {
        let span = Span::whole();
        Places {
            pieces: vec![Piece { span, slot }],
        }
    }

    pub(crate) fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// The slot of a key; `None`: the key is not this group's.
    pub(crate) fn slot_of(&self, key: &[u8]) -> Option<Slot> {
        let behind = self.pieces.partition_point(|piece| piece.span.start <= key);
        let piece = &self.pieces[behind.checked_sub(1)?];
        piece.span.is_before_end(key).then_some(piece.slot)
    }

    /// The parts of these pieces inside a span, in key order.
    pub(crate) fn within(&self, span: &Span) -> Vec<Piece> {
        let overlap = |piece: &Piece| {
            let slot = piece.slot;
            piece.span.overlap(span).map(|span| Piece { span, slot })
        };
        self.pieces.iter().filter_map(overlap).collect()
    }

    /// Everything but these spans.
    pub(crate) fn without(&self, spans: &[Span]) -> Places {
        let left = self.pieces.iter().flat_map(|Piece { span, slot }| {
            let left = difference(vec![span], spans.iter().collect()).into_iter();
            left.map(|span| Piece { span, slot: *slot })
        });
        Places {
            pieces: left.collect(),
        }
    }

    /// The keys in `spans` are new, in a slot of their own.
    pub(crate) fn renewed(&self, spans: &[Span], own: Slot) -> Places {
        let mut places = self.without(spans);
        let renewed = spans.iter().cloned().map(|span| Piece { span, slot: own });
        places.pieces.extend(renewed);
        places
            .pieces
            .sort_by(|one, two| one.span.start.cmp(&two.span.start));
        places
    }

    /// A group split off this one: the keys in `spans` stay where they are, all others are new, in `own`.
    pub(crate) fn child(&self, spans: &[Span], own: Slot) -> Places {
        let mut pieces = Places::whole(own).without(spans).pieces;
        pieces.extend(spans.iter().flat_map(|span| self.within(span)));
        pieces.sort_by(|one, two| one.span.start.cmp(&two.span.start));
        Places { pieces }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.pieces.len() as u64);
        for Piece { span, slot } in &self.pieces {
            put_bytes(out, &span.start);
            match &span.end {
                None => out.push(0),
                Some(end) => {
                    out.push(1);
                    put_bytes(out, end);
                }
            }
            slot.put(out);
        }
    }

    /// Reads what `put` wrote.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Places, Malformed> {
        let mut places = Places::default();
        for _ in 0..reader.count()? {
            let piece = read_piece(reader)?;
            let before = places.pieces.last().map(|last| last.span.end.as_ref());
            let is_behind = match before {
                None => true,
                Some(None) => false,
                Some(Some(end)) => *end <= piece.span.start,
            };
            if !is_behind {
                return Err(Malformed("spans that overlap"));
            }
            places.pieces.push(piece);
        }
        Ok(places)
    }

    /// An upper bound of what `put` appends.
    pub(crate) fn bytes_bound(&self) -> usize {
        const FIXED: usize = 64;
        let bytes =
            |piece: &Piece| FIXED + piece.span.start.len() + piece.span.end.as_ref().map_or(0, Bytes::len);
        FIXED + self.pieces.iter().map(bytes).sum::<usize>()
    }
}

fn read_piece(reader: &mut Reader<'_>) -> Result<Piece, Malformed> {
    let start = reader.bytes()?;
    let end = match reader.byte()? {
        0 => None,
        1 => Some(reader.bytes()?),
        _ => return Err(Malformed("a span's end that is neither absent nor present")),
    };
    let slot = Slot::read(reader)?;
    let span = Span::between(start, end).ok_or(Malformed("an empty span"))?;
    Ok(Piece { span, slot })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Slot = Slot {
        incarnation: 1,
        counter: 0,
    };
    const TWO: Slot = Slot {
        incarnation: 1,
        counter: 1,
    };

    fn span(start: &'static str, end: Option<&'static str>) -> Span {
        Span::between(start.into(), end.map(Bytes::from)).unwrap()
    }

    #[test]
    fn a_split_shares_the_slot_and_nothing_else() {
        let parent = Places::whole(ONE);
        let moved = [span("m", Some("t"))];
        let child = parent.child(&moved, TWO);
        let parent = parent.without(&moved);
        for (key, of_parent, of_child) in [
            ("", Some(ONE), Some(TWO)),
            ("lzz", Some(ONE), Some(TWO)),
            ("m", None, Some(ONE)),
            ("szz", None, Some(ONE)),
            ("t", Some(ONE), Some(TWO)),
        ] {
            assert_eq!(parent.slot_of(key.as_bytes()), of_parent, "{key}");
            assert_eq!(child.slot_of(key.as_bytes()), of_child, "{key}");
        }
        let mut bytes = Vec::new();
        child.put(&mut bytes);
        assert!(bytes.len() <= child.bytes_bound());
        assert_eq!(Places::read(&mut Reader::new(&bytes)), Ok(child));
    }

    #[test]
    fn what_is_left_is_what_nobody_took() {
        let piece = |span, slot| Piece { span, slot };
        let left = Piece::subtract(
            &[piece(Span::whole(), ONE)],
            &[
                piece(span("b", Some("d")), ONE),
                piece(Span::whole(), TWO),
                piece(span("c", Some("e")), ONE),
                piece(span("x", None), ONE),
            ],
        );
        let expected = [span("", Some("b")), span("e", Some("x"))];
        assert_eq!(left, expected.map(|span| piece(span, ONE)));
    }
    /// Every pair of spans without every other pair, over borders so few that each key can be asked for.
    #[test]
    fn the_difference_of_spans_is_that_of_their_keys() {
        let borders = ["", "b", "c", "d"];
        let ends = |start: usize| borders[start + 1..].iter().copied().map(Some).chain([None]);
        let spans =
            (0..borders.len()).flat_map(|start| ends(start).map(move |end| span(borders[start], end)));
        let spans: Vec<Span> = spans.collect();
        let pairs: Vec<[&Span; 2]> = spans
            .iter()
            .flat_map(|one| spans.iter().map(move |two| [one, two]))
            .collect();
        for of in &pairs {
            for taken in &pairs {
                let left = difference(of.to_vec(), taken.to_vec());
                for key in borders {
                    let is_in = |spans: &[&Span]| spans.iter().any(|span| span.contains(key.as_bytes()));
                    let times = left.iter().filter(|span| span.contains(key.as_bytes())).count();
                    let expected = usize::from(is_in(of) && !is_in(taken));
                    assert_eq!(times, expected, "{key:?} in {of:?} without {taken:?}");
                }
            }
        }
    }
}
