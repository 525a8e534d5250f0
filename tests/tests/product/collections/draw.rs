//! Draws random keys, members and numbers, and expands the templates of commands with them.

use crate::redis_differential::Generator;

/// The kinds of values. The last one is a HyperLogLog, whose keys no other kind uses, because its bytes differ
/// from those in Redis.
pub(super) const KINDS: [&str; 7] = ["hash", "set", "list", "zset", "stream", "string", "hll"];
/// The number of different members.
const MEMBERS: usize = 300;

/// Returns the keys that usually hold values of `kind`. The last one has the same tag for all kinds.
pub(super) fn keys(kind: &str) -> [String; 3] {
    [format!("{kind}:1"), format!("{kind}:2"), format!("{{t}}{kind}")]
}

/// A source of random arguments.
pub(super) struct Draw(Generator);

impl Draw {
    pub(super) fn new(seed: u64) -> Draw {
        Draw(Generator::new(seed))
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.below(end)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.0.one_in(count)
    }

    pub(super) fn pick(&mut self, words: &[&str]) -> String {
        words[self.below(words.len())].to_owned()
    }

    /// Returns a key of `kind`, or rarely one of another kind.
    fn key(&mut self, kind: &str) -> String {
        let kind = if kind != "hll" && self.one_in(40) {
            KINDS[self.below(KINDS.len() - 1)]
        } else {
            kind
        };
        keys(kind)[self.below(3)].clone()
    }

    /// Returns a member. A few members are frequent, and some are empty, numeric or long.
    pub(super) fn member(&mut self) -> String {
        let end = if self.one_in(3) { 8 } else { MEMBERS };
        match self.below(end) {
            0 => String::new(),
            number @ (1..=3 | 10..=30) => number.to_string(),
            number if number % 50 == 7 => format!("{number}{}", "x".repeat(300)),
            number => format!("m{number}"),
        }
    }

    /// Returns a few members, or sometimes so many that a collection crosses the size at which it is packed.
    pub(super) fn members(&mut self) -> Vec<String> {
        let count = if self.one_in(6) {
            60 + self.below(340)
        } else {
            1 + self.below(3)
        };
        (0..count).map(|_| self.member()).collect()
    }

    /// Returns an integer, which is usually small, or rarely a word that is no integer.
    fn integer(&mut self) -> String {
        match self.below(20) {
            0 => self.pick(&["9223372036854775807", "-9223372036854775807", "x", "", "1.5"]),
            1..=3 => self.pick(&["150", "-150", "64", "-64", "129"]),
            4..=8 => format!("-{}", 1 + self.below(5)),
            _ => self.below(9).to_string(),
        }
    }

    /// Expands a template into the words of a command.
    ///
    /// Words in `[brackets]` are optional, and `a|b` is one of the alternatives. `$m` is a member, `$ms` are
    /// several members, `$i` is an integer, and `$` before one of `KINDS` is a key.
    pub(super) fn line(&mut self, template: &str) -> Vec<String> {
        let mut words = Vec::new();
        let mut is_skipping = false;
        for part in template.split(' ') {
            if part.starts_with('[') {
                is_skipping = self.one_in(2);
            }
            if !is_skipping {
                let alternatives: Vec<&str> = part.trim_matches(['[', ']']).split('|').collect();
                let word = self.pick(&alternatives);
                match word.strip_prefix('$') {
                    Some("m") => words.push(self.member()),
                    Some("ms") => words.extend(self.members()),
                    Some("i") => words.push(self.integer()),
                    Some(kind) if KINDS.contains(&kind) => words.push(self.key(kind)),
                    _ => words.push(word),
                }
            }
            is_skipping &= !part.ends_with(']');
        }
        words
    }
}
