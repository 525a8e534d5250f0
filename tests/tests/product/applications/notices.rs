//! Tests keyspace notifications against a real Redis, and the caches of clients through failures.

use super::reply;
use crate::migration::server::{RedisServer, ask, connect};
use crate::redis_differential::REFERENCE;
use crate::redis_differential::layouts::{hex, start};
use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use redis::{Connection, FromRedisValue, PushInfo, PushKind};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, channel};

/// A connection in RESP3, with the messages that it has been pushed.
pub(super) struct Listener(Connection, Receiver<PushInfo>);

impl Listener {
    pub(super) fn new(port: u16, line: &str) -> Listener {
        let mut link = redis::Client::open(format!("redis://127.0.0.1:{port}/?protocol=resp3"))
            .and_then(|client| client.get_connection())
            .expect("a connection");
        let (sender, pushes) = channel();
        link.set_push_sender(sender);
        link.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        match line.strip_prefix("PSUBSCRIBE ") {
            Some(pattern) => link.psubscribe_resp3(pattern).expect("a subscription"),
            None => ask(&mut link, line, b""),
        }
        let mut listener = Listener(link, pushes);
        listener.take();
        listener
    }

    /// Returns the events and the invalidated keys that have arrived. `*` stands for all keys.
    fn take(&mut self) -> Vec<String> {
        ask::<()>(&mut self.0, "PING", b"");
        let texts = |value| {
            Option::<Vec<String>>::from_redis_value(value)
                .expect("texts")
                .unwrap_or_else(|| vec!["*".to_owned()])
        };
        self.1
            .try_iter()
            .flat_map(|mut push| match push.kind {
                PushKind::Invalidate => texts(push.data.remove(0)),
                PushKind::PMessage => vec![texts(redis::Value::Array(push.data))[1..].join(" ")],
                _ => Vec::new(),
            })
            .collect()
    }

    /// Waits for `count` messages, and returns them sorted.
    pub(super) fn wait_for(&mut self, count: usize, cause: &str) -> Vec<String> {
        let mut all = Vec::new();
        wait_until(&format!("{count} messages follow {cause}"), || {
            all.extend(self.take());
            all.len() >= count
        });
        all.sort();
        all
    }

    fn run(&mut self, lines: &str) {
        lines.split("; ").for_each(|line| ask(&mut self.0, line, b""));
    }
}

const WRITES: &str = "SET a 1; SET a 2 NX; SET a 2 EX 99; PERSIST a; INCR a; INCRBYFLOAT a 1; APPEND a 1; SETRANGE a 0 1; SETBIT a 99 1; GETEX a EX 999; \
    RENAME a z; COPY z a; MOVE a 1; GETDEL z; MSET a 1 z 1; EXPIRE a 0; DEL a z; HSET a f 1; HINCRBY a f 1; HDEL a none; HDEL a f; \
    RPUSH a 1 2 3 4; LSET a 0 5; LMOVE a a LEFT RIGHT; LMOVE a z LEFT LEFT; BRPOP z 1; SORT a STORE z; LREM a 0 5; LTRIM a 1 0; \
    SADD a 1 2; SUNIONSTORE z a; SREM z 1; SMOVE a z 1; SPOP a; SINTERSTORE z a; ZADD a 1 m 2 n; ZADD a 1 m; ZINCRBY a 5 m; ZUNIONSTORE z 1 a; \
    ZPOPMAX a; ZREMRANGEBYRANK a 0 -1; XADD a 1 f v; XGROUP CREATE a g 0; XDEL a 1; \
    XADD a 2 f v; XADD a MAXLEN 1 3 f v; XREADGROUP GROUP g c STREAMS a >; XGROUP CREATECONSUMER a g d; XSETID a 3; \
    RPUSH l 1; LTRIM l 0 -1; LTRIM none 0 -1; SET k 1; COPY l k REPLACE; RENAME l k; PFADD p 1; PFMERGE p; INCR a; MULTI; INCR b; INCR y; EXEC; \
    SET e 1 PXAT 4102444800000; GETEX e PERSIST; BITFIELD e SET u8 0 1; BITOP NOT f e; BITOP AND f none; RPUSH w 1; LPUSHX w 2; \
    LINSERT w BEFORE 1 0; LMPOP 1 w LEFT; GEOADD g 1 1 m; GEOSEARCHSTORE f g FROMMEMBER m BYRADIUS 1 km; ZRANGESTORE f g 1 0; \
    GEORADIUS g 1 1 1 km STORE f; ZPOPMIN g; HSETNX h f 1; HMSET h f 2; HINCRBYFLOAT h f 1; XGROUP SETID a g 0; XTRIM a MAXLEN 0; \
    XGROUP DELCONSUMER a g d; XGROUP DESTROY a g; \
    SET i 1 IFNE 1 EX 99; SET i 2 IFEQ 0; INCREX i EX 5 ENX; INCREX i PERSIST; INCREX i PERSIST; INCREX i BYFLOAT 1 EX 99; \
    INCREX i UBOUND 0; INCREX i EXAT 1; MSETEX 2 i 1 zi 2 EX 99; DELEX i IFEQ 2; DELEX i IFNE 2; HSETEX h EX 99 FIELDS 1 f 1; \
    HPERSIST h FIELDS 1 f; HGETEX h EX 99 FIELDS 1 f; HSETEX h PXAT 1 FIELDS 1 f 1; \
    XADD x ACKED MAXLEN 5 1 f v; XADD x 2 f v; XADD x 3 f v; XGROUP CREATE x g 0; XREADGROUP GROUP g c CLAIM 0 STREAMS x >; \
    XNACK x g FAIL IDS 1 1; XDELEX x ACKED IDS 1 1; XACKDEL x g IDS 1 1; XDELEX x IDS 1 2; XACKDEL x g IDS 1 2; \
    XADD x DELREF MAXLEN 1 9999999999999 f v; XADD x IDMP p 1 * f v; XADD x IDMP p 1 * f v; XTRIM x DELREF MAXLEN 0; \
    XCFGSET x IDMP-MAXSIZE 5; EVAL redis.call('set','b',1);redis.call('del','y') 0";

#[test]
fn events_are_those_of_redis_on_every_node_and_survive_a_restart() {
    let redis = RedisServer::start(REFERENCE, "", None);
    let mut cluster = start(&[hex(b"m")]);
    let ports = |node: usize| [redis.port, cluster.nodes[node].resp_port];
    let [mut theirs, mut ours] = ports(0).map(|port| Listener::new(port, "PSUBSCRIBE __key*"));
    for port in ports(1) {
        ask::<()>(&mut connect(port), "CONFIG SET notify-keyspace-events KEAn", b"");
    }
    let mut writers = ports(2).map(connect);
    for line in WRITES.split("; ") {
        assert_eq!(reply(&mut writers[0], line), reply(&mut writers[1], line));
        let expected = theirs.wait_for(0, line);
        assert_eq!(ours.wait_for(expected.len(), line), expected, "{line}");
    }
    ask::<()>(&mut writers[1], "CONFIG SET notify-keyspace-events Ex", b"");
    cluster.nodes[0].kill();
    cluster.nodes[0].spawn();
    cluster.wait_ready();
    let mut ours = Listener::new(cluster.nodes[0].resp_port, "PSUBSCRIBE __key*");
    wait_until("the node has the setting", || {
        ask::<BTreeMap<String, String>>(&mut ours.0, "CONFIG GET notify*", b"")["notify-keyspace-events"]
            == "xE"
    });
    ours.run("SELECT 2; SET session 1 PX 1500");
    assert_eq!(ours.wait_for(1, "an expiry"), ["__keyevent@2__:expired session"]);
}

#[test]
fn each_mode_of_tracking_selects_its_keys() {
    let cluster = Cluster::start(1, 1, &[]);
    let listen = |line: &str| Listener::new(cluster.nodes[0].resp_port, line);
    let mut writer = listen("SET a 1");
    for (options, reads, expected) in [
        ("", "GET a; EVAL redis.call('get','b') 0", "a b"),
        (
            " OPTIN",
            "GET a; CLIENT CACHING YES; MULTI; PTTL b; GET b; EXEC; GET c",
            "b",
        ),
        (" OPTOUT", "CLIENT CACHING NO; GET a; GET c", "c"),
        (" BCAST PREFIX c PREFIX b", "GET a", "b c"),
    ] {
        let mut client = listen(&format!("CLIENT TRACKING ON{options}"));
        client.run(reads);
        writer.run("MSET a 1 b 1 c 1");
        assert_eq!(
            client.wait_for(expected.split(' ').count(), reads).join(" "),
            expected
        );
    }
    // A lock that is renewed without a change must not be invalidated, or its holder would renew it in a
    // loop.
    let mut holder = listen("CLIENT TRACKING ON BCAST NOLOOP");
    writer.run("SET lock 012345678901234567890123456789012345678901234567890123456789 PXAT 4102444800000");
    assert_eq!(holder.wait_for(1, "SET"), ["lock"]);
    holder.run("EVAL redis.call('pexpireat','lock','4102444800000') 0");
    writer.run("SET b 2");
    assert_eq!(holder.wait_for(1, "SET"), ["b"]);
    let mut client = listen(&format!(
        "CLIENT TRACKING ON REDIRECT {}",
        ask::<u64>(&mut writer.0, "CLIENT ID", b"")
    ));
    client.run("GET a; CLIENT TRACKINGINFO");
    writer.run("DEL a");
    assert_eq!(
        (writer.wait_for(1, "DEL"), client.take()),
        (vec!["a".to_owned()], vec![])
    );
}

#[test]
fn noloop_skips_only_the_writes_of_its_own_connection() {
    let cluster = Cluster::start(1, 1, &[]);
    let listen = |line: &str| Listener::new(cluster.nodes[0].resp_port, line);
    for options in ["", " BCAST"] {
        let mut other = listen("CLIENT TRACKING ON BCAST NOLOOP");
        let mut client = listen(&format!("CLIENT TRACKING ON NOLOOP{options}"));
        client.run("MGET {t}a {t}b {t}c {t}d; INCR {t}a; MULTI; LPUSH {t}b 1; EXEC; EVAL redis.call('incr',KEYS[1]) 1 {t}c");
        assert_eq!(other.wait_for(3, "the writes"), ["{t}a", "{t}b", "{t}c"]);
        // The changes of a range are reported in order, so the skipped ones would precede these.
        other.run("INCR {t}d");
        assert_eq!(client.wait_for(1, "INCR"), ["{t}d"]);
        other.run("INCR {t}a");
        assert_eq!(client.wait_for(1, "INCR"), ["{t}a"]);
    }
}

#[test]
fn a_read_of_too_many_keys_invalidates_the_cache() {
    let cluster = Cluster::start(1, 1, &["--limits-request-timeout=30s"]);
    let mut client = Listener::new(cluster.nodes[0].resp_port, "CLIENT TRACKING ON");
    client.run(&format!("EXISTS{}", " a".repeat(131_073)));
    assert_eq!(client.wait_for(1, "EXISTS")[0], "*");
}

#[test]
fn a_cache_keeps_no_stale_value_when_leaders_die_with_their_journals() {
    let mut cluster = start(&["b", "c", "d", "e", "f"].map(|key| hex(key.as_bytes())));
    let mut client = Listener::new(cluster.nodes[0].resp_port, "CLIENT TRACKING ON");
    let mut writer = connect(cluster.nodes[1].resp_port);
    let mut cache = BTreeMap::new();
    for round in 1..=4 {
        // While the client's node is frozen, it cannot read what node 3 records.
        let is_lossy = round % 2 == 0;
        if is_lossy {
            cluster.nodes[0].freeze();
        }
        for key in ["x", "a", "b", "c", "d", "e", "f"] {
            wait_until("the key is written", || {
                reply(&mut writer, &format!("SET {key} {round}")).is_ok()
            });
        }
        if is_lossy {
            cluster.nodes[2].kill();
            cluster.nodes[0].thaw();
            cluster.nodes[2].spawn();
            cluster.wait_ready();
        }
        wait_until("the cache is up to date", || {
            for invalid in client.take() {
                cache.retain(|key, _| invalid != "*" && invalid != *key);
            }
            ["a", "b", "c", "d", "e", "f"].into_iter().all(|key| {
                *cache
                    .entry(key)
                    .or_insert_with(|| ask::<u64>(&mut client.0, "GET KEY", key.as_bytes()))
                    == round
            })
        });
    }
}
