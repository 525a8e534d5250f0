//! The interface through which a script runs commands.

use std::ops::Range;

/// The arguments of one command, starting with its name. They share one buffer, as those of a client's
/// command do, so the host need not copy them.
#[derive(Debug)]
pub struct CommandArguments {
    pub bytes: Vec<u8>,
    /// The position of each argument in `bytes`. There is at least one.
    pub ranges: Vec<Range<usize>>,
}

impl CommandArguments {
    pub(crate) fn slices(&self) -> Vec<&[u8]> {
        let ranges = self.ranges.iter();
        ranges.map(|range| &self.bytes[range.clone()]).collect()
    }
}

/// The reply of a command or a script.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    NullArray,
    Integer(i64),
    Bulk(Vec<u8>),
    Status(Vec<u8>),
    /// The text of an error, with its code and without the leading `-`.
    Error(Vec<u8>),
    Double(f64),
    Boolean(bool),
    BigNumber(Vec<u8>),
    /// A text whose format is named by three bytes, such as `txt`.
    Verbatim {
        format: Vec<u8>,
        text: Vec<u8>,
    },
    Array(Vec<Value>),
    Set(Vec<Value>),
    Map(Vec<(Value, Value)>),
}

/// The error with which a host stops a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interrupted;

/// The server, as a script sees it.
pub trait Host {
    /// Runs one command. `is_resp3` is the state of `redis.setresp`. A command's error is `Ok(Value::Error)`.
    ///
    /// # Errors
    /// An error stops the script, and `pcall` cannot catch it.
    fn call(&mut self, arguments: &CommandArguments, is_resp3: bool) -> Result<Value, Interrupted>;

    /// Checks whether the script should continue. The engine calls this about every 10 ms while a script
    /// computes, even if the script runs no command.
    ///
    /// # Errors
    /// An error stops the script, as an error of [`Host::call`] does.
    fn poll(&mut self) -> Result<(), Interrupted> {
        Ok(())
    }

    /// Returns whether the user may run a command, for `redis.acl_check_cmd`.
    ///
    /// # Errors
    /// Returns the text of the error to raise, for example if the command is unknown. The code `ERR` is added
    /// if the text does not start with it.
    fn may_call(&mut self, arguments: &CommandArguments) -> Result<bool, Vec<u8>>;

    /// Logs a message of `redis.log`. The levels run from 0 (debug) to 3 (warning).
    fn log(&mut self, level: u8, message: &[u8]);
}
