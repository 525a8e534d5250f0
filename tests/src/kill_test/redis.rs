//! A kill-test Redis client with one connection. If the connection breaks, the client reconnects to the next
//! node or to the same one. Only an error that says "nothing was changed" counts as a refusal. A broken
//! connection leaves its command's outcome unknown.

use super::record::Record;
use super::workload::{Draws, key_name, parts, stock, value_bytes, value_of};
use flotilla_history::serializable::Fate;
use flotilla_history::{Answer, Ask, NOT_A_VALUE, Operation, Outcome, Seen};
use redis::{Cmd, Connection, RedisError, RedisResult, Value, from_redis_value_ref};
use std::time::Duration;

/// The timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The response timeout for large batches while no fault is active.
const LONG: Duration = Duration::from_secs(10);

/// Connects to a node's Redis port, with `timeout` for reads and writes.
pub(super) fn connect(port: u16, timeout: Duration) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let connection = client.get_connection_with_timeout(CONNECT_TIMEOUT.min(timeout))?;
    connection.set_read_timeout(Some(timeout))?;
    connection.set_write_timeout(Some(timeout))?;
    Ok(connection)
}

/// The settings of a Redis client.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientSettings {
    /// The response timeout.
    pub(super) patience: Duration,
    /// The mean pause between operations, in microseconds.
    pub(super) pause_us: u64,
    /// Whether the client always reconnects to the same node.
    pub(super) stays: bool,
}

/// Sends requests until the run stops.
pub(super) fn run(record: &Record, ports: &[u16], mut draws: Draws, manner: ClientSettings) {
    let mut node = draws.client as usize;
    let mut connection = None;
    while !record.is_stopped() {
        let pause = Duration::from_micros(draws.pause_us(manner.pause_us));
        let pause = record.throttle.stretch(pause);
        std::thread::sleep(pause); // pace: This pause limits the client's request rate.
        let Some(open) = connection.as_mut() else {
            node += usize::from(!manner.stays);
            connection = connect(ports[node % ports.len()], manner.patience).ok();
            continue;
        };
        let asked = draws.draw_pipeline(record).into_iter();
        let begun: Vec<Operation> = asked
            .map(|(key, ask)| record.begin(draws.client, key, ask))
            .collect();
        if !send_pipeline(record, open, &begun) {
            connection = None;
        }
    }
}

/// Writes the stock: cold data that stays in the store throughout the run.
pub(super) fn write_stock(record: &Record, port: u16, client: u32) -> RedisResult<()> {
    let mut connection = connect(port, LONG)?;
    for asked in stock().chunks(8) {
        let begun: Vec<Operation> = asked
            .iter()
            .map(|(key, ask)| record.begin(client, *key, *ask))
            .collect();
        send_pipeline(record, &mut connection, &begun);
    }
    Ok(())
}

/// Sends the operations in `begun` as one pipeline, and records their answers. Returns `true` if the
/// connection is still usable.
fn send_pipeline(record: &Record, connection: &mut Connection, begun: &[Operation]) -> bool {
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

/// Returns the fate of a request that failed with `error`, or `None` if no client should get this error.
pub(super) fn fate_of(error: &RedisError) -> Option<Fate> {
    match error.code() {
        Some("CLUSTERDOWN" | "TRYAGAIN" | "REFUSED") => Some(Fate::Rejected),
        Some("UNKNOWN") => Some(Fate::Unknown),
        None if error.is_io_error() || error.is_connection_dropped() => Some(Fate::Unknown),
        _ => None,
    }
}

fn outcome_of(record: &Record, ask: Ask, error: &RedisError) -> Outcome {
    match fate_of(error) {
        Some(Fate::Rejected) => Outcome::Refused,
        Some(_) => Outcome::Unknown,
        None => {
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

/// Combines the values of keys that are only ever written together. If they differ, the read saw half a
/// write, and the result is `NOT_A_VALUE`.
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

/// The number of attempts for the final reads, because a busy machine may cause an election even at the end.
const LAST_ATTEMPTS: usize = 3;

/// Reads `keys` through one node. Fails if any read is not answered.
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
