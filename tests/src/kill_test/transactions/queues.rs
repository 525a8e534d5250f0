//! The Redis clients that push unique elements to queues, move them between ranges, and pop them.
//!
//! Each site has one queue of each [`Family`], and an element never leaves its family. `elements` checks the record.

use super::elements::{Event, Family};
use super::ledger::{Form, Ledger};
use super::session::Session;
use super::sites::{self, ALL, SITES};
use flotilla_history::rng::Rng;
use flotilla_history::serializable::Fate;
use redis::{Cmd, cmd};

/// The length of an element. A queue of more than ten elements is not packed.
const ELEMENT_BYTES: usize = 190;
/// The timeout of a blocking command in seconds.
const BLOCK_SECONDS: f64 = 0.1;
const ENDS: [&str; 2] = ["LEFT", "RIGHT"];

fn name(family: Family, site: usize) -> String {
    sites::key(site, &format!("queue-{family:?}"))
}

/// Returns `true` if `key` is the name of a queue.
pub(in crate::kill_test) fn is_queue(key: &str) -> bool {
    key.contains(":queue-")
}

fn encode(number: u64) -> String {
    format!("{number:0ELEMENT_BYTES$}")
}

/// Returns the number of an element. A damaged element gets a number that no client pushes.
fn decode(element: &str) -> u64 {
    let number = element.parse().ok();
    number
        .filter(|number| encode(*number) == element)
        .unwrap_or(u64::MAX)
}

/// Sends one random request, or a move and its acknowledgement, and records them.
pub(super) fn step(session: &mut Session<'_>, ledger: &Ledger, rng: &mut Rng) -> Result<(), Fate> {
    let from = rng.index(SITES);
    let pair = [from, (from + 1 + rng.index(SITES - 1)) % SITES];
    let [first, second] = pair.map(|site| name(Family::Popped, site));
    match rng.below(16) {
        0 => push(session, ledger, rng, Family::Popped),
        1 => push(session, ledger, rng, Family::Acknowledged),
        2..5 => {
            let popped = session.send(&[cmd("LPOP").arg(first).take()]);
            record_pop(ledger, Form::Pop, popped)
        }
        5..8 => {
            let command = cmd("BRPOP").arg(first).arg(second).arg(BLOCK_SECONDS).take();
            let popped: Result<Option<(String, String)>, Fate> = session.send(&[command]);
            record_pop(ledger, Form::BlockingPop, popped.map(|popped| Some(popped?.1)))
        }
        8..10 => move_one(session, ledger, rng, Family::Popped, pair).map(drop),
        _ => match move_one(session, ledger, rng, Family::Acknowledged, pair)? {
            Some(number) => acknowledge(session, ledger, pair[1], number),
            None => Ok(()),
        },
    }
}

/// Pushes six elements on average, which is as many as the other requests remove.
fn push(session: &mut Session<'_>, ledger: &Ledger, rng: &mut Rng, family: Family) -> Result<(), Fate> {
    let numbers: Vec<u64> = (0..rng.between(1, 11)).map(|_| ledger.unique()).collect();
    let mut command = cmd(rng.pick(&["LPUSH", "RPUSH"]));
    command.arg(name(family, rng.index(SITES)));
    numbers.iter().for_each(|number| _ = command.arg(encode(*number)));
    let outcome = session.send::<u64>(&[command]);
    let fate = outcome.err().unwrap_or(Fate::Committed);
    (numbers.iter()).for_each(|number| ledger.note(Event::Pushed(*number, family, fate)));
    outcome.map(|_| ledger.count(Form::Push, &[]))
}

fn record_pop(ledger: &Ledger, form: Form, popped: Result<Option<String>, Fate>) -> Result<(), Fate> {
    match &popped {
        Ok(Some(element)) => {
            ledger.note(Event::Removed(decode(element)));
            ledger.count(form, &[]);
        }
        Err(Fate::Unknown) => ledger.note(Event::UnknownPop),
        Ok(None) | Err(_) => {}
    }
    popped.map(drop)
}

/// Moves an element between the queues at a pair of sites, and returns its number if there was one.
fn move_one(
    session: &mut Session<'_>,
    ledger: &Ledger,
    rng: &mut Rng,
    family: Family,
    pair: [usize; 2],
) -> Result<Option<u64>, Fate> {
    let timeout = rng.chance(300).then_some(BLOCK_SECONDS);
    let mut command = cmd(timeout.map_or("LMOVE", |_| "BLMOVE"));
    command.arg(&pair.map(|site| name(family, site)));
    command.arg(rng.pick(&ENDS)).arg(rng.pick(&ENDS)).arg(timeout);
    let moved: Option<String> = session.send(&[command])?;
    Ok(moved.as_deref().map(decode).inspect(|number| {
        ledger.note(Event::Moved(*number));
        ledger.count(Form::Move, &pair);
    }))
}

/// Removes an element from the queue to which it was moved, unless another client has moved it on.
fn acknowledge(session: &mut Session<'_>, ledger: &Ledger, site: usize, number: u64) -> Result<(), Fate> {
    let queue = name(Family::Acknowledged, site);
    let removed = session.send::<usize>(&[cmd("LREM").arg(queue).arg(0).arg(encode(number)).take()]);
    match removed {
        Ok(count) => (0..count).for_each(|_| ledger.note(Event::Removed(number))),
        Err(Fate::Unknown) => ledger.note(Event::UnknownRemoval(number)),
        Err(_) => {}
    }
    removed.map(drop)
}

/// Reads all queues in one transaction, and records their elements.
pub(super) fn read_all(session: &mut Session<'_>, ledger: &Ledger) -> Result<(), Fate> {
    let names = [Family::Popped, Family::Acknowledged].map(|family| ALL.map(|site| name(family, site)));
    let read = |name: &String| cmd("LRANGE").arg(name).arg(0).arg(-1).take();
    let commands: Vec<Cmd> = names.iter().flatten().map(read).collect();
    let queues: Vec<Vec<String>> = session.multi(commands)?;
    let numbers = queues.iter().flatten().map(|element| decode(element));
    ledger.note(Event::Left(numbers.collect()));
    Ok(())
}

#[test]
fn a_damaged_element_decodes_to_a_number_that_no_client_pushes() {
    assert_eq!(decode(&encode(7)), 7);
    assert_eq!(decode(&encode(7)[1..]), u64::MAX);
}
