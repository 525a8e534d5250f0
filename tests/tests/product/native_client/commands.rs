//! Tests the native client's Redis commands, collections and scripts against real nodes.

use super::{TestResult, cluster, options};
use bytes::Bytes;
use flotilla_client::blocking::Client;
use flotilla_client::{Error, Value};
use redis::Commands;

#[test]
fn commands_collections_and_scripts_work_through_a_pool() -> TestResult {
    let cluster = cluster();
    let client = Client::connect_pool(options(&cluster, 3, true), 3)?;
    hashes_and_lists(&client)?;
    sets(&client)?;
    transactions(&client)?;
    scripts(&client)?;
    errors(&client)?;
    limits(&client)?;

    let other = client.with_database(3);
    assert_eq!(other.hset(b"hash", &[("in", "3")])?, 1);
    assert_eq!(client.hget(b"hash", b"in")?, None);
    assert_eq!(other.command(&["KEYS", "*"])?, Value::Array(vec![text("hash")]));
    let mut redis = redis::Client::open(format!("redis://127.0.0.1:{}/3", cluster.nodes[1].resp_port))?;
    assert_eq!(redis.hget("hash", "in"), Ok(3));
    assert_rejected(
        client.with_database(16).hgetall(b"hash"),
        "there is no database 16",
    );
    Ok(())
}

fn text(text: &'static str) -> Value {
    Value::Bytes(text.into())
}

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Error>, part: &str) {
    assert!(
        matches!(&result, Err(Error::BadRequest(why)) if why.contains(part)),
        "{result:?}"
    );
}

fn hashes_and_lists(client: &Client) -> TestResult {
    assert_eq!(client.hgetall(b"hash")?, []);
    assert_eq!(client.hset(b"hash", &[("a", "1"), ("b", "\r\n")])?, 2);
    assert_eq!(client.hget(b"hash", b"b")?, Some("\r\n".into()));
    assert_eq!(client.hdel(b"hash", &["b", "c"])?, 1);
    assert_eq!(client.hgetall(b"hash")?, [("a".into(), "1".into())]);

    assert_eq!(client.lpop(b"list")?, None);
    assert_eq!(client.rpush(b"list", &["c", "d"])?, 2);
    assert_eq!(client.lpush(b"list", &["b", "a"])?, 4);
    assert_eq!(client.lrange(b"list", 1, -1)?, ["b", "c", "d"]);
    assert_eq!(client.lpop(b"list")?, Some("a".into()));
    assert_eq!(client.rpop(b"list")?, Some("d".into()));
    Ok(())
}

fn sets(client: &Client) -> TestResult {
    assert_eq!(client.sadd(b"set", &["a", "b", "a"])?, 2);
    assert_eq!(client.srem(b"set", &["a"])?, 1);
    assert!(client.sismember(b"set", b"b")? && !client.sismember(b"set", b"a")?);
    assert_eq!(client.smembers(b"set")?, ["b"]);

    let scores = [("a", f64::NEG_INFINITY), ("b", 0.1), ("c", 1e300)];
    assert_eq!(client.zadd(b"zset", &scores)?, 3);
    assert_eq!(
        client.zrange(b"zset", 0, -1)?,
        scores.map(|(member, score)| (Bytes::from(member), score))
    );
    assert_eq!(client.zrem(b"zset", &["a"])?, 1);
    assert_eq!(client.zscore(b"zset", b"a")?, None);
    assert_eq!(client.zscore(b"zset", b"b")?, Some(0.1));
    assert_rejected(client.zadd(b"zset", &[("d", f64::NAN)]), "not a valid float");
    Ok(())
}

/// Uses keys in several ranges.
fn transactions(client: &Client) -> TestResult {
    let replies = client.exec(&[&["INCR", "a"], &["INCR", "hash"], &["SMOVE", "set", "a-set", "b"]])?;
    assert!(
        matches!(&replies[..], [Value::Integer(1), Value::Error(why), Value::Integer(1)] if why.starts_with("WRONGTYPE")),
        "{replies:?}"
    );
    assert_rejected(
        client.exec(&[&["INCR", "a"], &["INCR"]]),
        "wrong number of arguments",
    );
    assert_eq!(
        client.command(&["MGET", "a", "z"])?,
        Value::Array(vec![text("1"), Value::Nil])
    );
    Ok(())
}

fn scripts(client: &Client) -> TestResult {
    let add = "return {redis.call('INCRBY', KEYS[1], ARGV[1]), redis.call('INCR', KEYS[2])}";
    for run in 1..=2 {
        let sums = vec![Value::Integer(5 * run), Value::Integer(run)];
        assert_eq!(
            client.eval(add, &[b"five", b"unit"], &[b"5"])?,
            Value::Array(sums)
        );
    }
    let types =
        "redis.setresp(3) return {true, {double=1.5}, {map={k='v'}}, {big_number='1'}, {ok='QUEUED'}}";
    let expected = vec![
        Value::Boolean(true),
        Value::Double(1.5),
        Value::Map(vec![(text("k"), text("v"))]),
        text("1"),
        Value::Status("QUEUED".to_owned()),
    ];
    assert_eq!(client.eval(types, &[], &[])?, Value::Array(expected));
    let deepest = "local t = {} for i = 1, 1000 do t = {t} end return t";
    assert!(matches!(client.eval(deepest, &[], &[])?, Value::Array(_)));

    let failing = "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])";
    let result = client.eval(failing, &[b"unit", b"hash"], &[]);
    assert!(
        matches!(&result, Err(Error::Script(why)) if why.contains("WRONGTYPE")),
        "{result:?}"
    );
    assert_eq!(client.increment(b"unit", 0)?, 3);
    Ok(())
}

fn errors(client: &Client) -> TestResult {
    client.put(b"string", b"v")?;
    assert!(
        client
            .hget(b"string", b"f")
            .is_err_and(|error| error.is_wrong_type())
    );
    assert!(
        client
            .sadd(b"hash", &["m"])
            .is_err_and(|error| error.is_wrong_type())
    );
    assert!(client.get(b"hash").is_err_and(|error| error.is_wrong_type()));
    assert_rejected(client.command(&["NOSUCH"]), "unknown command");
    assert_rejected(
        client.command(&["SUBSCRIBE", "news"]),
        "send it to the Redis port",
    );
    assert!(
        matches!(client.command(&["INFO", "server"])?, Value::Bytes(info) if info.starts_with(b"# Server"))
    );
    assert_eq!(client.command(&["PUBLISH", "news", "text"])?, Value::Integer(0));
    Ok(())
}

fn limits(client: &Client) -> TestResult {
    const MIB: usize = 1 << 20;
    assert_rejected(client.sadd(&[b'k'; 4097], &["m"]), "key too long");
    assert_rejected(client.sadd(b"long", &[vec![0; 8 * MIB + 1]]), "for this command");
    for length in 1..=2 {
        assert_eq!(client.rpush(b"long", &[vec![0; 9 * MIB]])?, length);
    }
    assert_rejected(client.command(&["LPOP", "long", "2"]), "nothing was changed");
    assert_eq!(client.command(&["LLEN", "long"])?, Value::Integer(2));
    let result = client.rpush(b"long", &[vec![0; 16 * MIB]]);
    assert!(matches!(result, Err(Error::ValueTooLarge(_))), "{result:?}");

    client.put(b"large", &vec![7; MIB])?;
    let read = |count| client.command(&[vec!["MGET"], vec!["large"; count]].concat());
    assert!(read(3)? == Value::Array(vec![Value::Bytes(vec![7; MIB].into()); 3]));
    assert!(matches!(read(17).err(), Some(Error::BadRequest(_))));
    Ok(())
}
