//! A Redis client over one connection; when it breaks, the next one leads to the next node, or to the same. Only an error that says
//! "nothing was changed" counts as that; a broken connection leaves its command open for ever.

use super::record::Record;
use super::workload::{Draws, key_name, parts, stock, value_bytes, value_of};
use crate::history::{Answer, Ask, NOT_A_VALUE, Operation, Outcome, Seen};
use redis::{Cmd, Connection, RedisError, RedisResult, Value, from_redis_value_ref};
use std::time::Duration;

/// How long a connection may take to come about.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an answer may take where much is asked at once, and no fault holds.
const LONG: Duration = Duration::from_secs(10);

/// Connects to a node's Redis port; answers may take `timeout`.
pub(super) fn connect(port: u16, timeout: Duration) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let connection = client.get_connection_with_timeout(CONNECT_TIMEOUT.min(timeout))?;
    connection.set_read_timeout(Some(timeout))?;
    connection.set_write_timeout(Some(timeout))?;
    Ok(connection)
}

/// How a client behaves.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientSettings {
    /// How long it waits for an answer.
    pub(super) patience: Duration,
    /// Its mean pause between operations, in microseconds.
    pub(super) pause_us: u64,
    /// It connects to the same node again and again.
    pub(super) stays: bool,
}

/// Asks until the run stops.
pub(super) fn run(record: &Record, ports: &[u16], mut draws: Draws, manner: ClientSettings) {
    let mut node = draws.client as usize;
    let mut connection = None;
    while !record.is_stopped() {
        let pause = Duration::from_micros(draws.pause_us(manner.pause_us));
        std::thread::sleep(pause); // pace: the workload's rate
        let Some(open) = connection.as_mut() else {
            node += usize::from(!manner.stays);
            connection = connect(ports[node % ports.len()], manner.patience).ok();
            continue;
        };
        let asked = draws.draw_pipeline(record).into_iter();
        let begun: Vec<Operation> = asked
            .map(|(key, ask)| record.begin(draws.client, key, ask))
            .collect();
        if !converse(record, open, &begun) {
            connection = None;
        }
    }
}

/// Writes the stock, which lies there while others work.
pub(super) fn write_stock(record: &Record, port: u16, client: u32) -> RedisResult<()> {
    let mut connection = connect(port, LONG)?;
    for asked in stock().chunks(8) {
        let begun: Vec<Operation> = asked
            .iter()
            .map(|(key, ask)| record.begin(client, *key, *ask))
            .collect();
        converse(record, &mut connection, &begun);
    }
    Ok(())
}

/// Sends what was begun, all at once, and waits for the answers. Whether the connection is good for more.
fn converse(record: &Record, connection: &mut Connection, begun: &[Operation]) -> bool {
    let mut packed = Vec::new();
    begun
        .iter()
        .for_each(|one| command(one.key, one.ask).write_packed_command(&mut packed));
    let mut is_good = connection.send_packed_command(&packed).is_ok();
    for one in begun {
        let mut outcome = Outcome::Unknown;
        if is_good {
            let said = connection.recv_response().and_then(Value::extract_error);
            outcome = match said.and_then(|said| answer(one.key, one.ask, &said)) {
                Ok(answer) => Outcome::Answered(record.now(), answer),
                Err(error) => {
                    is_good = !error.is_io_error() && !error.is_connection_dropped();
                    outcome_of(record, one.ask, &error)
                }
            };
        }
        record.add(Operation { outcome, ..*one });
    }
    is_good
}

fn outcome_of(record: &Record, ask: Ask, error: &RedisError) -> Outcome {
    match error.code() {
        Some("CLUSTERDOWN" | "TRYAGAIN") => Outcome::Refused,
        Some("UNKNOWN") => Outcome::Unknown,
        None if error.is_io_error() || error.is_connection_dropped() => Outcome::Unknown,
        _ => {
            record.odd(format!("Redis client: {ask}: {error}"));
            Outcome::Unknown
        }
    }
}

fn command(key: u64, ask: Ask) -> Cmd {
    let name = key_name(key);
    let set = |value| redis::cmd("SET").arg(&name).arg(value_bytes(key, value)).take();
    match (ask, parts(key)) {
        (Ask::Get, None) => redis::cmd("GET").arg(name).take(),
        (Ask::Get, Some(parts)) => redis::cmd("MGET").arg(&parts).take(),
        (Ask::Put(value), None) => set(value),
        (Ask::Put(value), Some(parts)) => {
            let pairs = parts.map(|part| (part, value_bytes(key, value)));
            redis::cmd("MSET").arg(&pairs).take()
        }
        (Ask::PutIfAbsent(value), _) => set(value).arg("NX").take(),
        (Ask::PutIfPresent(value), _) => set(value).arg("XX").take(),
        (Ask::Add(delta), _) => redis::cmd("INCRBY").arg(&name).arg(delta).take(),
        (Ask::Delete, _) => redis::cmd("DEL").arg(&name).take(),
        (Ask::Cas(..), _) => unreachable!("not in this protocol"),
    }
}

fn answer(key: u64, ask: Ask, said: &Value) -> RedisResult<Answer> {
    Ok(match ask {
        Ask::Get if parts(key).is_some() => {
            let found: Vec<Option<Vec<u8>>> = from_redis_value_ref(said)?;
            Answer::Found(seen_together(key, &found))
        }
        Ask::Get => {
            let found: Option<Vec<u8>> = from_redis_value_ref(said)?;
            Answer::Found(found.map(|bytes| seen(key, &bytes)))
        }
        Ask::Put(_) => {
            let () = from_redis_value_ref(said)?;
            Answer::Done
        }
        Ask::PutIfAbsent(_) | Ask::PutIfPresent(_) => Answer::Written(*said != Value::Nil),
        Ask::Add(_) => Answer::Sum(from_redis_value_ref(said)?),
        Ask::Delete => Answer::Deleted(from_redis_value_ref::<i64>(said)? > 0),
        Ask::Cas(..) => unreachable!("not in this protocol"),
    })
}

fn seen(key: u64, bytes: &[u8]) -> Seen {
    let value = value_of(key, bytes);
    Seen { value, version: None }
}

/// Keys that are only written together are all alike; otherwise somebody saw half a write.
fn seen_together(key: u64, found: &[Option<Vec<u8>>]) -> Option<Seen> {
    let all_alike = found.windows(2).all(|pair| pair[0] == pair[1]);
    let torn = Seen {
        value: NOT_A_VALUE,
        version: None,
    };
    if all_alike {
        found.first()?.as_ref().map(|bytes| seen(key, bytes))
    } else {
        Some(torn)
    }
}

/// A busy machine may elect a leader at the end, too: then the last reads are repeated.
const LAST_ATTEMPTS: usize = 3;

/// Reads these keys through one node; an error if any of them was not answered.
pub(super) fn read_all(record: &Record, port: u16, client: u32, keys: &[u64]) -> RedisResult<()> {
    let mut connection = connect(port, LONG)?;
    for keys in keys.chunks(64) {
        let mut pipeline = redis::pipe();
        for key in keys {
            pipeline.add_command(command(*key, Ask::Get));
        }
        let called = record.now();
        let mut said: RedisResult<Vec<Value>> = pipeline.query(&mut connection);
        for _ in 1..LAST_ATTEMPTS {
            if said.is_err() {
                connection = connect(port, LONG)?;
                said = pipeline.query(&mut connection);
            }
        }
        let end = record.now();
        for (&key, said) in keys.iter().zip(said?) {
            let outcome = Outcome::Answered(end, answer(key, Ask::Get, &said)?);
            record.add(Operation {
                client,
                key,
                called,
                ask: Ask::Get,
                outcome,
            });
        }
    }
    Ok(())
}
