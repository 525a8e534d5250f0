//! The command and the state machine that both systems replicate.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The value of every measured command, which has 16 bytes.
const VALUE: &str = "0123456789abcdef";

/// The command of every write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {
    key: u64,
    value: String,
}

impl Put {
    /// Creates a command for `key` with a newly allocated value.
    pub fn new(key: u64) -> Put {
        Put {
            key,
            value: VALUE.to_owned(),
        }
    }

    /// Creates a command for `key` whose value has `bytes` bytes.
    pub(crate) fn with_size(key: u64, bytes: usize) -> Put {
        Put {
            key,
            value: "x".repeat(bytes),
        }
    }

    /// Returns the key, from which [`Put::new`] can create the command again.
    pub fn key(&self) -> u64 {
        self.key
    }

    /// Returns the amount that this command adds to [`Totals::checksum`].
    pub(crate) fn checksum(&self) -> u64 {
        self.key.wrapping_add(self.value.len() as u64)
    }
}

impl fmt::Display for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

/// The state of a group. It stores no values, so that the benchmark measures the library and not a map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub(crate) commands: u64,
    /// The wrapping sum of the commands' checksums, which does not depend on their order.
    pub(crate) checksum: u64,
}

impl Totals {
    /// Applies `command` and returns its answer, which is the number of commands applied so far.
    pub fn apply(&mut self, command: &Put) -> u64 {
        self.add(1, command.checksum());
        self.commands
    }

    pub(crate) fn add(&mut self, commands: u64, checksum: u64) {
        self.commands += commands;
        self.checksum = self.checksum.wrapping_add(checksum);
    }
}
