//! Extracts from a request the operands that its leader needs for reservations, blocked clients and load samples.
//! Most requests have none, so these functions decode only those whose first bytes match.

use crate::command::{Command, EXEC, ONCE, STAGE, WINDOWED};
use crate::description::number;
use crate::encoding::Slice;
use crate::install::INSTALL;
use crate::query::Query;
use crate::query::fetch::Reservation;

/// The positions of `Query::Heads`, `Query::Members` and `Query::Release`.
const FETCHES: std::ops::RangeInclusive<u32> = 15..=17;
/// The position of `Query::Await`.
const AWAIT: u32 = 18;

/// Returns the number of pipelined commands that a log entry combines, or 1 for any other entry.
pub fn pipelined_commands(payload: &[u8]) -> usize {
    let payload = match is_marked(payload).then(|| Command::decode(payload)) {
        Some(Ok(Command::Once { command, .. } | Command::Windowed { command, .. })) => command.0,
        _ => payload,
    };
    let count = || Command::decode(payload).ok()?.pipelined();
    (number(payload) == Some(EXEC)).then(count).flatten().unwrap_or(1)
}

/// Returns `true` if an encoded command has a mark, so that its sender can repeat it.
pub fn is_marked(payload: &[u8]) -> bool {
    matches!(number(payload), Some(ONCE | WINDOWED))
}

/// Returns `true` if an encoded command is a `Stage`, or an `Install` with or without a mark. Reservations do
/// not delay these.
pub fn is_install(payload: &[u8]) -> bool {
    match number(payload) {
        Some(ONCE | WINDOWED) => match Command::decode(payload) {
            Ok(Command::Once { command, .. } | Command::Windowed { command, .. }) => {
                number(command.0) == Some(INSTALL)
            }
            _ => false,
        },
        number => matches!(number, Some(INSTALL | STAGE)),
    }
}

/// The effect of a read on the reservations of its range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReservationEffect<'a> {
    /// The read reserves these keys.
    Take(Reservation, Vec<Slice<'a>>),
    /// The read extends the life of this holder's reservations.
    Renew(u64),
    /// The read ends this holder's reservations.
    Release(u64),
}

/// Returns the effect of an encoded read on reservations, if it has one.
pub fn reserving(query: &[u8]) -> Option<ReservationEffect<'_>> {
    number(query).filter(|number| FETCHES.contains(number))?;
    match Query::decode(query).ok()? {
        Query::Heads { keys, reservation } => Some(ReservationEffect::Take(reservation?, keys)),
        Query::Members(members) => members.holder.map(ReservationEffect::Renew),
        Query::Release { holder, .. } => Some(ReservationEffect::Release(holder)),
        _ => None,
    }
}

/// Returns the key and the node of an encoded `Query::Await`, or `None` for any other query.
pub fn awaited(query: &[u8]) -> Option<(&[u8], u64)> {
    number(query).filter(|number| *number == AWAIT)?;
    match Query::decode(query).ok()? {
        Query::Await { key, node } => Some((key.0, node)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_recognized_by_their_first_bytes() {
        let key = Slice(b"k");
        let reservation = Reservation {
            holder: 7,
            waits: true,
            is_reader: false,
        };
        let heads = Query::Heads {
            keys: vec![key],
            reservation: Some(reservation),
        }
        .encode();
        assert_eq!(
            reserving(&heads),
            Some(ReservationEffect::Take(reservation, vec![key]))
        );
        assert_eq!(
            reserving(&Query::Release { key, holder: 7 }.encode()),
            Some(ReservationEffect::Release(7))
        );
        assert_eq!(reserving(&Query::Get { key }.encode()), None);
    }
}
