//! Recognizes the requests that concern collections or reservations. Every request passes these functions, so they
//! decode only those whose first bytes match.

use crate::command::{Command, EXEC, ONCE, STAGE, TYPED, WINDOWED};
use crate::encoding::{FORMAT, Slice};
use crate::install::INSTALL;
use crate::operands::Step;
use crate::query::Query;
use crate::query::fetch::Reservation;
use crate::types::keys::{COPY, RENAME};

/// The position of `Query::Typed` among the variants of `Query`.
const TYPED_QUERY: u32 = 12;
/// The positions of `Query::Heads`, `Query::Members` and `Query::Release`.
const FETCHES: std::ops::RangeInclusive<u32> = 15..=17;
/// The position of `Query::Await`.
const AWAIT: u32 = 18;

/// Returns the number of an encoded command or query.
fn number(payload: &[u8]) -> Option<u32> {
    match payload {
        [FORMAT, number, ..] => Some(u32::from(*number)),
        _ => None,
    }
}

/// The degree to which a request concerns collections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Involvement {
    /// The request never answers `NeedsProgram`.
    None,
    /// The request answers `NeedsProgram` if one of its keys turns out to hold a collection.
    Possible,
    /// The request has an operation of a data type, but none that writes.
    Reads,
    /// The request has an operation of a data type that writes.
    Writes,
}

/// Returns the degree to which an encoded command or query concerns collections.
pub fn involvement(request: Step<'_>) -> Involvement {
    let of_step = |step: Step<'_>| match step {
        Step::Read(Slice(query)) if number(query) == Some(TYPED_QUERY) => Involvement::Reads,
        Step::Read(_) => Involvement::None,
        Step::Write(Slice(command)) => match number(command) {
            Some(TYPED) => Involvement::Writes,
            Some(COPY | RENAME | EXEC) => Involvement::Possible,
            _ => Involvement::None,
        },
    };
    if let Step::Write(Slice(command)) = request
        && number(command) == Some(EXEC)
        && let Ok(Command::Exec { steps, .. }) = Command::decode(command)
    {
        return steps
            .into_iter()
            .map(of_step)
            .fold(Involvement::Possible, Involvement::max);
    }
    of_step(request)
}

/// Returns the number of reads and the number of all steps of an encoded `Exec`, or `None` for any other command.
pub fn count_reads(payload: &[u8]) -> Option<(usize, usize)> {
    match (number(payload) == Some(EXEC)).then(|| Command::decode(payload))? {
        Ok(Command::Exec { steps, .. }) => Some((
            steps.iter().filter(|step| matches!(step, Step::Read(_))).count(),
            steps.len(),
        )),
        _ => None,
    }
}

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
    use crate::types::hash::HashOperation;
    use crate::{KeyCommand, Typed};

    #[test]
    fn requests_are_recognized_by_their_first_bytes() {
        let key = Slice(b"k");
        let typed = Typed {
            keys: vec![key],
            seed: 0,
            operation: HashOperation::GetAll.into(),
        };
        let read = Query::Typed(typed.clone()).encode();
        let write = Command::Typed(typed).encode();
        assert_eq!(involvement(Step::Read(Slice(&read))), Involvement::Reads);
        let of_write = |payload: &[u8]| involvement(Step::Write(Slice(payload)));
        let exec = |step| {
            Command::Exec {
                watched: Vec::new(),
                steps: vec![step],
                bytes_max: 1,
                is_pipeline: false,
            }
            .encode()
        };
        assert_eq!(of_write(&exec(Step::Write(Slice(&write)))), Involvement::Writes);
        assert_eq!(of_write(&exec(Step::Read(Slice(&read)))), Involvement::Reads);
        assert_eq!(
            of_write(
                &KeyCommand::Rename {
                    key,
                    to: key,
                    absent: true
                }
                .encode()
            ),
            Involvement::Possible
        );
        assert_eq!(
            of_write(
                &KeyCommand::Copy {
                    key,
                    to: key,
                    replace: true
                }
                .encode()
            ),
            Involvement::Possible
        );
        assert_eq!(of_write(&KeyCommand::Flush.encode()), Involvement::None);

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
        assert_eq!(reserving(&read), None);
    }
}
