//! Hides the borders of ranges from a client that may not read the keys around them.
//!
//! A border is a key or the start of one. The client still gets every range, and the placeholders sort so that it
//! finds the range of each key under its own prefixes.

use super::session::Principal;
use flotilla_access::{HiddenBorder, KeyNames, Right};
use flotilla_client::internal::protocol::{RangeRow, Response, RouteRow};

/// Returns `response` without the borders that `principal` may not see.
pub(super) fn hide(principal: &Principal, mut response: Response<'static>) -> Response<'static> {
    let names = &principal.key_names();
    match &mut response {
        _ if names.shows_all() => {}
        Response::Ranges(ranges) => hide_in_ranges(names, ranges),
        Response::Routes(routes) => {
            routes.ranges = visible_routes(principal, std::mem::take(&mut routes.ranges))
        }
        // `report.borders` repeats keys of the request, so it needs no change.
        Response::Split(report) => {
            for part in report.before.iter_mut().chain(&mut report.after) {
                hide_border(names, &mut part.start, false);
                part.end.iter_mut().for_each(|end| hide_border(names, end, false));
            }
        }
        _ => {}
    }
    response
}

/// Hides the borders of `ranges`, which are in key order. A gap or an overlap between two ranges stays visible,
/// because `flotilla range check` reports it.
pub fn hide_in_ranges(names: &KeyNames, ranges: &mut [RangeRow]) {
    let mut follows_gap = false;
    let mut ranges = ranges.iter_mut().peekable();
    while let Some(range) = ranges.next() {
        hide_border(names, &mut range.start, follows_gap);
        let Some(end) = &mut range.end else { continue };
        follows_gap = ranges.peek().is_some_and(|next| *end < next.start);
        let overlaps = ranges.peek().is_some_and(|next| *end > next.start);
        hide_border(names, end, overlaps);
    }
}

/// Replaces `border` unless `names` shows it. With `is_later`, the placeholder sorts after the ordinary one.
fn hide_border(names: &KeyNames, border: &mut Vec<u8>, is_later: bool) {
    if !names.shows_prefix(border) {
        let hidden = HiddenBorder {
            base: &names.known_position(border),
            rank: u32::from(is_later),
            range: 0,
        };
        *border = hidden.encode();
    }
}

/// Returns `routes` without the borders that `principal` may not see.
///
/// A client divides its requests for spans at these borders, so they are positions and not placeholders. A client
/// with a role counts ranges in that way, so it gets only real borders, and a few of its requests are forwarded.
fn visible_routes(principal: &Principal, routes: Vec<RouteRow>) -> Vec<RouteRow> {
    let names = principal.key_names();
    let mut ranges: Vec<RouteRow> = Vec::new();
    for mut range in routes {
        if !names.shows_prefix(&range.start) {
            if principal.has(Right::Inspect) {
                continue;
            }
            range.start = names.known_position(&range.start);
            // Of the ranges that start at the same known position, only the last one can hold a readable prefix.
            ranges.pop_if(|previous| previous.start == range.start);
        }
        ranges.push(range);
    }
    ranges
}

#[test]
fn hidden_borders_keep_own_keys_in_their_ranges_and_gaps_visible() {
    let mut user = flotilla_access::User::default();
    user.apply("~b:*").unwrap();
    user.apply("~d:*").unwrap();
    let bounds = [
        ("", "a1"),
        ("a1", "b:5"),
        ("b:5", "c1"),
        ("c1", "c2"),
        ("c3", "e2"),
        ("e1", "f"),
    ];
    let mut ranges = bounds.map(|(start, end)| RangeRow {
        start: start.into(),
        end: Some(end.into()),
        ..RangeRow::default()
    });
    hide_in_ranges(&KeyNames::of(&std::sync::Arc::new(user), false), &mut ranges);
    let holder = |key: &str| {
        ranges
            .iter()
            .rposition(|range| range.start[..] <= *key.as_bytes())
    };
    assert_eq!(["b:", "b:7", "d:1"].map(holder), [1, 2, 4].map(Some));
    let seams = ranges
        .windows(2)
        .map(|pair| pair[0].end.as_ref().unwrap().cmp(&pair[1].start) as i8);
    assert_eq!(seams.collect::<Vec<_>>(), [0, 0, 0, -1, 1]);
    let is_real = |range: &&RangeRow| HiddenBorder::decode(&range.start).is_none();
    assert_eq!(ranges.iter().filter(is_real).count(), 2);
}
