//! Counts the keys in all ranges, for DBSIZE and for the keyspace section of INFO.
//!
//! If a range does not answer, INFO omits that section.

use super::part::{Next, Part, count_part, read_part, weigh_part};
use crate::limits::EXPIRING_STEPS_MAX;
use crate::protocol::reply::Reply;
use flotilla_kv::{Answer, Expiring, Failure, Query, Slice};
use flotilla_service::RangeRoute;
use std::fmt::Write;

/// The state of a count of the keys in all ranges.
pub(crate) struct Count {
    /// The ranges to count, indexed by the number of the request (`Part`) that counts each.
    ranges: Vec<RangeRoute>,
    /// The number of keys counted so far.
    keys: u64,
}

impl Count {
    pub(crate) fn new(ranges: Vec<RangeRoute>) -> Count {
        Count { ranges, keys: 0 }
    }

    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> Next {
        match answer {
            Answer::Integer(number) => self.keys += number.cast_unsigned(),
            Answer::Values(weight) => {
                let number = weight
                    .first()
                    .and_then(|number| number.as_deref()?.try_into().ok());
                self.keys += number.map_or(0, u64::from_le_bytes);
                if let Some(Some(next)) = weight.get(2) {
                    return Next::More(weigh_part(&self.ranges[part], next));
                }
            }
            other => unreachable!("{other:?}"),
        }
        Next::Done
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn instead(&self, part: usize, failure: Failure) -> Option<Part> {
        let range = &self.ranges[part];
        // After a split, the range does not know its number of keys yet, so count them page by page.
        (failure == Failure::AnswerTooLong).then(|| weigh_part(range, &range.start))
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        reply.integer(self.keys.cast_signed());
    }
}

/// The state of an INFO command that includes the keyspace section. It sends two requests to each range. The
/// first half of the requests count all keys, and the second half count the keys that have an expiry time.
pub(crate) struct Info {
    text: String,
    ranges: Vec<RangeRoute>,
    count: Count,
    expiring: u64,
    /// The sum of the remaining times to live of the counted keys, in milliseconds.
    left: u64,
    steps: Vec<u32>,
    /// Whether all ranges could count their expiring keys. Older nodes do not support that query.
    tells_expiring: bool,
    /// Whether some range failed to answer.
    is_incomplete: bool,
}

impl Info {
    pub(crate) fn new(text: String, ranges: Vec<RangeRoute>) -> (Info, Vec<Part>) {
        let counts = ranges.iter().map(count_part);
        let parts = counts
            .chain(ranges.iter().map(|range| expiring_part(range, b"")))
            .collect();
        let info = Info {
            text,
            count: Count::new(ranges.clone()),
            expiring: 0,
            left: 0,
            steps: vec![0; ranges.len()],
            tells_expiring: true,
            is_incomplete: false,
            ranges,
        };
        (info, parts)
    }

    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> Next {
        let Some(range) = part.checked_sub(self.ranges.len()) else {
            return self.count.take(part, answer);
        };
        let Answer::Values(values) = answer else {
            return Next::Done;
        };
        let number = |at: usize| Some(u64::from_le_bytes(values.get(at)?.as_deref()?.try_into().ok()?));
        self.expiring += number(0).unwrap_or(0);
        self.left = self.left.saturating_add(number(1).unwrap_or(0));
        self.steps[range] += 1;
        match values.get(2) {
            Some(Some(next)) if self.steps[range] < EXPIRING_STEPS_MAX => {
                Next::More(expiring_part(&self.ranges[range], next))
            }
            _ => Next::Done,
        }
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn instead(&mut self, part: usize, failure: Failure) -> Option<Part> {
        let Some(range) = part.checked_sub(self.ranges.len()) else {
            return self.count.instead(part, failure);
        };
        // The range cannot count expiring keys. Send it a cheap query instead, whose answer is ignored, so
        // that the command can complete.
        self.tells_expiring = false;
        let key = &self.ranges[range].start;
        Some(read_part(
            self.ranges[range].group,
            key,
            &Query::Length { key: Slice(key) },
        ))
    }

    pub(crate) fn give_up(&mut self) {
        self.is_incomplete = true;
    }

    pub(crate) fn write(self, reply: &mut Reply<'_>) {
        let keys = self.count.keys;
        let mut text = self.text;
        if !self.is_incomplete {
            let between = if text.is_empty() { "" } else { "\r\n" };
            let _ = write!(text, "{between}# Keyspace\r\n");
        }
        if !self.is_incomplete && keys > 0 {
            let _ = write!(text, "db0:keys={keys}");
            if self.tells_expiring {
                let average = self.left.checked_div(self.expiring).unwrap_or(0);
                let _ = write!(text, ",expires={},avg_ttl={average}", self.expiring);
            }
            text.push_str("\r\n");
        }
        reply.verbatim(&text);
    }
}

fn expiring_part(range: &RangeRoute, from: &[u8]) -> Part {
    let (key, from) = (Slice(&range.start), Slice(from));
    let part = count_part(range);
    Part {
        payload: Expiring { key, from }.encode(),
        ..part
    }
}
