//! The Redis clients whose history `history::serializable` checks. A list is a string of numbers, each followed
//! by a comma. Clients use `APPEND` and `GET`, both inside `MULTI` and as plain commands, because a plain
//! command must respect the locks of transactions.

use super::ledger::{Form, Ledger, key_of, list_key, list_place};
use super::session::Session;
use super::sites::{self, SITES};
use flotilla_history::rng::Rng;
use flotilla_history::serializable::{Access, Fate};
use redis::{Cmd, Value};

/// The number that stands for bytes that are not a number. No client appends it.
const GARBAGE: u64 = u64::MAX;

/// Returns the name of a list in the cluster.
pub(super) fn name(key: u64) -> String {
    let (generation, site) = list_place(key);
    sites::key(site, &format!("list-{generation}"))
}

/// Returns the text that appends `number` to a list.
pub(super) fn encode(number: u64) -> String {
    format!("{number},")
}

/// Returns the numbers in a list's value.
pub(super) fn decode(value: &[u8]) -> Vec<u64> {
    let number = |text: &str| text.strip_suffix(',')?.parse().ok();
    let text = String::from_utf8_lossy(value);
    text.split_inclusive(',')
        .map(|text| number(text).unwrap_or(GARBAGE))
        .collect()
}

fn read(key: u64) -> Access {
    let list = Vec::new();
    Access::Read { key, list }
}

/// Draws `count` accesses to the lists in use. They may use a list more than once.
pub(super) fn draw(ledger: &Ledger, rng: &mut Rng, count: u64) -> Vec<Access> {
    let generation = ledger.generation();
    let access = |_| {
        let key = list_key(generation, rng.index(SITES));
        if rng.chance(500) {
            return read(key);
        }
        let number = ledger.unique();
        Access::Append { key, number }
    };
    (0..count).map(access).collect()
}

/// Returns the sites that `accesses` use.
pub(super) fn sites_of(accesses: &[Access]) -> Vec<usize> {
    accesses
        .iter()
        .map(|access| list_place(key_of(access)).1)
        .collect()
}

/// Sends one random request, and records it.
pub(super) fn step(session: &mut Session<'_>, ledger: &Ledger, rng: &mut Rng) -> Result<(), Fate> {
    let (form, count) = match rng.below(2) {
        0 => (Form::ListPlain, 1),
        _ => (Form::ListMulti, rng.between(2, 5)),
    };
    let accesses = draw(ledger, rng, count);
    let commands: Vec<Cmd> = accesses.iter().map(command).collect();
    let entry = ledger.begin(session.record.now(), &accesses);
    let answers: Result<Vec<Value>, Fate> = match form {
        Form::ListPlain => session.send(&commands).map(|answer| vec![answer]),
        _ => session.multi(commands),
    };
    let outcome = answers.map(|answers| {
        if answers.len() != accesses.len() {
            session
                .record
                .odd(format!("EXEC of {accesses:?} answered {answers:?}"));
        }
        accesses.iter().zip(&answers).map(answered).collect()
    });
    ledger.end(entry, session.record.now(), outcome.clone());
    outcome.map(|_| ledger.count(form, &sites_of(&accesses)))
}

/// Reads all lists of `generation` with one `MGET`. That is no snapshot, so each list counts as a read of its
/// own.
pub(super) fn read_all(session: &mut Session<'_>, ledger: &Ledger, generation: usize) -> Result<(), Fate> {
    let keys = sites::ALL.map(|site| list_key(generation, site));
    let began = session.record.now();
    let answers: [Value; SITES] = session.send(&[redis::cmd("MGET").arg(&keys.map(name)).take()])?;
    for (access, answer) in keys.map(read).iter().zip(&answers) {
        let accesses = vec![answered((access, answer))];
        ledger.end(ledger.begin(began, &accesses), session.record.now(), Ok(accesses));
    }
    Ok(())
}

fn command(access: &Access) -> Cmd {
    match *access {
        Access::Append { key, number } => redis::cmd("APPEND").arg(name(key)).arg(encode(number)).take(),
        Access::Read { key, .. } => redis::cmd("GET").arg(name(key)).take(),
    }
}

/// Returns `access` with the list that it read, if it is a read.
fn answered((access, answer): (&Access, &Value)) -> Access {
    let Access::Read { key, .. } = *access else {
        return access.clone();
    };
    let list = match answer {
        Value::Nil => Vec::new(),
        Value::BulkString(value) => decode(value),
        _ => vec![GARBAGE],
    };
    Access::Read { key, list }
}

#[test]
fn a_damaged_list_decodes_to_a_number_that_no_client_appends() {
    assert_eq!(decode(b""), [0; 0]);
    assert_eq!(decode([encode(7), encode(12)].concat().as_bytes()), [7, 12]);
    assert_eq!(decode(b"7,x,1"), [7, GARBAGE, GARBAGE]);
}
