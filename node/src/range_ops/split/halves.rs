//! Where a range would have to be split so that its load falls into halves, judged by requests that were drawn at random, as in
//! TiKV and CockroachDB. Pure. What is hot, and what is done about it, is decided elsewhere.
//!
//! Among the earlier requests, and among the later ones, some must lie on each side of the key. Otherwise, where keys are written
//! in ascending order, one half would have all the load a second later, and the range would be split again and again.

use super::border;
use crate::kv::{Span, Touch};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Fewer requests tell nothing.
const FEWEST: usize = 64;
/// More hardly tell more.
pub const ENOUGH: usize = 200;
/// Of the requests, one in so many must lie on each side, or the split would not be worth a range.
const SIDE: usize = 4;
/// The same for the earlier and the later ones alone.
const SIDE_AT_A_TIME: usize = 10;

/// Why no key divides the load of a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Indivisible {
    /// It is hardly used.
    #[error("{0} requests were seen, and {FEWEST} are needed to tell where its load lies")]
    Few(usize),
    /// Most of them are for one key.
    #[error("{share} % of its requests are for the key \"{}\"", .key.escape_ascii())]
    Key {
        /// Which.
        key: Bytes,
        /// How many, in percent.
        share: usize,
    },
    /// Most of them are for keys of one tag.
    #[error("{share} % of its requests are for the tag \"{}\", whose keys stay together", .tag.escape_ascii())]
    Tag {
        /// Which.
        tag: Bytes,
        /// How many, in percent.
        share: usize,
    },
    /// They go on over several keys, and would go on over both halves.
    #[error("{0} % of its requests read over the key that would divide it best")]
    Across(usize),
    /// They move on to other keys: soon all would be on one side.
    #[error("its requests move on through its keys, and would soon be for one half alone")]
    Moving,
    /// None of these, and still no key has enough of them on each side.
    #[error("no key has a quarter of its requests on each side")]
    Uneven,
}

impl Indivisible {
    /// The label of each, for metrics.
    pub const NAMES: [&'static str; 6] = ["few_requests", "one_key", "one_tag", "scans", "moving", "uneven"];

    /// Its place among the labels.
    pub fn place(&self) -> usize {
        match self {
            Indivisible::Few(_) => 0,
            Indivisible::Key { .. } => 1,
            Indivisible::Tag { .. } => 2,
            Indivisible::Across(_) => 3,
            Indivisible::Moving => 4,
            Indivisible::Uneven => 5,
        }
    }
}

/// How requests lie around a key.
#[derive(Clone, Copy, Debug, Default)]
struct Sides {
    left: usize,
    right: usize,
    across: usize,
}

impl Sides {
    fn of(key: &[u8], touches: &[&Touch]) -> Sides {
        let mut sides = Sides::default();
        for touch in touches {
            let is_left = match &touch.end {
                Some(end) => **end <= *key,
                None => *touch.first < *key,
            };
            let side = match is_left {
                true => &mut sides.left,
                false if *touch.first >= *key => &mut sides.right,
                false => &mut sides.across,
            };
            *side += 1;
        }
        sides
    }

    fn smaller(self) -> usize {
        self.left.min(self.right)
    }
}

/// The key at which the load of a range falls into halves, or why there is none.
pub fn halve(span: Span<'_>, drawn: &[Touch]) -> Result<Bytes, Indivisible> {
    let touches: Vec<&Touch> = drawn.iter().filter(|touch| span.contains(&touch.first)).collect();
    let total = touches.len();
    if total < FEWEST {
        return Err(Indivisible::Few(total));
    }
    let mut weights: BTreeMap<&[u8], usize> = BTreeMap::new();
    for touch in &touches {
        *weights.entry(border(&touch.first)).or_default() += 1;
    }
    let keys = weights.keys().filter(|key| **key > span.start);
    let sides = keys.map(|key| (Sides::of(key, &touches), *key));
    let best = sides.max_by_key(|(sides, _)| sides.smaller());
    match best {
        Some((sides, key)) if sides.smaller() * SIDE >= total => match stays(key, touches) {
            true => Ok(Bytes::copy_from_slice(key)),
            false => Err(Indivisible::Moving),
        },
        _ => Err(explain(best.map(|(sides, _)| sides), &weights, &touches)),
    }
}

/// Whether there were requests on both sides all the time. Where keys are written in their order, there were not.
fn stays(key: &[u8], mut touches: Vec<&Touch>) -> bool {
    touches.sort_by_key(|touch| touch.number);
    let (early, late) = touches.split_at(touches.len() / 2);
    let is_on_both = |part: &[&Touch]| Sides::of(key, part).smaller() * SIDE_AT_A_TIME >= part.len();
    is_on_both(early) && is_on_both(late)
}

fn explain(best: Option<Sides>, weights: &BTreeMap<&[u8], usize>, touches: &[&Touch]) -> Indivisible {
    let percent = |count: usize| count * 100 / touches.len();
    let heaviest = weights.iter().max_by_key(|(_, count)| **count);
    let (heaviest, count) = heaviest.expect("there are requests");
    let across = best.unwrap_or_default().across;
    if across * 2 >= touches.len() {
        return Indivisible::Across(percent(across));
    } else if count * 2 < touches.len() {
        return Indivisible::Uneven;
    }
    let (share, name) = (percent(*count), Bytes::copy_from_slice(heaviest));
    let is_key = |touch: &&&Touch| touch.first == name;
    match touches.iter().filter(is_key).count() * 2 > *count {
        true => Indivisible::Key { key: name, share },
        false => Indivisible::Tag { tag: name, share },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn touch(first: &str) -> Touch {
        Touch {
            first: Bytes::copy_from_slice(first.as_bytes()),
            end: None,
            number: 0,
        }
    }

    /// In an order that says nothing.
    fn mixed(mut touches: Vec<Touch>) -> Vec<Touch> {
        for (at, touch) in (0..).zip(&mut touches) {
            touch.number = at * 89 % 251;
        }
        touches
    }

    fn range(drawn: &[Touch]) -> Result<Bytes, Indivisible> {
        let span = Span {
            start: b"b",
            end: Some(b"x"),
        };
        halve(span, &mixed(drawn.to_vec()))
    }

    fn keys(count: usize) -> Vec<Touch> {
        (0..count).map(|at| touch(&format!("k{at:03}"))).collect()
    }

    #[test]
    fn a_range_is_cut_where_its_requests_fall_into_halves() {
        assert_eq!(range(&keys(200)), Ok("k100".into()));
        let mut with_strangers = keys(200);
        with_strangers.extend((0..300).map(|_| touch("z")));
        assert_eq!(
            range(&with_strangers),
            Ok("k100".into()),
            "what a split took away does not count"
        );
        let mut with_a_favourite = keys(200);
        with_a_favourite.extend((0..80).map(|_| touch("k030")));
        let cut = range(&with_a_favourite).expect("one key of many does no harm");
        assert!(*cut > b"k030"[..] && *cut < b"k100"[..], "{cut:?}");
    }

    #[test]
    fn a_tag_is_never_cut_and_may_be_all_there_is() {
        let tagged = |tag: &str, count: usize| {
            let keys = (0..count).map(|at| touch(&format!("{{{tag}}}{at}")));
            keys.collect::<Vec<_>>()
        };
        let span = Span::ALL;
        let two = [tagged("a", 100), tagged("b", 100)].concat();
        assert_eq!(halve(span, &mixed(two)), Ok("{b}".into()));
        let one = halve(span, &[tagged("a", 190), tagged("b", 10)].concat());
        let tag = Bytes::from("{a}");
        assert_eq!(one, Err(Indivisible::Tag { tag, share: 95 }));
    }

    #[test]
    fn keys_written_in_their_order_are_not_cut() {
        let mut log = keys(200);
        log.iter_mut().zip(0..).for_each(|(touch, at)| touch.number = at);
        assert_eq!(halve(Span::ALL, &log), Err(Indivisible::Moving));
    }

    #[test]
    fn what_no_key_divides_says_why() {
        assert_eq!(range(&keys(FEWEST - 1)), Err(Indivisible::Few(FEWEST - 1)));
        let mut hot = keys(40);
        hot.extend((0..160).map(|_| touch("k020")));
        let key = Bytes::from("k020");
        assert_eq!(range(&hot), Err(Indivisible::Key { key, share: 80 }));
        let scan = |at: usize| Touch {
            end: Some("w".into()),
            ..touch(&format!("c{at:03}"))
        };
        let scans: Vec<Touch> = (0..100).map(scan).collect();
        assert!(
            matches!(range(&scans), Err(Indivisible::Across(_))),
            "{:?}",
            range(&scans)
        );
        let three = ["c", "d", "e"].map(|key| vec![touch(key); 100]);
        assert_eq!(
            range(&three.concat()),
            Ok("e".into()),
            "two thirds on one side do"
        );
        let first = vec![touch("b"); 100];
        assert!(matches!(range(&first), Err(Indivisible::Key { .. })));
    }
}
