//! Checks transactions across ranges and numbered databases during a rolling upgrade.
//!
//! An old node cannot apply their log entries. So every node must reject them as the release did while an old
//! node remains, and must accept them afterwards without another restart.

use super::connect;
use flotilla_tests::cluster::wait_until;
use redis::{Commands, Connection, RedisResult, Value};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Conversations whose last command 0.1.1 rejects. Keys that begin with `1` and `e` are in different ranges.
const REJECTED: [&str; 11] = [
    "MSET 1:new x e:new x",
    "MSETNX 1:new x e:new x",
    "RENAME 1:old e:new",
    "RENAMENX 1:old e:new",
    "COPY 1:old e:new",
    "COPY 1:old 1:old:copy DB 1",
    "BITOP NOT e:new 1:old",
    "WATCH 1:old e:new",
    "MULTI / SET 1:new x / SET e:new x / EXEC",
    "WATCH 1:old / MULTI / SET e:new x / EXEC",
    "SELECT 1 / SET 1:new x",
];

/// Sends commands that are separated by slashes. Returns each reply, or the text of its error.
fn send_pipeline(port: u16, conversation: &str) -> Vec<Result<Value, String>> {
    let mut connection = connect(port).expect("a ready node");
    let ask = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let reply = redis::cmd(words[0]).arg(&words[1..]).query(&mut connection);
        reply.map_err(|error| error.to_string())
    };
    conversation.split(" / ").map(ask).collect()
}

/// Returns the values of `keys`, which are separated by spaces. Retries while a range elects a leader.
fn read(port: u16, keys: &str) -> Vec<Option<String>> {
    let (keys, mut values) = (keys.split(' ').collect::<Vec<_>>(), Vec::new());
    wait_until("keys can be read", || {
        let read = connect(port).and_then(|mut connection| connection.mget(&keys));
        read.map(|read| values = read).is_ok()
    });
    values
}

fn set(port: u16, key: &str, value: &str) {
    wait_until("a key can be written", || {
        connect(port).is_ok_and(|mut connection| connection.set::<_, _, ()>(key, value).is_ok())
    });
}

/// The replies of the release to the conversations in `REJECTED`.
pub(crate) struct Rejections(Vec<Vec<Result<Value, String>>>);

impl Rejections {
    /// Records the replies of the node at `port`, which runs the release.
    pub(crate) fn record(port: u16) -> Rejections {
        set(port, "1:old", "old");
        let replies = REJECTED.map(|conversation| send_pipeline(port, conversation));
        let is_rejected = |replies: &Vec<Result<Value, String>>| replies.last().is_some_and(Result::is_err);
        assert!(replies.iter().all(is_rejected), "{replies:?}");
        Rejections(replies.into())
    }

    /// Checks that the node at `port` replies as the release did, and that its replies change nothing.
    pub(crate) fn check(&self, port: u16) {
        for (conversation, expected) in REJECTED.iter().zip(&self.0) {
            for pair in send_pipeline(port, conversation).iter().zip(expected) {
                match pair {
                    // A message may end with additional advice.
                    (Err(now), Err(then)) if now.starts_with(then) => {}
                    (now, then) => assert_eq!(now, then, "{conversation}"),
                }
            }
        }
        // The release does not know MOVE, so the message may differ.
        let moved = send_pipeline(port, "MOVE 1:old 1");
        assert!(moved[0].is_err(), "{moved:?}");
        assert_eq!(read(port, "1:old 1:new e:new"), [Some("old".into()), None, None]);
    }
}

/// Checks that each node accepts transactions across ranges and database 1, and that the next node sees them.
pub(crate) fn check_accepted(ports: &[u16]) {
    let text = |text: &str| Value::BulkString(text.into());
    for (&port, &next) in ports.iter().zip(ports.iter().cycle().skip(1)) {
        // Each node learns for itself that the last node has been upgraded.
        wait_until("the node accepts database 1", || {
            send_pipeline(port, "SELECT 1")[0].is_ok() && send_pipeline(next, "SELECT 1")[0].is_ok()
        });
        let [a, b, c, d] = ["1", "5", "9", "e"].map(|range| format!("{range}:through:{port}"));
        let writes = format!(
            "MSET {a} x {b} y / RENAME {a} {c} / COPY {b} {d} / \
             WATCH {a} {d} / MULTI / SET {a} z / APPEND {d} z / EXEC / MOVE {b} 1"
        );
        let replies = send_pipeline(port, &writes);
        assert!(replies.iter().all(Result::is_ok), "{writes}: {replies:?}");
        let reads = format!("MGET {a} {b} {c} {d} / SELECT 1 / MGET {a} {b} 1:new 1:old");
        let expected = [
            Value::Array(vec![text("z"), Value::Nil, text("x"), text("yz")]),
            Value::Okay,
            Value::Array(vec![Value::Nil, text("y"), Value::Nil, Value::Nil]),
        ];
        assert_eq!(send_pipeline(next, &reads), expected.map(Ok));
    }
}

/// Accounts whose balances start at 0, and between which a client transfers money during the upgrade.
pub(crate) struct Bank {
    accounts: [&'static str; 4],
    /// The number of transfers that have been acknowledged.
    transfers: AtomicU64,
}

impl Bank {
    /// Returns accounts that share a tag, so that every release accepts their transfers.
    pub(crate) fn in_one_range() -> Bank {
        Bank::of(["{bank}1", "{bank}2", "{bank}3", "{bank}4"])
    }

    /// Returns accounts whose transfers are rejected until the upgrade is complete.
    pub(crate) fn across_ranges() -> Bank {
        Bank::of(["2:bank", "6:bank", "a:bank", "f:bank"])
    }

    fn of(accounts: [&'static str; 4]) -> Bank {
        let transfers = AtomicU64::new(0);
        Bank { accounts, transfers }
    }

    pub(crate) fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Transfers money through each node in turn until `is_over` is set, and checks the sum after each transfer.
    pub(crate) fn run(&self, ports: &[u16], is_over: &AtomicBool) {
        let mut connections: Vec<Option<Connection>> = ports.iter().map(|_| None).collect();
        for turn in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let at = turn % ports.len();
            let connection = connections[at].take().map_or_else(|| connect(ports[at]), Ok);
            connections[at] = connection.ok().and_then(|mut connection| {
                let is_broken = self
                    .transfer(&mut connection, turn)
                    .is_err_and(|error| error.is_io_error());
                (!is_broken).then_some(connection)
            });
            // pace: Rejections return at once, and must not take the processor from the nodes.
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    fn transfer(&self, connection: &mut Connection, turn: usize) -> RedisResult<()> {
        let (from, to) = (
            self.accounts[turn % 4],
            self.accounts[(turn + 1 + turn / 4 % 3) % 4],
        );
        let amount = turn % 100 + 1;
        let mut transaction = redis::pipe();
        transaction.atomic().decr(from, amount).incr(to, amount);
        transaction.exec(connection)?;
        self.transfers.fetch_add(1, Ordering::Relaxed);
        self.check_sum(connection)
    }

    /// Checks that the balances add up to 0. Returns an error if they cannot be read.
    pub(crate) fn check_sum(&self, connection: &mut Connection) -> RedisResult<()> {
        let balances: Vec<Option<i64>> = connection.mget(&self.accounts)?;
        assert_eq!(balances.iter().flatten().sum::<i64>(), 0, "{balances:?}");
        Ok(())
    }

    /// Checks that no transfer has been acknowledged, and that none has taken effect.
    pub(crate) fn check_untouched(&self, port: u16) {
        assert_eq!(self.transfers(), 0, "an old node remains");
        assert_eq!(read(port, &self.accounts.join(" ")), [None, None, None, None]);
    }
}
