//! Draws random members of a hash, a set or a sorted set, so that every member has the same chance.
//!
//! Members are ordered by a hash of their names, and no index finds the member at a rank. A draw that is large
//! compared with its collection therefore passes all members once, and keeps those at random ranks.
//!
//! Any other draw uses rejection sampling. It chooses a *window* of hashes at a random position, and a random rank
//! below a capacity that the window's members almost never exceed. If the window has no member at that rank, the draw
//! tries again. Taking the member that follows a random position would instead favour the members behind large gaps.
//!
//! Each window costs a seek, or a round trip in a program. So a draw of very many members uses wider windows, and takes
//! several ranks from each.

use super::map::{Collection, Interval};
use super::named::{FAMILY, Member, member, with_hashes};
use crate::answer::Failure;
use crate::keyspace::rows::continue_if;
use crate::keyspace::state::Direction;
use crate::limits::{BUDGET_BYTES, BUDGET_PARTS, PACKED_PARTS_MAX, PASSED_PER_PART};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of members for each drawn one up to which a read passes all of them. Each window costs a seek.
const READ_PER_DRAWN_MAX: u64 = 128;

// These numbers decide which members a pop removes, so they must never change.

/// The mean number of members in a window for each rank that is taken from it.
const WINDOW_MEMBERS: u64 = 8;
/// The number of members up to which a draw takes each from a window of its own.
const WINDOWS_MAX: u64 = 128;
/// The number of members for each drawn one up to which passing all of them is cheaper than windows are.
const PASSED_PER_DRAWN_MAX: u64 = 16;

/// A sequence of pseudorandom numbers, which is the same on every replica. It holds its seed at first.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// Returns the next number below `end`, which must not be 0.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 = xxh3_64_with_seed(b"next", self.0);
        ((u128::from(self.0) * u128::from(end)) >> 64) as u64
    }

    /// Returns `count` different numbers below `end`, by Floyd's algorithm.
    fn ranks(&mut self, count: u64, end: u64) -> BTreeSet<u64> {
        let mut ranks = BTreeSet::new();
        for last in end - count..end {
            if !ranks.insert(self.below(last + 1)) {
                ranks.insert(last);
            }
        }
        ranks
    }
}

impl Collection<'_> {
    /// Returns up to `count` different members, or exactly `-count` members that may repeat if `count` is negative.
    pub(crate) fn draw(&self, count: i64, random: &mut Random) -> Result<Vec<Member>, Failure> {
        if count >= 0 || self.length == 0 {
            return self.draw_distinct(count.unsigned_abs().min(self.length), random);
        }
        // Ranks repeat as often as members must, so one member is drawn for each different rank.
        let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        self.budget.spend(count, 0)?;
        let mut place_of_rank = BTreeMap::new();
        let draw_place = |_| {
            let unused = place_of_rank.len();
            *place_of_rank.entry(random.below(self.length)).or_insert(unused)
        };
        let places: Vec<usize> = (0..count).map(draw_place).collect();
        let members = self.draw_distinct(place_of_rank.len() as u64, random)?;
        let chosen = places.into_iter().filter_map(|place| members.get(place));
        chosen
            .map(|(name, value)| {
                self.budget.spend(0, name.len() + value.len())?;
                Ok((name.clone(), value.clone()))
            })
            .collect()
    }

    /// Returns `count` different members in a random order. The collection must have that many.
    fn draw_distinct(&self, count: u64, random: &mut Random) -> Result<Vec<Member>, Failure> {
        self.budget.spend(count as usize, 0)?;
        let mut found = None;
        if self.passes_all(count) {
            self.expect_rows(self.length as usize);
        } else {
            self.expect_rows((PASSED_PER_DRAWN_MAX * count) as usize);
            found = self.draw_from_windows(count, random)?;
            // A client that deletes members while it scans them leaves a gap, which the bounds may still include.
            if found.is_none() && self.find_bounds()? {
                found = self.draw_from_windows(count, random)?;
            }
        }
        let mut members = match found {
            Some(members) => members,
            None => {
                self.pass_members(&Interval::prefixed(&[FAMILY]), &random.ranks(count, self.length))?
                    .0
            }
        };
        for at in 1..members.len() {
            members.swap(at, random.below(at as u64 + 1) as usize);
        }
        members.truncate(count as usize);
        Ok(members)
    }

    /// Returns `true` if passing all members is cheaper than drawing `count` of them from windows.
    fn passes_all(&self, count: u64) -> bool {
        // A read need not agree with other releases, but it must stay well within its budget.
        let is_affordable = self.is_outside_log()
            && self.length / PASSED_PER_PART as u64 + 2 * count < BUDGET_PARTS as u64
            && self.member_bytes < BUDGET_BYTES as u64 * 3 / 4;
        let per_drawn = if is_affordable {
            READ_PER_DRAWN_MAX
        } else {
            PASSED_PER_DRAWN_MAX
        };
        self.length <= (per_drawn * count).max(PACKED_PARTS_MAX as u64)
    }

    /// Narrows the bounds of the hashes to the first and the last member. Returns `false` if there is none.
    fn find_bounds(&self) -> Result<bool, Failure> {
        let all = Interval::prefixed(&[FAMILY]);
        Ok(self.first(&all, Direction::Forward)?.is_some()
            && self.first(&all, Direction::Backward)?.is_some())
    }

    /// Returns at least `count` different members, or `None` if their hashes are not spread evenly within their bounds.
    fn draw_from_windows(&self, count: u64, random: &mut Random) -> Result<Option<Vec<Member>>, Failure> {
        let Range { start, end } = self.hashes();
        let hashes = end.saturating_sub(start);
        let taken = count.div_ceil(WINDOWS_MAX);
        let expected = WINDOW_MEMBERS * taken;
        // The number of members in a window has a Poisson distribution, and this is four deviations above its mean.
        let capacity = expected + 4 * (expected.isqrt() + 1);
        let width = (hashes / self.length * expected).max(1);
        let windows = count.min(WINDOWS_MAX);
        let mut found = BTreeMap::new();
        let mut empty_windows = 0;
        for _ in 0..16 * windows + 64 {
            // Every window appears empty while the rows are loaded from the disk, and each one queues a load.
            if found.len() as u64 >= count || empty_windows > 3 * windows + 4 {
                break;
            }
            // A window may extend past the bounds, so that the outer members are in as many windows as the others.
            let window_end = start + 1 + random.below(hashes + width);
            let window = with_hashes(&(window_end.saturating_sub(width)..window_end));
            let (members, passed) = self.pass_members(&window, &random.ranks(taken, capacity))?;
            empty_windows += u64::from(passed == 0);
            found.extend(members);
        }
        Ok((found.len() as u64 >= count).then(|| found.into_iter().collect()))
    }

    /// Returns the members of `interval` that have these `ranks` in it, and the number of members that were passed.
    fn pass_members(
        &self,
        interval: &Interval,
        ranks: &BTreeSet<u64>,
    ) -> Result<(Vec<Member>, u64), Failure> {
        let needed = ranks.last().map_or(0, |last| last + 1);
        let mut members = Vec::new();
        let mut passed = 0;
        if needed == 0 || !self.hidden.is_empty() {
            for member in self.named_in(interval.clone()).take(needed as usize) {
                let member = member?;
                members.extend(ranks.contains(&passed).then_some(member));
                passed += 1;
            }
            return Ok((members, passed));
        }
        let mut spent = self.budget.spend(1, 0);
        // A program keeps the rows of short passes, because a script may draw from them again.
        let is_passing = needed > PACKED_PARTS_MAX as u64;
        let mut later_ranks = ranks.iter().peekable();
        let bounds = (&interval.start[..], &interval.end[..]);
        self.scan(bounds, Direction::Forward, is_passing, &mut |part, value| {
            let is_drawn = later_ranks.next_if_eq(&&passed).is_some();
            if is_drawn {
                members.push(member((Bytes::copy_from_slice(part), value.clone())));
            }
            passed += 1;
            if is_drawn || !self.budget.is_program() {
                let parts = usize::from(passed.is_multiple_of(PASSED_PER_PART as u64));
                spent = spent.and(self.budget.spend(parts, part.len() + value.len()));
            }
            continue_if(spent.is_ok() && passed < needed)
        });
        spent.map(|()| (members, passed))
    }
}
