//! The query that counts the keys with a deadline and sums their remaining time to live, for the Redis
//! command INFO.
//!
//! Like `MultiGet`, this query has its own format byte, so it cannot be a step of a transaction.

use crate::answer;
use crate::database;
use crate::encoding::{Slice, Undecodable};
use crate::keyspace::state::{State, deadline_rows, read_deadline_row};
use crate::limits::SCAN_EXAMINED_MAX;
use crate::query::Reader;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

const FORMAT: u8 = 3;

/// A query that examines up to `limits::SCAN_EXAMINED_MAX` keys with a deadline, in the order of their
/// deadlines.
///
/// Answers `Values` with three elements: the number of keys, the sum of their remaining milliseconds, and the
/// cursor at which to continue, if any. The numbers are eight little-endian bytes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiring<'a> {
    /// Any key within the range to examine. It routes the query.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The cursor from the previous answer, or empty to start at the beginning.
    pub from: Slice<'a>,
    /// The only database whose keys are counted, or `None` for all. Its number is encoded as two more bytes
    /// at the end, and its tenant as four more unless that is the default one.
    #[serde(skip)]
    pub database: Option<database::DatabaseId>,
}

impl<'a> Expiring<'a> {
    /// Encodes the query as the payload of a read request.
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        postcard::to_extend(self, &mut bytes).expect("these types always encode");
        if let Some(database) = self.database {
            bytes.extend(database.number().to_be_bytes());
            if !database.tenant().is_default() {
                bytes.extend(database.tenant().0.to_be_bytes());
            }
        }
        bytes.into()
    }

    /// Decodes the payload of a read request.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not exactly one `Expiring` query.
    pub fn decode(payload: &'a [u8]) -> Result<Expiring<'a>, Undecodable> {
        let body = payload.strip_prefix(&[FORMAT]).ok_or(Undecodable)?;
        let (expiring, rest) = postcard::take_from_bytes(body).or(Err(Undecodable))?;
        let (number, tenant) = match *rest {
            [] => return Ok(expiring),
            [high, low] => ([high, low], 0),
            [high, low, 0, a, b, c] if [a, b, c] != [0; 3] => ([high, low], u32::from_be_bytes([0, a, b, c])),
            _ => return Err(Undecodable),
        };
        let database = Some(database::TenantId(tenant).database(u16::from_be_bytes(number)));
        Ok(Expiring { database, ..expiring })
    }
}

impl<S: State + ?Sized> Reader<'_, S> {
    pub(crate) fn expiring(&self, expiring: &Expiring<'_>) -> Bytes {
        let (Bound::Included(first) | Bound::Excluded(first), end) = deadline_rows() else {
            unreachable!("the rows have a beginning")
        };
        let start = [first, expiring.from.0].concat();
        let mut looked_at = 0;
        let mut keys = 0;
        let mut left = 0_u64;
        let mut next = None;
        let mut visit = |row: &[u8], _: &Bytes| {
            if looked_at == SCAN_EXAMINED_MAX {
                next = Some(Bytes::copy_from_slice(&row[first.len()..]));
                return ControlFlow::Break(());
            }
            looked_at += 1;
            // Skip the entries of the deadline index whose keys a split has moved to another range.
            let here = read_deadline_row(row).filter(|(_, key)| self.span.contains(key));
            let here = here.filter(|(_, key)| {
                expiring
                    .database
                    .is_none_or(|only| database::split(key).0 == only)
            });
            if let Some((deadline, _)) = here.filter(|(deadline, _)| *deadline > self.timestamp) {
                keys += 1;
                left = left.saturating_add(deadline - self.timestamp);
            }
            ControlFlow::Continue(())
        };
        self.state.scan(Bound::Included(&start), end, &mut visit);
        let number = |number: u64| Some(Bytes::copy_from_slice(&number.to_le_bytes()));
        answer::values(&[number(keys), number(left), next])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyCommand;
    use crate::StringCommand;
    use crate::{Answer, Applier, Command, Lifetime, Span, evaluate_within};
    use multiraft::{Queried, Timestamp};
    use std::collections::BTreeMap;

    fn ask(rows: &BTreeMap<Bytes, Bytes>, from: &[u8], span: Span<'_>) -> (u64, u64, Option<Bytes>) {
        let key = Slice(span.start);
        let from = Slice(from);
        let Queried::Answer(answer) = evaluate_within(
            rows,
            &Expiring {
                key,
                from,
                database: None,
            }
            .encode(),
            Timestamp(1000),
            span,
        ) else {
            panic!("no clock need advance")
        };
        let Some(Answer::Values(values)) = Answer::decode(answer) else {
            panic!("values")
        };
        let number = |at: usize| u64::from_le_bytes(values[at].as_deref().unwrap().try_into().unwrap());
        (number(0), number(1), values[2].clone())
    }

    #[test]
    fn keys_with_a_deadline_are_counted_in_steps() {
        let mut rows = BTreeMap::new();
        let mut applier = Applier::begin(&mut rows);
        for number in 0..SCAN_EXAMINED_MAX + 10 {
            let name = format!("{number:05}");
            let key = Slice(name.as_bytes());
            let lifetime = Lifetime::After(500);
            applier.command(Timestamp(1000), &StringCommand::Put { key, value: key }.encode());
            let condition = crate::ExpireCondition::default();
            let expire = Command::Key(KeyCommand::Expire {
                key,
                lifetime,
                condition,
            });
            applier.command(Timestamp(1000), &expire.encode());
        }
        let plain = Slice(b"plain");
        applier.command(
            Timestamp(1000),
            &StringCommand::Put {
                key: plain,
                value: plain,
            }
            .encode(),
        );
        applier.finish();
        let (keys, left, next) = ask(&rows, b"", Span::ALL);
        assert_eq!(
            (keys, left),
            (SCAN_EXAMINED_MAX.into(), u64::from(SCAN_EXAMINED_MAX) * 500)
        );
        assert_eq!(ask(&rows, &next.unwrap(), Span::ALL), (10, 5000, None));
        let span = Span {
            start: b"",
            end: Some(b"00007"),
        };
        assert_eq!(ask(&rows, b"", span).0, 7, "the rest belongs to another group");
    }
}
