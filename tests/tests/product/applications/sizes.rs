//! Compares large values, clean-ups, leaderboards and scripts with many keys with a real Redis.

use super::reply;
use crate::migration::server::{RedisServer, ask, assert_same, connect};
use crate::redis_differential::REFERENCE;
use flotilla_tests::cluster::{Cluster, Node};
use redis::{Connection, Value};

/// A Redis and a node with the same keys.
struct Twins {
    redis: RedisServer,
    cluster: Cluster,
    links: [Connection; 2],
}

impl Twins {
    fn start() -> Twins {
        let redis = RedisServer::start(REFERENCE, "", None);
        let cluster = Cluster::start_prepared(1, 1, |node| {
            node.forget("--ranges");
            node.add_flags(&["--split-keys=job:5", "--storage-ring-bytes=256MiB"]);
        });
        Twins {
            links: [redis.port, cluster.nodes[0].resp_port].map(connect),
            redis,
            cluster,
        }
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    /// Runs commands that are separated by semicolons.
    #[track_caller]
    fn run(&mut self, lines: &str) {
        for line in lines.split("; ") {
            let [theirs, ours] = self.links.each_mut().map(|link| reply(link, line));
            assert!(
                theirs.is_ok() && theirs == ours,
                "{line:.80}: {:.300}",
                format!("{ours:?}")
            );
        }
    }

    #[track_caller]
    fn eval(&mut self, script: &str) {
        let [theirs, ours] = self
            .links
            .each_mut()
            .map(|link| ask::<Value>(link, "EVAL KEY 0", script.as_bytes()));
        assert_eq!(theirs, ours, "{script}");
    }

    /// Calls a command with these Lua `arguments` for each `i` below `count`.
    fn fill(&mut self, count: usize, arguments: &str) {
        for first in (0..count).step_by(10_000) {
            self.eval(&format!(
                "for i = {first}, {first} + 9999 do redis.call({arguments}) end"
            ));
        }
    }

    /// Returns the number of reads that the node has sent to its ranges.
    fn reads(&self) -> f64 {
        self.node()
            .metric("flotilla_requests_total{api=\"resp\",code=\"ok\",op=\"read\"}")
    }

    fn assert_same(&self) {
        assert_same(self.redis.port, self.node().resp_port);
    }
}

#[test]
fn the_longest_elements_work_and_refusals_are_logged_once() {
    let mut twins = Twins::start();
    let value = "v".repeat(8 << 20);
    twins.run(&"SET a @; GET a; HSET h f @; HGET h f; RPUSH l @; LMOVE l b LEFT LEFT; LPOP b; SADD s @; SPOP s; XADD x 1 f @; XRANGE x - +".replace('@', &value));
    let longest = "0123456789".repeat(1_700_000);
    twins.run(&"HSET h f @; HGET h f; RPUSH l @; LMOVE l b LEFT LEFT; BLPOP b 1".replace('@', &longest));
    let line = format!("SADD s v{value}");
    let option = "for this command";
    (0..3).for_each(|_| assert!(reply(&mut twins.links[1], &line).unwrap_err().contains(option)));
    let warnings = || {
        std::fs::read_to_string(&twins.node().log)
            .unwrap()
            .lines()
            .filter(|line| line.contains("refused") && line.contains(option))
            .count()
    };
    flotilla_tests::cluster::wait_until("the refusal is logged", || warnings() > 0);
    assert_eq!(warnings(), 1);
}

#[test]
fn clean_ups_and_renames_change_more_rows_than_one_entry_holds() {
    let mut twins = Twins::start();
    twins.fill(140_000, "'zadd', 'z', i, i");
    twins.fill(270_000, "'rpush', 'l', i");
    twins.fill(270_000, "'xadd', 'x', i + 1, 'f', i");
    twins.fill(20_000, "'arinsert', 'r', i");
    twins.run("ARDELRANGE r 19000 50; ARSET r 70 new; ARLEN r; ARRING r 3000 a b; ARDELRANGE r 7 8");
    twins.run("XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 300 STREAMS x >; EXPIREAT z 4102444800; EXPIREAT l 4102444800; EXPIREAT x 4102444800");
    let script = "redis.call('rename','l','a')redis.call('pexpire','a',5)";
    let refusal = reply(&mut twins.links[1], &format!("EVAL {script} 0")).unwrap_err();
    assert!(refusal.contains("half of a time to live"), "{refusal}");
    twins.run("MULTI; RPUSH l last; RENAME l a; LPOP a; EXEC; COPY a l; MOVE a 1; SELECT 1; LTRIM a 100000 100009; SELECT 0");
    twins.eval("redis.call('rename', 'z', 'y') return redis.call('zrem', 'y', 5)");
    twins.run("RENAME y z");
    twins.run("ZREMRANGEBYSCORE z (70 139000; LTRIM l -900 -8; XTRIM x MINID 269500; ZADD z 500 500; LPUSH l a; RPUSH l b; XADD x 300000 f v; XACK x g 7; XLEN x; XINFO GROUPS x");
    twins.assert_same();
    for (arguments, line) in [
        ("'zadd', 'z', i, i", "ZREMRANGEBYRANK z 3 -4"),
        ("'zadd', 'y', 0, i", "ZREMRANGEBYLEX y (100 [99"),
        ("'xadd', 'x', i + 400000, 'f', i", "XADD x MAXLEN 5 500000 f v"),
        ("'xadd', 'w', i + 1, 'f', i", "XTRIM w MAXLEN 0"),
    ] {
        twins.fill(20_000, arguments);
        twins.run(line);
    }
    twins.assert_same();
}

#[test]
fn a_clean_up_may_both_remove_and_keep_more_than_one_entry_holds() {
    let mut twins = Twins::start();
    twins.fill(80_000, "'zadd', 'z', i, string.format('%099d%099d', 0, i)");
    let size = |twins: &mut Twins| ask::<u64>(&mut twins.links[1], "MEMORY USAGE z", b"");
    let before = size(&mut twins);
    let old = format!("{:0198}", 7);
    twins.run(&format!("MULTI; ZREMRANGEBYSCORE z 0 40000; ZSCORE z {old}; ZADD z 7 {old} 1 a 39999 b; ZPOPMIN z; ZCARD z; EXEC"));
    twins.run("ZRANGE z 0 3; ZRANK z b; ZCOUNT z 0 60000");
    flotilla_tests::cluster::wait_until("the hidden rows are reaped", || {
        size(&mut twins) < before * 51 / 100
    });
    twins.assert_same();
}

#[test]
fn copies_that_exceed_one_entry_only_together_are_staged() {
    let mut twins = Twins::start();
    for key in ["a", "z"] {
        twins.eval(&format!(
            "for i = 1, 120 do redis.call('rpush', '{key}', i .. string.rep('{key}', 100000)) end"
        ));
    }
    twins.run("MULTI; RENAME a t; RENAME z a; RENAME t z; EXEC");
    twins.eval("redis.call('copy', 'a', 'b') return redis.call('rename', 'z', 'c')");
    twins.run("MULTI; LTRIM a 1 2; LTRIM b -3 -1; LTRIM c 60 61; EXEC");
    twins.assert_same();
}

#[test]
fn a_rank_takes_one_read_once_a_set_has_its_index() {
    let mut twins = Twins::start();
    twins.fill(40_000, "'zadd', 'z', i * 7919 % 1000, i");
    let reads = "ZREVRANK z 20500; ZRANK z 501; ZCOUNT z 250 (700; ZCOUNT z 700 250; ZCOUNT z -inf 500; ZRANGE z 20000 20300; ZREVRANGE z 15000 15003; \
        ZRANGEBYSCORE z 100 900 LIMIT 17000 5; ZREVRANGEBYSCORE z 900 100 LIMIT 17000 5; ZRANGEBYSCORE z 100 200 LIMIT 4030 -1; ZRANGEBYSCORE z 1 2 LIMIT 9000 1";

    for write in [
        "ZREVRANK z 20500",
        "ZREMRANGEBYRANK z 9000 13000; ZPOPMIN z 700; ZINCRBY z 3 501",
        "RENAME z y; ZADD y 1 new; RENAME y z; ZRANK z 20500",
    ] {
        twins.run(write);
        twins.fill(10_000, "'zincrby', 'z', i % 50, i * 5");
        let before = twins.reads();
        twins.run(reads);
        // A walk to the middle would take about thirty reads.
        assert!(before > 0.0 && twins.reads() - before < 20.0, "{write}");
    }
}

#[test]
fn an_element_takes_one_read_once_a_list_has_its_index() {
    let mut twins = Twins::start();
    twins.fill(20_000, "'rpush', 'l', i");
    for write in [
        "LSET l 9000 a",
        "LINSERT l AFTER 5000 b; LREM l 1 700; LPOP l 300; LTRIM l 10 -1000; LMOVE l l LEFT RIGHT",
        "RENAME l m; RENAME m l; LINDEX l 9000",
    ] {
        twins.run(write);
        let before = twins.reads();
        twins.run("LINDEX l 8999; LINDEX l -7000; LRANGE l 4600 4800");
        // One walk to the middle would take about ten reads.
        assert!(before > 0.0 && twins.reads() - before < 10.0, "{write}");
    }
    twins.assert_same();
}

#[test]
fn scripts_and_transactions_visit_many_keys_and_keys_sees_a_scripts_changes() {
    let mut twins = Twins::start();

    twins.fill(70_000, "'set', 'job:' .. i, i + 1");
    let before = twins.reads();
    twins.eval("for i = 0, 19999 do cjson.decode(redis.call('get', 'job:' .. i)) end");
    twins.eval(
        "local sum = 0 for i = 0, 69999 do sum = sum + (redis.call('get', 'job:' .. i) or 0) end return sum",
    );
    assert!(
        before > 0.0 && twins.reads() - before < 7000.0,
        "{} reads",
        twins.reads() - before
    );
    // Neither the state that these scripts see in their prefetch runs nor their failures there may have an
    // effect.
    twins.eval("local at = 0 for i = 1, 300 do at = redis.call('get', 'job:' .. at) + 0 end return at");
    twins.eval("for i = 1, 300 do redis.call('incr', 'job:' .. i) end return redis.call('get', 'job:300')");
    twins.eval("for i = 1, 100 do while redis.call('exists', 'job:' .. i) == 0 do end end return 1");
    let mut deletes = redis::pipe();
    (1000..71_000).for_each(|job| {
        deletes.del(format!("job:{job}"));
    });
    for link in &mut twins.links {
        assert_eq!(
            deletes
                .atomic()
                .query::<Vec<u64>>(link)
                .unwrap()
                .iter()
                .sum::<u64>(),
            69_000
        );
    }
    twins.eval("redis.call('mset', 'job:new', 1, 'other', 1) local n = 0 repeat local keys = redis.call('keys', 'job:*') for _, key in ipairs(keys) do n = n + redis.call('del', key) end until #keys == 0 return n");
    twins.assert_same();
}

#[test]
fn bitmaps_in_pieces_give_the_results_of_redis() {
    let mut twins = Twins::start();
    twins.run(&format!(
        "SET a {}; SETBIT z 900001 1; APPEND a end",
        "0123456789".repeat(10_000)
    ));
    for at in [0, 32_767, 32_768, 131_071, 800_023, 4_000_000] {
        twins.run(&format!(
            "SETBIT a {at} 1; BITFIELD z INCRBY i63 {at} -77 GET u9 {at}; BITCOUNT a {at} -3 BIT; BITPOS a 0 {at} -1 BIT; \
             BITPOS z 1 {at} -1 BIT; SETRANGE m {at} text; GETRANGE a 4090 {at}"
        ));
    }
    for operator in ["AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"] {
        twins.run(&format!("BITOP {operator} r a z m none; GET r"));
    }
    twins.run("MULTI; SETBIT a 5 0; APPEND z end; GETSET m short; EXEC; COPY a y; RENAME z b; MGET a b y z; PFADD h 1 2; PFADD h 3; PFCOUNT h; DEL h");
    twins.assert_same();
}
