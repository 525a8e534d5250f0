//! Compares random commands of every data type with a real Redis: alone, in transactions and from scripts.
//!
//! The rounds run on the in-memory service, and on three real nodes in two layouts. `FLOTILLA_THOROUGH=1` runs
//! more rounds, and `FLOTILLA_SEED=n` selects other commands.

mod array;
mod bitfield;
mod draw;
mod hash;
mod hyperloglog;
mod keys;
mod list;
mod set;
mod sorted_set;
mod stream;

use crate::redis_differential::layouts::{committed, hex, ranges, scaled, start, while_borders_move};
use crate::redis_differential::{Pair, Redis, TestedGateway, WRAPPER, Words, seed, words};
use draw::{Draw, KINDS};
use flotilla_tests::cluster::{Cluster, wait_until};
use std::collections::BTreeSet;

/// The number of rounds on real nodes.
const ROUNDS: usize = 120;
/// The number of rounds after which all contents are compared.
const CONTENTS_INTERVAL: usize = 25;
/// The largest number of members that a packed collection can have.
const PACKED_MAX: usize = 128;
/// The name of each type, the command that returns its length, and the commands that return its contents.
const READERS: [(&str, &str, &[&str]); 5] = [
    ("hash", "HLEN", &["HGETALL KEY"]),
    ("set", "SCARD", &["SMEMBERS KEY"]),
    ("list", "LLEN", &["LRANGE KEY 0 -1"]),
    ("zset", "ZCARD", &["ZRANGE KEY 0 -1 WITHSCORES"]),
    (
        "stream",
        "XLEN",
        &["XRANGE KEY - +", "XINFO GROUPS KEY", "XPENDING KEY one"],
    ),
];

#[test]
fn in_memory() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut rounds = Rounds::new(&redis, [&ours, &ours], 0);
    (0..scaled(800)).for_each(|_| rounds.run());
    // With a few seeds, some type takes longer to become large.
    while rounds.large.len() < READERS.len() && rounds.count < 4 * scaled(800) {
        rounds.run();
    }
    let large = rounds.finish();
    assert_eq!(large.len(), READERS.len(), "only {large:?} became large");
}

#[test]
fn with_a_border_at_every_key() {
    let borders = borders();
    let redis = Redis::start();
    let cluster = start(&borders);
    let mut rounds = Rounds::on(&redis, &cluster, 2);
    (0..scaled(ROUNDS)).for_each(|_| rounds.run());
    rounds.finish();
    assert_eq!(ranges(&cluster).len(), borders.len() + 1);
    assert!(committed(&cluster) >= 20.0, "few commands crossed a border");
}

#[test]
fn with_borders_that_move() {
    let some: Vec<String> = borders().into_iter().step_by(4).collect();
    let redis = Redis::start();
    let cluster = start(&some);
    let mut rounds = Rounds::on(&redis, &cluster, 3);
    while_borders_move(&cluster, &borders(), scaled(ROUNDS), || rounds.run());
    rounds.finish();
    assert!(committed(&cluster) >= 10.0, "few commands crossed a border");
}

/// Returns a border before each key or tag, in hexadecimal and in key order.
fn borders() -> Vec<String> {
    let keys = KINDS.into_iter().chain(["weight"]).flat_map(draw::keys);
    let border = |key: String| hex(if key.starts_with("{t}") { "{t}" } else { &key }.as_bytes());
    keys.map(border).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Two connections to each server, which take turns.
struct Rounds {
    /// The connections that use RESP2, and those that use RESP3.
    pairs: [Pair; 2],
    draw: Draw,
    count: usize,
    /// The number of transactions that did not run because a watched key had changed.
    conflicts: usize,
    /// The types of which a collection was seen that is too large to be packed.
    large: BTreeSet<&'static str>,
}

impl Rounds {
    fn on(redis: &Redis, cluster: &Cluster, sequence: u64) -> Rounds {
        let [first, second] = [1, 2].map(|at| TestedGateway::at(cluster.nodes[at].resp_port));
        for node in [&first, &second] {
            let mut pair = Pair::connect(redis, node);
            wait_until("the node uses the newest feature level", || {
                let [theirs, ours] = pair.ask(&words(&["ZRANK", "zset:1", "m", "WITHSCORE"]));
                theirs == ours
            });
        }
        Rounds::new(redis, [&first, &second], sequence)
    }

    /// Connects to the servers. Each value of `sequence` selects different commands for the same seed.
    fn new(redis: &Redis, ours: [&TestedGateway; 2], sequence: u64) -> Rounds {
        let mut pairs = ours.map(|ours| Pair::connect(redis, ours).tolerating_delays());
        pairs[0].both(&[words(&["FLUSHALL"])]);
        pairs[1].both(&[words(&["HELLO", "3"])]);
        Rounds {
            pairs,
            draw: Draw::new(seed().wrapping_add(sequence << 32)),
            count: 0,
            conflicts: 0,
            large: BTreeSet::new(),
        }
    }

    /// Runs one round, which is a pipeline or a transaction.
    fn run(&mut self) {
        let at = self.draw.below(2);
        let mut commands: Vec<Words> = (0..=self.draw.below(10))
            .map(|_| command(&mut self.draw))
            .collect();
        if self.draw.one_in(60) {
            commands.extend(vec![bytes(stream::append(&mut self.draw)); PACKED_MAX + 10]);
        }
        let is_transaction = self.draw.one_in(3);
        if is_transaction {
            commands.insert(0, words(&["MULTI"]));
            commands.push(words(&["EXEC"]));
            if self.draw.one_in(2) {
                let watch = self.draw.line("WATCH $hash $set $list $zset $stream $string");
                self.pairs[at].both(&[bytes(watch)]);
                let rival = rival_command(&mut self.draw);
                self.pairs[at]
                    .history
                    .push([words(&["(other connection)"]), rival.clone()].concat());
                self.pairs[1 - at].both(&[rival]);
            }
        }
        self.pairs[at].both(&commands);
        let is_null = matches!(&self.pairs[at].last[..], b"*-1\r\n" | b"_\r\n");
        self.conflicts += usize::from(is_transaction && is_null);
        self.count += 1;
        if self.count.is_multiple_of(CONTENTS_INTERVAL) {
            self.compare_contents();
        }
    }

    /// Compares all keys and their values. Deletes the keys that hold an unusual type, because most commands
    /// would fail on them from then on.
    fn compare_contents(&mut self) {
        let pair = &mut self.pairs[0];
        for (kind, length, readers) in READERS {
            for key in pair.compare_walk(&["TYPE", kind]) {
                let key = String::from_utf8(key).expect("the keys are text");
                for reader in readers.iter().chain(&["EXPIRETIME KEY"]) {
                    pair.both(&[bytes(self.draw.line(&reader.replace("KEY", &key)))]);
                }
                pair.both(&[words(&[length, &key])]);
                let length = String::from_utf8_lossy(&pair.last[1..])
                    .trim_end()
                    .parse::<usize>();
                if length.expect("a length") > PACKED_MAX {
                    self.large.insert(kind);
                }
                if !draw::keys(kind).contains(&key) {
                    pair.both(&[words(&["DEL", &key])]);
                }
            }
        }
        for key in pair.compare_walk(&["TYPE", "string"]) {
            let key = String::from_utf8(key).expect("the keys are text");
            let reader = match key {
                _ if key.contains("hll") => "PFCOUNT",
                _ if key.contains("string") || key.contains("weight") => "GET",
                _ => "GETDEL",
            };
            pair.both(&[words(&[reader, &key])]);
        }
    }

    /// Compares the contents, and returns the types of which a large collection was seen.
    fn finish(mut self) -> BTreeSet<&'static str> {
        self.compare_contents();
        let Rounds {
            count,
            conflicts,
            large,
            ..
        } = self;
        let compared: usize = self.pairs.iter().map(|pair| pair.compared).sum();
        println!(
            "{count} rounds, {compared} replies compared, {conflicts} conflicts with WATCH, large: {large:?}"
        );
        assert!(conflicts >= count / 500, "WATCH found too few changes");
        assert!(!large.is_empty(), "all collections stayed packed");
        large
    }
}

/// Returns an endless sequence of random commands on all types.
pub(crate) fn random_commands() -> impl Iterator<Item = Words> {
    let mut draw = Draw::new(seed());
    std::iter::repeat_with(move || command(&mut draw))
}

/// Returns a random command, which a script sometimes runs.
fn command(draw: &mut Draw) -> Words {
    let command = match draw.below(24) {
        0..=2 => hash::command(draw),
        3..=5 => set::command(draw),
        6..=9 => list::command(draw),
        10..=13 => sorted_set::command(draw),
        14..=19 => stream::command(draw),
        20 => bitfield::command(draw),
        21 => hyperloglog::command(draw),
        _ => keys::command(draw),
    };
    let wrapper = if draw.one_in(5) { &WRAPPER[..] } else { &[] };
    [words(wrapper), bytes(command)].concat()
}

/// Returns a random command that may change a watched key. It is none for which WATCH differs. A change of
/// consumer groups, XSETID, or a BITFIELD that fails for an overflow aborts a transaction only in Flotilla, and an LTRIM
/// that removes nothing only in Redis.
fn rival_command(draw: &mut Draw) -> Words {
    let ignored = words(&[
        "XGROUP",
        "XREADGROUP",
        "XACK",
        "XACKDEL",
        "XDELEX",
        "XNACK",
        "XCLAIM",
        "XAUTOCLAIM",
        "XSETID",
        "BITFIELD",
        "LTRIM",
    ]);
    loop {
        let command = command(draw);
        if !command.iter().any(|word| ignored.contains(word)) {
            return command;
        }
    }
}

fn bytes(command: Vec<String>) -> Words {
    command.into_iter().map(String::into_bytes).collect()
}
