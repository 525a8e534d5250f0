//! A real Redis or Valkey with data of every type and encoding, and the comparison of two servers.

use flotilla_tests::cluster::{free_ports, wait_until};
use redis::{Connection, FromRedisValue, Value};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Creates collections of the sizes at which encodings change, with integers of every width, strings that
/// compress, bytes that are not UTF-8, and items at which a listpack's trailer grows.
const FILL: &str = r"
local odd = {'', '\255\0', '-1', '4096', '-40000', '9000000', '-9223372036854775808', '007', string.rep('a', 70),
    string.rep('ab', 8189), string.rep('c', 16377), string.rep('xyz', 100000)}
for _, size in ipairs({1, 8, 12, 200, 9000}) do
    for i = 1, size do
        local item = odd[i] or 'item' .. i
        redis.call('rpush', 'l' .. size, item)
        redis.call('sadd', 's' .. size, item)
        redis.call('sadd', 'i' .. size, (i - 5) * size ^ 3)
        redis.call('hset', 'h' .. size, item, odd[13 - i] and #item or i)
        redis.call('zadd', 'z' .. size, ({'-inf', 'inf', 1e300})[i] or i / 7, item)
        redis.call('xadd', 'x' .. size, i * 70000 .. '-' .. i % 3, 'f' .. math.min(i % 5, 1), item)
        redis.call('pfadd', 'p' .. size, item)
        redis.call('set', 'k' .. i % 500, item)
    end
    redis.call('xgroup', 'create', 'x' .. size, 'g', 0)
    redis.call('xreadgroup', 'group', 'g', 'a', 'count', size * 2 / 3 - size * 2 / 3 % 1, 'streams', 'x' .. size, '>')
    redis.call('xreadgroup', 'group', 'g', 'b', 'count', 2, 'streams', 'x' .. size, '>')
    redis.call('xdel', 'x' .. size, '70000-1')
    redis.call('pexpireat', 'h' .. size, '4102444800123')
end
redis.call('select', 3)
for i, item in ipairs(odd) do redis.call('set', odd[i % 8 + 1] .. i, item, 'pxat', '4102444800456') end
";

/// A server process, which is killed when dropped.
pub(crate) struct RedisServer {
    process: Child,
    pub(crate) port: u16,
    pub(crate) directory: tempfile::TempDir,
}

impl RedisServer {
    /// Starts `program` with further `flags`. It loads the file `snapshot`, if one is given.
    pub(crate) fn start(program: &str, flags: &str, snapshot: Option<&Path>) -> RedisServer {
        let directory = tempfile::tempdir().expect("a directory");
        let port = free_ports(1)[0][0];
        if let Some(snapshot) = snapshot {
            std::fs::copy(snapshot, directory.path().join("dump.rdb")).expect("a snapshot");
        }
        let usual = "--bind 127.0.0.1 --repl-backlog-size 64mb --repl-diskless-sync-delay 0 --sanitize-dump-payload yes";
        let process = Command::new(program)
            .args(["--save", "", "--port", &port.to_string()])
            .args(usual.split(' ').chain(flags.split_whitespace()))
            .current_dir(directory.path())
            .stdout(Stdio::null())
            .spawn();
        let server = RedisServer {
            process: process.expect("the server is installed"),
            port,
            directory,
        };
        wait_until("the server has loaded its keys", || {
            try_connect(port)
                .and_then(|mut link| redis::cmd("DBSIZE").exec(&mut link))
                .is_ok()
        });
        server
    }

    pub(crate) fn filled(program: &str, flags: &str) -> RedisServer {
        let server = RedisServer::start(program, flags, None);
        redis::cmd("EVAL")
            .arg(FILL)
            .arg(0)
            .exec(&mut connect(server.port))
            .expect("the script runs");
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Runs commands that are separated by semicolons.
    pub(crate) fn run(&self, lines: &str) {
        let link = &mut connect(self.port);
        lines.split("; ").for_each(|line| ask(link, line, b""));
    }

    /// Asks the server to stop, and waits until it has exited.
    pub(crate) fn shut_down(mut self) {
        let pid = Pid::from_child(&self.process);
        kill_process(pid, Signal::TERM).expect("the server runs");
        wait_until("the server has exited", || {
            self.process.try_wait().expect("the server is a child").is_some()
        });
    }

    /// Returns a new snapshot.
    pub(crate) fn save(&self) -> Vec<u8> {
        wait_until("no other snapshot is being written", || {
            redis::cmd("SAVE").exec(&mut connect(self.port)).is_ok()
        });
        std::fs::read(self.directory.path().join("dump.rdb")).expect("a snapshot")
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn try_connect(port: u16) -> redis::RedisResult<Connection> {
    redis::Client::open(("127.0.0.1", port))?.get_connection()
}

pub(crate) fn connect(port: u16) -> Connection {
    try_connect(port).expect("the server listens")
}

/// Returns the reply to `line`, in which `KEY` stands for `key`.
pub(crate) fn ask<T: FromRedisValue>(link: &mut Connection, line: &str, key: &[u8]) -> T {
    let words: Vec<_> = line
        .split(' ')
        .map(|word| if word == "KEY" { key } else { word.as_bytes() })
        .collect();
    redis::Cmd::new()
        .arg(words)
        .query(link)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Asserts that the servers on two ports have the same keys, values and deadlines.
#[track_caller]
pub(crate) fn assert_same(expected: u16, found: u16) {
    assert_same_as_all(&[expected], found);
}

/// Asserts that the server on the port `found` has the keys that the `shards` have together.
#[track_caller]
pub(crate) fn assert_same_as_all(shards: &[u16], found: u16) {
    // Redis 6.2 cannot report a deadline, and sends its replicas only the time to live.
    let has_deadlines = shards.iter().any(|port| {
        redis::cmd("PEXPIRETIME")
            .arg("")
            .exec(&mut connect(*port))
            .is_ok()
    });
    let expected: BTreeMap<_, _> = shards
        .iter()
        .flat_map(|port| contents(*port, has_deadlines))
        .collect();
    let found = contents(found, has_deadlines);
    assert!(!expected.is_empty());
    for key in expected.keys().chain(found.keys()) {
        let [expected, found] =
            [&expected, &found].map(|contents| contents.get(key).map_or("nothing", |value| value));
        assert!(
            expected == found,
            "{key:?} has\n{found:.3000}\ninstead of\n{expected:.3000}"
        );
    }
}

fn contents(port: u16, has_deadlines: bool) -> BTreeMap<(u16, String), String> {
    let link = &mut connect(port);
    let is_node_of_redis_cluster = ask::<String>(link, "INFO cluster", b"").contains("cluster_enabled:1");
    let mut contents = BTreeMap::new();
    for database in 0..6 {
        // A node of a Redis Cluster has only database 0.
        if database > 0 && is_node_of_redis_cluster {
            break;
        }
        ask::<()>(link, &format!("SELECT {database}"), b"");
        for key in ask::<Vec<Vec<u8>>>(link, "KEYS *", b"") {
            let deadline: i64 = if has_deadlines {
                ask(link, "PEXPIRETIME KEY", &key)
            } else {
                ask::<i64>(link, "TTL KEY", &key).min(0)
            };
            contents.insert(
                (database, key.escape_ascii().to_string()),
                format!("{deadline} {}", value(link, &key)),
            );
        }
    }
    contents
}

fn value(link: &mut Connection, key: &[u8]) -> String {
    let kind: String = ask(link, "TYPE KEY", key);
    let mut items = |line: &str| -> Vec<String> {
        ask::<Vec<Vec<u8>>>(link, line, key)
            .iter()
            .map(|item| item.escape_ascii().to_string())
            .collect()
    };
    let score = |text: &str| text.parse::<f64>().expect("a score") + 0.0;
    let mut unordered = match &kind[..] {
        "stream" => return stream(link, key),
        "array" => {
            let [elements, cursor] =
                ["ARGREP KEY - + GLOB * WITHVALUES", "ARNEXT KEY"].map(|line| ask::<Value>(link, line, key));
            return format!("array {elements:?} {cursor:?}");
        }
        "list" => vec![format!("{:?}", items("LRANGE KEY 0 -1"))],
        "set" => items("SMEMBERS KEY"),
        "hash" => items("HGETALL KEY")
            .chunks(2)
            .map(|pair| format!("{pair:?}"))
            .collect(),
        "zset" => items("ZRANGE KEY 0 -1 WITHSCORES")
            .chunks(2)
            .map(|pair| format!("{} {:e}", pair[0], score(&pair[1])))
            .collect(),
        _ => items("MGET KEY"),
    };
    // A HyperLogLog has several encodings.
    if kind == "string"
        && let Ok(count) = redis::cmd("PFCOUNT").arg(key).query::<u64>(link)
    {
        return format!("HyperLogLog {count}");
    }
    unordered.sort();
    format!("{kind} {unordered:?}")
}

fn stream(link: &mut Connection, key: &[u8]) -> String {
    let info: BTreeMap<String, Value> = ask(link, "XINFO STREAM KEY", key);
    let mut text = format!("{:?}", info["last-generated-id"]);
    for group in ask::<Vec<BTreeMap<String, Value>>>(link, "XINFO GROUPS KEY", key) {
        let name = String::from_redis_value(group["name"].clone()).expect("a name");
        // Redis does not replicate the deliveries of a consumer that reads its pending entries again.
        let pending: Vec<(String, String, i64, i64)> =
            ask(link, &format!("XPENDING KEY {name} - + 100000"), key);
        let pending: Vec<_> = pending
            .into_iter()
            .map(|(id, consumer, ..)| (id, consumer))
            .collect();
        text += &format!(" {name} {:?} {pending:?}", group["last-delivered-id"]);
    }
    format!("{text} {:?}", ask::<Value>(link, "XRANGE KEY - +", key))
}
